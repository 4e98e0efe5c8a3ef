//! State that only the console uses.

use dedup_core::HomeTable;

use super::overview::{Renderings, Snapshots};

/// The caches of the overview page.
pub struct Console {
    pub(super) snapshots: Snapshots,
    pub(super) renderings: Renderings,
}

impl Console {
    pub fn new(homes: &HomeTable) -> Self {
        Self { snapshots: Snapshots::new(homes), renderings: Renderings::default() }
    }
}
