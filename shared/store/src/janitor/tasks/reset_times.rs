//! Resets maintenance timestamps that lie in the future, as they do after a home's clock has been set back.

use super::cleanup::{Cleanup, Page};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;

pub(super) struct ResetTimes;

impl Cleanup for ResetTimes {
    fn name(&self) -> &'static str {
        "reset_times"
    }

    async fn next_page(&mut self, context: &mut Context) -> Result<Page, TaskError> {
        let now_ms = context.trusted.map(|time| time.home_ms);
        let rows: i64 = context.scalar("SELECT dedup.reset_future_times_v1($1) /* dedup: future times */", &[&now_ms]).await?;
        Ok(Page::last(rows.unsigned_abs()))
    }

    fn summary(&self, rows: u64) -> Option<String> {
        Some(format!("reset {rows} timestamps that were in the future"))
    }
}
