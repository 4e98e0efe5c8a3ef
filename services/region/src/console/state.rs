//! State that only the console uses.

use std::sync::Arc;

use dedup_store::Figures;
use tokio_util::sync::CancellationToken;

use super::history::History;
use super::renderings::Renderings;
use crate::telemetry::metrics::Decisions;

/// What the pages need beside the service.
pub struct Console {
    pub(super) history: History,
    pub(super) figures: Figures,
    pub(super) renderings: Renderings,
}

impl Console {
    /// Begins to remember the past hour.
    pub fn start(decisions: &Arc<Decisions>, figures: Figures, stop: &CancellationToken) -> Self {
        Self { history: History::start(decisions, stop), figures, renderings: Renderings::default() }
    }
}
