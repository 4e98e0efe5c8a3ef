//! Makes the oldest sealed segment (a partition that gets no new keys) immutable after `archive_after_ms` (the setting `janitor.warm_ms`),
//! so that it can be archived. Its unfinished records first move to the open segment, the partition for new keys.

use std::fmt;

use uuid::Uuid;

use super::task::{Outcome, Progress, Task};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;
use crate::janitor::layout::Change;

/// Records that move in one transaction.
const PAGE_RECORDS: usize = 200;
/// Records that one scan of the segment collects.
const SCAN_RECORDS: i64 = 10_000;

/// Segments freeze in order, and not during `dedup reshard`, which cannot see archives. `settled` means that the transactions from before
/// the segment was sealed have ended.
const FIND_DUE: &str = "
    SELECT segment_id FROM dedup.segments s
     WHERE state = 'sealed' AND settled AND filter_id IS NOT NULL AND sealed_at_ms <= $1 AND NOT dedup.is_moving_v1()
       AND NOT EXISTS (SELECT FROM dedup.segments o WHERE o.segment_id < s.segment_id AND o.state IN ('sealed', 'frozen'))
    /* dedup: freeze due */";

pub(super) struct Freeze;

pub(super) struct Aged {
    segment: i32,
}

pub(super) struct Frozen {
    segment: i32,
    carried: i64,
    change: Change,
}

impl Task for Freeze {
    const NAME: &'static str = "freeze";
    type Work = Aged;
    type Outcome = Frozen;

    async fn find_work(&self, context: &Context) -> Result<Vec<Aged>, TaskError> {
        let sealed_by_ms = context.times().await?.now_ms - context.settings.archive_after_ms;
        Ok(context.column(FIND_DUE, &[&sealed_by_ms]).await?.into_iter().map(|segment| Aged { segment }).collect())
    }

    async fn perform(&mut self, context: &mut Context, Aged { segment }: Aged) -> Result<Frozen, TaskError> {
        let (scan, mut carried) =
            (format!("SELECT digest FROM dedup.claims_s{segment} WHERE NOT dedup.is_done(meta) LIMIT $1 /* dedup: not done */"), 0);
        // This ends, because a sealed segment gets no new records.
        loop {
            let unfinished: Vec<Uuid> = context.column(&scan, &[&SCAN_RECORDS]).await?;
            if unfinished.is_empty() {
                break;
            }
            let carried_before = carried;
            for page in unfinished.chunks(PAGE_RECORDS) {
                let sql = "SELECT carried::bigint FROM dedup.carry_v1($1, $2) /* dedup: carry */";
                carried += context.scalar::<i64>(sql, &[&segment, &page]).await?;
                context.failpoint("carry.batch");
            }
            if carried == carried_before {
                return Ok(Frozen { segment, carried, change: Change::Blocked });
            }
        }
        context.failpoint("freeze.before");
        let change = context.change_layout("freeze.done", "SELECT dedup.freeze_v1($1) /* dedup: freeze */", &[&segment]).await?;
        Ok(Frozen { segment, carried, change })
    }
}

impl fmt::Display for Aged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "move unfinished records out of segment {}, then freeze and archive it", self.segment)
    }
}

impl Outcome for Frozen {
    fn progress(&self) -> Progress {
        Progress::from(&self.change)
    }

    fn message(&self) -> Option<String> {
        Some(format!("freeze segment {} ({} unfinished records moved to the open segment): {}", self.segment, self.carried, self.change))
    }
}
