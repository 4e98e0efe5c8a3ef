//! State that only the console uses.

use dedup_core::HomeTable;

use super::renderings::Renderings;
use super::snapshots::Snapshots;

/// What the pages need beside the service.
pub struct Console {
    pub(super) snapshots: Snapshots,
    pub(super) renderings: Renderings,
}

impl Console {
    pub fn new(homes: &HomeTable) -> Self {
        Self { snapshots: Snapshots::new(homes), renderings: Renderings::default() }
    }
}
