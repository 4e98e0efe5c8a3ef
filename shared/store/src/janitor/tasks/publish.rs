//! Publishes archives (compact stores of old keys), so that lookups search them.
//!
//! The process that builds an archive normally publishes it. This task takes over if that process was killed or blocked.

use std::fmt;

use super::task::{Outcome, Progress, Task};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;
use crate::janitor::layout::Change;

pub(super) struct Publish;

pub(super) struct Unpublished {
    archive: i32,
}

pub(super) struct Published {
    archive: i32,
    change: Change,
}

impl Task for Publish {
    const NAME: &'static str = "publish";
    type Work = Unpublished;
    type Outcome = Published;

    async fn find_work(&self, context: &Context) -> Result<Vec<Unpublished>, TaskError> {
        let sql = "SELECT archive_id FROM dedup.archives WHERE state = 'built' ORDER BY 1 /* dedup: built */";
        Ok(context.column(sql, &[]).await?.into_iter().map(|archive| Unpublished { archive }).collect())
    }

    async fn perform(&mut self, context: &mut Context, Unpublished { archive }: Unpublished) -> Result<Published, TaskError> {
        Ok(Published { archive, change: context.publish(archive).await? })
    }
}

impl fmt::Display for Unpublished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "publish archive {}", self.archive)
    }
}

impl Outcome for Published {
    fn progress(&self) -> Progress {
        Progress::from(&self.change)
    }

    fn message(&self) -> Option<String> {
        Some(format!("publish archive {}: {}", self.archive, self.change))
    }
}
