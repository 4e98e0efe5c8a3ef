//! Discards the progress and the staged keys of imports that were abandoned a week ago.

use super::cleanup::{Cleanup, Page};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;

const DISCARD: &str = "
    WITH abandoned AS (DELETE FROM dedup.imports WHERE touched_ms < dedup.now_ms() - 604800000 RETURNING number)
    SELECT count(*) FROM abandoned /* dedup: sweep imports */";

pub(super) struct SweepImports;

impl Cleanup for SweepImports {
    fn name(&self) -> &'static str {
        "sweep_imports"
    }

    async fn next_page(&mut self, context: &mut Context) -> Result<Page, TaskError> {
        let imports: i64 = context.scalar(DISCARD, &[]).await?;
        context.client().batch_execute("SELECT dedup.drop_unused_staging_v1() /* dedup: import */").await?;
        Ok(Page::last(imports.unsigned_abs()))
    }

    fn summary(&self, _: u64) -> Option<String> {
        Some("discarded an abandoned import".into())
    }
}
