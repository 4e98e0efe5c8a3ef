//! Deletes the rows of `dedup.packed_texts`. Each holds the groups, keys and owners ("texts") of up to 32 new claims, so that operators can
//! list them. A claim that is still open gets a row of its own; see `functions/claims/texts.sql`.
//!
//! Service instances sweep too, but a home may be used only by applications that call its SQL functions directly.

use super::cleanup::{Cleanup, Page};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;

#[derive(Default)]
pub(super) struct SweepTexts {
    /// The fence that the current pass has reached. A row with a locked claim is left for the next pass.
    after: i64,
}

impl Cleanup for SweepTexts {
    fn name(&self) -> &'static str {
        "sweep_texts"
    }

    async fn next_page(&mut self, context: &mut Context) -> Result<Page, TaskError> {
        let sql = "SELECT dedup.sweep_packed_texts_v1($1) /* dedup: sweep packed texts */";
        let last: Option<i64> = context.scalar(sql, &[&self.after]).await?;
        self.after = last.unwrap_or(0);
        Ok(Page { has_more: last.is_some(), ..Page::default() })
    }
}
