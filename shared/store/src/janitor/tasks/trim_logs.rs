//! Deletes old entries of the audit log and of the forget log (from which instances learn which keys to evict from their caches), finished
//! jobs, and acknowledged conflicts (keys that two homes both granted).

use super::cleanup::{Cleanup, PAGE_ROWS, Page};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;

pub(super) struct TrimLogs;

impl Cleanup for TrimLogs {
    fn name(&self) -> &'static str {
        "trim_logs"
    }

    async fn next_page(&mut self, context: &mut Context) -> Result<Page, TaskError> {
        let rows = context
            .scalar(
                "SELECT dedup.trim_logs_v1($1, $2, $3, $4) /* dedup: trim logs */",
                &[&context.settings.forgets_keep_ms, &context.settings.audit_keep_ms, &context.settings.jobs_keep_ms, &PAGE_ROWS],
            )
            .await?;
        Ok(Page::of(rows, PAGE_ROWS))
    }
}
