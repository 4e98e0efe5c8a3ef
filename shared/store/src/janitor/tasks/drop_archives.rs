//! Deletes each archive (compact store of old keys) that has expired, or that a merge has replaced: its blocks of keys, its tombstones
//! (marks of forgotten keys) and its row.

use std::fmt;

use super::task::{Outcome, Task};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;
use crate::janitor::pace::Pace;

/// 16 MB of blocks in one transaction.
const DELETE_BLOCKS: &str = "
    DELETE FROM dedup.blocks WHERE archive_id = $1
       AND first IN (SELECT first FROM dedup.blocks WHERE archive_id = $1 ORDER BY first LIMIT 2000) /* dedup: sweep blocks */";
/// The column `place` says where a tombstone applies. For an archive, it is the negated id.
const DELETE_TOMBSTONES: &str = "
    DELETE FROM dedup.tombstones WHERE place = -$1::int
       AND digest IN (SELECT digest FROM dedup.tombstones WHERE place = -$1::int LIMIT 2000) /* dedup: sweep tombstones */";

pub(super) struct DropArchives;

pub(super) struct DeadArchive {
    archive: i32,
}

pub(super) struct Deleted {
    archive: i32,
}

impl Task for DropArchives {
    const NAME: &'static str = "drop_archives";
    type Work = DeadArchive;
    type Outcome = Deleted;

    async fn find_work(&self, context: &Context) -> Result<Vec<DeadArchive>, TaskError> {
        // `settled` means that older transactions, which could still search the archive, have ended.
        let sql = "SELECT archive_id FROM dedup.archives WHERE state = 'dead' AND settled ORDER BY 1 /* dedup: dead archives */";
        Ok(context.column(sql, &[]).await?.into_iter().map(|archive| DeadArchive { archive }).collect())
    }

    async fn perform(&mut self, context: &mut Context, DeadArchive { archive }: DeadArchive) -> Result<Deleted, TaskError> {
        let mut pace = Pace::new();
        for delete_page in [DELETE_BLOCKS, DELETE_TOMBSTONES] {
            while context.client().execute(delete_page, &[&archive]).await? > 0 {
                context.failpoint("sweep.blocks");
                pace.rest().await;
            }
        }
        context
            .client()
            .execute("DELETE FROM dedup.archives WHERE archive_id = $1 AND state = 'dead' /* dedup: sweep archive */", &[&archive])
            .await?;
        Ok(Deleted { archive })
    }
}

impl fmt::Display for DeadArchive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "delete the remaining data of archive {}", self.archive)
    }
}

impl Outcome for Deleted {
    fn message(&self) -> Option<String> {
        Some(format!("deleted the remaining data of archive {}", self.archive))
    }
}
