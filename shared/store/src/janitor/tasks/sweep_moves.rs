//! Cancels an abandoned `dedup reshard` (a move of keys to other homes). Until then, the home logs every change and archives nothing.

use super::cleanup::{Cleanup, Page};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;

pub(super) struct SweepMoves;

impl Cleanup for SweepMoves {
    fn name(&self) -> &'static str {
        "sweep_moves"
    }

    async fn next_page(&mut self, context: &mut Context) -> Result<Page, TaskError> {
        let is_cancelled: bool = context.scalar("SELECT dedup.sweep_moves_v1() /* dedup: sweep moves */", &[]).await?;
        Ok(Page::last(is_cancelled.into()))
    }

    fn summary(&self, _: u64) -> Option<String> {
        Some("cancelled an abandoned `dedup reshard`".into())
    }
}
