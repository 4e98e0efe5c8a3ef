//! Stores the Bloom filter of a segment (a partition of recent keys) or an archive (of older keys), which lets most lookups skip it.

use dedup_core::FilterHead;
use sha2::{Digest as _, Sha256};
use tokio_postgres::Transaction;
use uuid::Uuid;

use super::error::TaskError;

/// A filter is stored in chunks of this many 32-byte blocks (256 KiB). `functions/claims/filters.sql` relies on it.
pub(super) const CHUNK_BLOCKS: u32 = 8_192;

/// The fields of a filter's header that all filters of a home share.
#[derive(Debug, Clone, Copy)]
pub(super) struct FilterParams {
    pub home_id: Uuid,
    pub secret_id: [u8; 8],
    /// The target false positive rate.
    pub fpr: f64,
}

/// Writes the chunks of one filter, in order.
pub(super) struct FilterWriter {
    id: Uuid,
    blocks: u32,
    chunks: i32,
    sum: Sha256,
}

impl FilterWriter {
    pub fn new(id: Uuid, blocks: u32) -> Self {
        Self { id, blocks, chunks: 0, sum: Sha256::new() }
    }

    pub async fn write_chunk(&mut self, tx: &Transaction<'_>, bytes: &[u8]) -> Result<(), TaskError> {
        self.sum.update(bytes);
        let sql = "SELECT dedup.store_filter_chunk_v1($1, $2, $3, $4) /* dedup: filter chunk */";
        tx.execute(sql, &[&self.id, &i64::from(self.blocks), &self.chunks, &bytes]).await?;
        self.chunks += 1;
        Ok(())
    }

    /// Returns the checksum of the chunks so far.
    pub fn body_sum(&self) -> [u8; 32] {
        self.sum.clone().finalize().into()
    }

    /// Stores and returns the filter's header. `location`, stored as `place`, is a segment's id or an archive's negated id.
    pub async fn finish(
        self,
        tx: &Transaction<'_>,
        filter_params: FilterParams,
        location: i32,
        keys: u64,
    ) -> Result<FilterHead, TaskError> {
        let FilterParams { home_id, secret_id, fpr } = filter_params;
        let (filter_id, blocks, fpr_ppb) = (self.id, self.blocks, (fpr * 1e9) as u32);
        let head = FilterHead { filter_id, home_id, secret_id, location, blocks, keys, fpr_ppb, body_sum: self.body_sum() };
        let bytes = i64::try_from(head.body_bytes()).unwrap_or(i64::MAX);
        let sql =
            "INSERT INTO dedup.filters (filter_id, place, keys, bytes, chunks, head) VALUES ($1, $2, $3, $4, $5, $6) /* dedup: filter */";
        tx.execute(sql, &[&filter_id, &location, &keys.cast_signed(), &bytes, &self.chunks, &head.to_bytes().as_slice()]).await?;
        Ok(head)
    }
}
