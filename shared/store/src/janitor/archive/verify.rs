//! Reads a new archive back, and compares it with its source.
//!
//! An archive stores the digests (hashes) of old completed keys in sorted blocks, with a Bloom filter of them.

use dedup_core::{BlockEntry, FilterHead, FilterPart, ShortDigest};
use sha2::{Digest as _, Sha256};
use tokio_postgres::Transaction;
use uuid::Uuid;

use super::builder::{ArchivePlan, BuiltArchive};
use super::key::ArchivedKey;
use super::reader::read_blocks;
use super::source::DistinctKeys;
use crate::janitor::error::TaskError;

/// Fails unless the blocks hold exactly the keys of the source, and the Bloom filter holds them all.
///
/// It also looks up the first, middle and last key of each block through the SQL function that requests use. That is too slow for all keys.
pub(super) async fn verify(
    tx: &Transaction<'_>,
    mut source: DistinctKeys<'_>,
    plan: &ArchivePlan,
    built: &BuiltArchive,
) -> Result<(), TaskError> {
    let failed = |what: &str| TaskError::Verification(format!("archive {}: {what}", built.archive));
    let (mut expected, mut filter) = (Vec::new().into_iter(), StoredFilter::new(&built.filter));
    let (mut next, mut keys) = (Some(Uuid::nil()), 0);
    while let Some(first) = next {
        source.rest().await;
        let blocks;
        (blocks, next) = read_blocks(tx, built.archive, first).await?;
        let mut probes: Vec<Uuid> = blocks.iter().flat_map(|block| samples(block)).collect();
        probes.dedup();
        for BlockEntry { key, class, details } in blocks.into_iter().flatten() {
            if expected.len() == 0 {
                expected = source.next().await?.into_iter();
            }
            if plan.classes.get(usize::from(class)).is_none_or(|&class| expected.next() != Some(ArchivedKey { key, class, details })) {
                return Err(failed("a digest is missing or does not match the source"));
            }
            if !filter.holds(tx, key).await? {
                return Err(failed("a digest is missing from the filter"));
            }
            keys += 1;
        }
        let sql = "SELECT dedup.count_archived_v1($1, $2, $3) = cardinality($1) /* dedup: verify */";
        if !tx.query_one(sql, &[&probes, &built.archive, &plan.rounding.horizon_ms]).await?.try_get::<_, bool>(0)? {
            return Err(failed("a test lookup did not find a digest"));
        }
    }
    if expected.len() > 0 || !source.next().await?.is_empty() || keys != built.keys {
        return Err(failed("digests are missing at the end"));
    }
    if filter.body_sum(tx).await? == built.filter.body_sum { Ok(()) } else { Err(failed("checksum mismatch in the stored filter")) }
}

fn samples(block: &[BlockEntry]) -> impl Iterator<Item = Uuid> {
    [block.first(), block.get(block.len() / 2), block.last()].into_iter().flatten().map(|entry| entry.key.lowest().0)
}

/// Reads a stored filter one chunk at a time, for keys in digest order.
struct StoredFilter<'a> {
    head: &'a FilterHead,
    chunk: Option<FilterPart>,
    chunks_read: i32,
    sum: Sha256,
}

impl<'a> StoredFilter<'a> {
    fn new(head: &'a FilterHead) -> Self {
        Self { head, chunk: None, chunks_read: 0, sum: Sha256::new() }
    }

    async fn holds(&mut self, tx: &Transaction<'_>, key: ShortDigest) -> Result<bool, TaskError> {
        let digest = key.lowest();
        loop {
            match &self.chunk {
                Some(chunk) if chunk.block_of(&digest) < chunk.end() => return Ok(chunk.may_hold(&digest)),
                _ => self.read_chunk(tx).await?,
            }
        }
    }

    /// Reads the remaining chunks, and returns the checksum of all.
    async fn body_sum(mut self, tx: &Transaction<'_>) -> Result<[u8; 32], TaskError> {
        while self.chunk.as_ref().is_none_or(|chunk| chunk.end() < self.head.blocks) {
            self.read_chunk(tx).await?;
        }
        Ok(self.sum.finalize().into())
    }

    async fn read_chunk(&mut self, tx: &Transaction<'_>) -> Result<(), TaskError> {
        let sql = "SELECT dedup.filter_chunk_v1($1, $2) /* dedup: verify filter */";
        let row = tx.query_one(sql, &[&self.head.filter_id, &self.chunks_read]).await?;
        let bytes: &[u8] = row.try_get(0)?;
        self.sum.update(bytes);
        self.chunk = Some(FilterPart::from_bytes(self.head.blocks, self.chunk.as_ref().map_or(0, FilterPart::end), bytes));
        self.chunks_read += 1;
        Ok(())
    }
}
