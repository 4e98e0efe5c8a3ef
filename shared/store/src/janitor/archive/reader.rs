//! Reads an archive from start to end, and verifies each block.
//!
//! An archive stores the digests (hashes) of old completed keys in sorted blocks, one per row of `dedup.blocks`.

use std::collections::{HashSet, VecDeque};

use dedup_core::{BlockEntry, BlockError, BlockRow, ShortDigest, read_block};
use futures_util::{StreamExt, stream};
use tokio_postgres::{GenericClient, Transaction};
use uuid::Uuid;

use super::key::{ArchivedKey, ExpiryClass};
use super::source::SortedKeys;
use crate::janitor::error::TaskError;

/// Blocks that are read at a time.
const PAGE_BLOCKS: i64 = 16;

/// Returns the keys of an archive in digest order.
#[derive(Clone)]
pub struct ArchiveReader {
    archive: i32,
    /// The combinations of expiry and flags, to which the blocks refer by index.
    classes: Vec<ExpiryClass>,
    forgotten: HashSet<ShortDigest>,
    /// Where the next block starts, or `None` at the end.
    next: Option<Uuid>,
}

impl ArchiveReader {
    /// Creates a reader that skips the `forgotten` keys, which an operator has deleted since the archive was built.
    pub fn new(archive: i32, classes: Vec<ExpiryClass>, forgotten: HashSet<ShortDigest>) -> Self {
        Self { archive, classes, forgotten, next: Some(Uuid::nil()) }
    }

    /// Returns the next keys that expire after `horizon_ms`, or none at the end.
    pub async fn next(&mut self, client: &impl GenericClient, horizon_ms: i64) -> Result<Vec<ArchivedKey>, TaskError> {
        let mut keys = Vec::new();
        while let Some(first) = self.next.filter(|_| keys.is_empty()) {
            let blocks;
            (blocks, self.next) = read_blocks(client, self.archive, first).await?;
            keys.reserve(blocks.iter().map(Vec::len).sum());
            for BlockEntry { key, class, details } in blocks.into_iter().flatten() {
                let unknown_class = || TaskError::Block { archive: self.archive, first, source: BlockError::Shape };
                let class = *self.classes.get(usize::from(class)).ok_or_else(unknown_class)?;
                if class.expires_ms > horizon_ms && !self.forgotten.contains(&key) {
                    keys.push(ArchivedKey { key, class, details });
                }
            }
        }
        Ok(keys)
    }
}

/// Reads several archives as one.
pub(in crate::janitor) fn merged_keys<'a>(tx: &'a Transaction<'a>, readers: Vec<ArchiveReader>, horizon_ms: i64) -> SortedKeys<'a> {
    let inputs: Vec<(ArchiveReader, VecDeque<ArchivedKey>)> = readers.into_iter().map(|reader| (reader, VecDeque::new())).collect();
    let pages = stream::try_unfold(inputs, move |mut inputs| async move {
        for (reader, buffer) in inputs.iter_mut().filter(|(_, buffer)| buffer.is_empty()) {
            *buffer = reader.next(tx, horizon_ms).await?.into();
        }
        // No input has an unread key below this one.
        let Some(bound) = inputs.iter().filter_map(|(_, buffer)| Some(buffer.back()?.key)).min() else { return Ok(None) };
        let mut page = Vec::new();
        for (_, buffer) in &mut inputs {
            page.extend(buffer.drain(..buffer.partition_point(|key| key.key <= bound)));
        }
        // The stable sort merges runs that are sorted already.
        page.sort_by_key(|key| key.key.lowest().0.as_u128());
        Ok(Some((page, inputs)))
    });
    pages.boxed()
}

/// Returns the entries of up to `PAGE_BLOCKS` blocks from the digest `first` on, and where the next block starts.
pub(in crate::janitor) async fn read_blocks(
    client: &impl GenericClient,
    archive: i32,
    first: Uuid,
) -> Result<(Vec<Vec<BlockEntry>>, Option<Uuid>), TaskError> {
    let sql = "SELECT first, until, data, sum FROM dedup.blocks WHERE archive_id = $1 AND first >= $2
                ORDER BY first LIMIT $3 /* dedup: read blocks */";
    let (mut blocks, mut next) = (Vec::new(), Some(first));
    let damaged = |first, source| TaskError::Block { archive, first, source };
    for row in client.query(sql, &[&archive, &first, &PAGE_BLOCKS]).await? {
        let block = BlockRow { first: row.try_get(0)?, until: row.try_get(1)?, data: row.try_get(2)? };
        // Each block names the start of the next one, which reveals a missing block.
        if next != Some(block.first) {
            return Err(damaged(next.unwrap_or(first), BlockError::Missing));
        }
        blocks.push(read_block(archive, &block, row.try_get(3)?).map_err(|source| damaged(block.first, source))?);
        next = block.until;
    }
    if blocks.is_empty() { Err(damaged(first, BlockError::Missing)) } else { Ok((blocks, next)) }
}
