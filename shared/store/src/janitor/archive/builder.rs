//! Builds an archive from sorted keys, and verifies it in the same transaction. A stored archive is therefore a verified one.
//!
//! An archive is the compact, read-only form of old completed keys. It usually replaces a segment (a partition of the table of keys).

use dedup_core::FilterHead;
use tokio_postgres::Transaction;

use super::key::ExpiryClass;
use super::rounding::ExpiryRounding;
use super::source::{DistinctKeys, SortedKeys};
use super::verify::verify;
use super::writer::write;
use crate::janitor::connection::Failpoint;
use crate::janitor::error::TaskError;
use crate::janitor::filter::FilterParams;

/// What must be known about an archive before its keys are read.
pub struct ArchivePlan {
    /// The archive's id.
    pub archive: i32,
    /// How many merges of archives its keys have been through.
    pub level: i32,
    /// The segment (at level 0) or the archives that it replaces. An import has none.
    pub inputs: Vec<i32>,
    /// An upper bound on the number of keys, which sizes its Bloom filter.
    pub keys: u64,
    /// The combinations of expiry and flags that its keys have.
    pub classes: Vec<ExpiryClass>,
    /// The earliest time at which a key was first seen.
    pub from_ms: i64,
    /// The latest such time.
    pub to_ms: i64,
    /// How expiry times are rounded. Every key must expire after `rounding.horizon_ms`.
    pub rounding: ExpiryRounding,
}

impl ArchivePlan {
    /// Allocates an archive id, and returns a plan without keys.
    pub async fn new(tx: &Transaction<'_>, inputs: Vec<i32>, rounding: ExpiryRounding) -> Result<Self, TaskError> {
        let archive = tx.query_one("SELECT nextval('dedup.archive_counter')::int /* dedup: archive */", &[]).await?.try_get(0)?;
        Ok(Self { archive, level: 0, inputs, keys: 0, classes: Vec::new(), from_ms: i64::MAX, to_ms: i64::MIN, rounding })
    }
}

/// An archive that is stored, but that lookups do not search yet.
#[derive(Debug)]
pub struct BuiltArchive {
    /// Its id.
    pub archive: i32,
    /// The number of distinct keys.
    pub keys: u64,
    /// The number of blocks.
    pub blocks: i32,
    /// The header of its Bloom filter.
    pub filter: FilterHead,
}

/// Builds archives for one home.
pub struct ArchiveBuilder {
    filter_params: FilterParams,
    failpoint: Failpoint,
    is_paced: bool,
}

impl ArchiveBuilder {
    pub(in crate::janitor) fn new(filter_params: FilterParams, failpoint: Failpoint) -> Self {
        Self { filter_params, failpoint, is_paced: false }
    }

    /// Makes the builder sleep half of the time, for work that no operator is waiting for.
    pub(in crate::janitor) fn paced(self) -> Self {
        Self { is_paced: true, ..self }
    }

    /// Writes and verifies an archive. Each step calls `open_source`, which must return the same keys both times.
    pub async fn build<'a, F: Future<Output = Result<SortedKeys<'a>, TaskError>>>(
        &self,
        tx: &Transaction<'_>,
        plan: &ArchivePlan,
        open_source: impl Fn() -> F,
    ) -> Result<BuiltArchive, TaskError> {
        let distinct = |source| DistinctKeys::new(source, plan.rounding.now_ms, self.is_paced);
        let built = write(tx, distinct(open_source().await?), plan, self.filter_params, self.failpoint).await?;
        verify(tx, distinct(open_source().await?), plan, &built).await?;
        Ok(built)
    }
}
