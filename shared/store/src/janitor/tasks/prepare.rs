//! Creates empty segments (partitions of the table of keys) in advance, so that switching to the next one needs no DDL.

use std::fmt;

use super::task::{Outcome, Task};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;

pub(super) struct Prepare;

pub(super) struct Missing {
    segments: i64,
}

pub(super) struct Prepared {
    segments: Vec<i32>,
}

impl Task for Prepare {
    const NAME: &'static str = "prepare";
    const NEEDS_TRUSTED_CLOCK: bool = false;
    type Work = Missing;
    type Outcome = Prepared;

    async fn find_work(&self, context: &Context) -> Result<Vec<Missing>, TaskError> {
        let ready: i64 =
            context.scalar("SELECT count(*) FROM dedup.segments WHERE state = 'prepared' /* dedup: segments ahead */", &[]).await?;
        let segments = context.settings.segments_ahead - ready;
        Ok(Vec::from_iter((segments > 0).then_some(Missing { segments })))
    }

    async fn perform(&mut self, context: &mut Context, missing: Missing) -> Result<Prepared, TaskError> {
        let mut segments = Vec::new();
        for _ in 0..missing.segments {
            segments.push(context.scalar("SELECT dedup.prepare_segment_v1() /* dedup: prepare */", &[]).await?);
            context.failpoint("prepare.done");
        }
        Ok(Prepared { segments })
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "create {} segments in advance", self.segments)
    }
}

impl Outcome for Prepared {
    fn message(&self) -> Option<String> {
        Some(format!("created segments {:?} in advance", self.segments))
    }
}
