//! Takes an archive (a compact store of old keys) out of use `drop_margin_ms` after its last key has expired.
//!
//! That changes the layout: the set of partitions and archives that lookups search. `drop_archives.rs` later deletes the data.

use std::fmt;

use super::task::{Outcome, Task};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;
use crate::janitor::layout::Change;

pub(super) struct Expire;

pub(super) struct ExpiredArchive {
    archive: i32,
    /// An archive is due if all its keys had expired by this time.
    expired_by_ms: i64,
}

pub(super) struct Expired {
    archive: i32,
    change: Change,
}

impl Task for Expire {
    const NAME: &'static str = "expire";
    type Work = ExpiredArchive;
    type Outcome = Expired;

    async fn find_work(&self, context: &Context) -> Result<Vec<ExpiredArchive>, TaskError> {
        // Keys that expired after `horizon_ms` are still needed, to detect duplicates among the keys that other homes accepted in this
        // one's place and have yet to copy here.
        let times = context.times().await?;
        let expired_by_ms = times.horizon_ms.min(times.now_ms.saturating_sub(context.settings.drop_margin_ms));
        let sql = "SELECT archive_id FROM dedup.archives WHERE state = 'live' AND expires_ms <= $1 ORDER BY 1 /* dedup: past archives */";
        Ok(context.column(sql, &[&expired_by_ms]).await?.into_iter().map(|archive| ExpiredArchive { archive, expired_by_ms }).collect())
    }

    async fn perform(&mut self, context: &mut Context, work: ExpiredArchive) -> Result<Expired, TaskError> {
        let sql = "SELECT dedup.drop_archive_v1($1, $2) /* dedup: drop archive */";
        let change = context.change_layout("expire.done", sql, &[&work.archive, &work.expired_by_ms]).await?;
        Ok(Expired { archive: work.archive, change })
    }
}

impl fmt::Display for ExpiredArchive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "drop expired archive {}", self.archive)
    }
}

impl Outcome for Expired {
    fn message(&self) -> Option<String> {
        Some(format!("drop expired archive {}: {}", self.archive, self.change))
    }
}
