//! Waits for the transactions that may still use an earlier layout: the set of segments (partitions of recent keys) and archives (of older
//! keys) that lookups search.
//!
//! Once they have ended, a change of the layout is marked as `settled`. Only then is the next step for that segment or archive due.

use std::fmt;

use super::task::{Outcome, Progress, Task};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;
use crate::janitor::layout;

pub(super) struct Settle;

pub(super) struct Unsettled {
    changes: i64,
}

pub(super) enum Readers {
    Ended,
    StillOpen,
}

impl Task for Settle {
    const NAME: &'static str = "settle";
    type Work = Unsettled;
    type Outcome = Readers;

    async fn find_work(&self, context: &Context) -> Result<Vec<Unsettled>, TaskError> {
        let sql = "SELECT (SELECT count(*) FROM dedup.segments WHERE NOT settled)
                        + (SELECT count(*) FROM dedup.archives WHERE NOT settled) /* dedup: unsettled */";
        let changes = context.scalar(sql, &[]).await?;
        Ok(Vec::from_iter((changes > 0).then_some(Unsettled { changes })))
    }

    async fn perform(&mut self, context: &mut Context, _: Unsettled) -> Result<Readers, TaskError> {
        Ok(if layout::settle(&context.home).await? { Readers::Ended } else { Readers::StillOpen })
    }
}

impl fmt::Display for Unsettled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "wait for open transactions that block {} layout changes", self.changes)
    }
}

impl Outcome for Readers {
    fn progress(&self) -> Progress {
        match self {
            Self::Ended => Progress::Done,
            Self::StillOpen => Progress::Blocked,
        }
    }

    fn message(&self) -> Option<String> {
        None
    }
}
