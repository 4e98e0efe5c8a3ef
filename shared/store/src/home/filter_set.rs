//! Probes the Bloom filters of a home's sealed segments (partitions that get no new keys) and archives.
//!
//! A SQL call to the home lists the probed filters and their hits, and the home searches everything that they do not cover. A missing,
//! stale, damaged or foreign filter therefore costs time but never changes a verdict.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dedup_core::{Digest, Filter, filter_fpr};
use uuid::Uuid;

/// A snapshot of the loaded filters, used for a whole call.
#[derive(Debug, Default)]
pub struct FilterSet {
    filters: Vec<Arc<Filter>>,
    ids: Vec<Uuid>,
    /// Probes of new keys and their false positives, since the last [`FilterSet::drain`].
    tests: AtomicU64,
    false_positives: AtomicU64,
}

/// Statistics of a home's loaded filters.
#[derive(Debug, Clone, Copy, Default)]
pub struct FilterHealth {
    /// The number of filters.
    pub filters: usize,
    /// Their total size in memory.
    pub bytes: u64,
    /// The highest estimated false positive rate among them.
    pub fpr: f64,
}

/// The result of probing the filters for the keys of one call.
#[derive(Debug, Default)]
pub struct FilterHits<'a> {
    /// The filters that were probed for every key.
    pub filters: &'a [Uuid],
    /// For each hit, the position of the key.
    pub items: Vec<usize>,
    /// For each hit, where the key may be: a segment's id, or an archive's negated id.
    pub locations: Vec<i32>,
}

impl FilterSet {
    /// Creates a set with zeroed counters.
    pub fn new(filters: Vec<Arc<Filter>>) -> Self {
        let ids = filters.iter().map(|f| f.head().filter_id).collect();
        Self { filters, ids, ..Self::default() }
    }

    /// Probes every filter for every digest.
    pub fn probe<'d>(&self, digests: impl Iterator<Item = &'d Digest>) -> FilterHits<'_> {
        let mut hits = FilterHits { filters: &self.ids, ..FilterHits::default() };
        if self.filters.is_empty() {
            return hits;
        }
        for (item, digest) in digests.enumerate() {
            for filter in &self.filters {
                if filter.may_hold(digest) {
                    hits.items.push(item);
                    hits.locations.push(filter.head().location);
                }
            }
        }
        hits
    }

    /// Returns the number of filters and their size in bytes.
    pub fn size(&self) -> (usize, u64) {
        (self.filters.len(), self.filters.iter().map(|f| f.weight()).sum())
    }

    /// Returns the statistics for metrics.
    pub fn health(&self) -> FilterHealth {
        let (filters, bytes) = self.size();
        let fpr = self.filters.iter().map(|f| filter_fpr(f.head().keys, f.head().blocks)).fold(0.0, f64::max);
        FilterHealth { filters, bytes, fpr }
    }

    /// Counts a call's new keys and their filter hits, which were all false positives.
    pub fn count_new_keys(&self, new: usize, false_positives: usize) {
        self.tests.fetch_add((new * self.filters.len()) as u64, Ordering::Relaxed);
        self.false_positives.fetch_add(false_positives as u64, Ordering::Relaxed);
    }

    /// Returns and resets the counts of probes and false positives.
    pub fn drain(&self) -> (u64, u64) {
        (self.tests.swap(0, Ordering::Relaxed), self.false_positives.swap(0, Ordering::Relaxed))
    }

    /// Whether the filter is loaded.
    pub fn has(&self, id: Uuid) -> bool {
        self.ids.contains(&id)
    }

    /// Returns the filter, if it is loaded.
    pub fn get(&self, id: Uuid) -> Option<&Arc<Filter>> {
        self.filters.iter().find(|f| f.head().filter_id == id)
    }
}
