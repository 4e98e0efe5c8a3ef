//! Writes an archive, the compact store of old completed keys: packs sorted keys into blocks and a Bloom filter, and stores them.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

use dedup_core::{BlockBuilder, BlockEntry, BlockRow, FilterPart, block_sum, filter_blocks};
use futures_util::future::maybe_done;
use tokio_postgres::Transaction;
use uuid::Uuid;

use super::builder::{ArchivePlan, BuiltArchive};
use super::key::{ArchivedKey, ExpiryClass};
use super::source::DistinctKeys;
use crate::janitor::connection::Failpoint;
use crate::janitor::error::TaskError;
use crate::janitor::filter::{CHUNK_BLOCKS, FilterParams, FilterWriter};

/// Blocks that are stored at a time, about 1 MB.
const PAGE_BLOCKS: usize = 128;

/// Turns keys into blocks and filter chunks, without I/O.
struct Packer {
    /// The index under which blocks store each class, a combination of expiry and flags.
    class_numbers: HashMap<ExpiryClass, u16>,
    /// Neighbours often share their class.
    last_class: Option<(ExpiryClass, u16)>,
    keys_by_class: Vec<i64>,
    block: BlockBuilder,
    full_blocks: Vec<BlockRow>,
    filter_blocks: u32,
    chunk: FilterPart,
    full_chunks: Vec<Vec<u8>>,
}

impl Packer {
    fn new(plan: &ArchivePlan, filter_blocks: u32) -> Self {
        Self {
            class_numbers: plan.classes.iter().copied().zip(0..=u16::MAX).collect(),
            last_class: None,
            keys_by_class: vec![0; plan.classes.len()],
            block: BlockBuilder::new(plan.classes.len()),
            full_blocks: Vec::new(),
            filter_blocks,
            chunk: FilterPart::new(filter_blocks, 0, CHUNK_BLOCKS),
            full_chunks: Vec::new(),
        }
    }

    fn push(&mut self, ArchivedKey { key, class, details }: ArchivedKey) -> Result<(), TaskError> {
        let number = match self.last_class {
            Some((last, number)) if last == class => number,
            _ => *self.class_numbers.get(&class).ok_or_else(|| TaskError::Verification(format!("unexpected expiry class: {class:?}")))?,
        };
        self.last_class = Some((class, number));
        self.keys_by_class[usize::from(number)] += 1;
        let full = self.block.push(BlockEntry { key, class: number, details });
        self.full_blocks.extend(full.map_err(|error| TaskError::Verification(error.to_string()))?);
        let digest = key.lowest();
        while self.chunk.block_of(&digest) >= self.chunk.end() {
            self.start_next_chunk();
        }
        self.chunk.insert(&digest);
        Ok(())
    }

    fn start_next_chunk(&mut self) {
        self.full_chunks.push(self.chunk.to_bytes());
        self.chunk = FilterPart::new(self.filter_blocks, self.chunk.end(), CHUNK_BLOCKS);
    }
}

/// Stores an archive in the state `built`, in which lookups do not search it yet.
pub(super) async fn write(
    tx: &Transaction<'_>,
    mut source: DistinctKeys<'_>,
    plan: &ArchivePlan,
    filter_params: FilterParams,
    failpoint: Failpoint,
) -> Result<BuiltArchive, TaskError> {
    let mut packer = Packer::new(plan, filter_blocks(plan.keys, filter_params.fpr));
    let (mut filter, mut blocks) = (FilterWriter::new(Uuid::new_v4(), packer.filter_blocks), 0);
    let mut keys = source.next().await?;
    while !keys.is_empty() {
        source.rest().await;
        // Postgres reads the next page while this one is packed.
        let mut next = pin!(maybe_done(source.next()));
        start(next.as_mut()).await;
        keys.into_iter().try_for_each(|key| packer.push(key))?;
        next.as_mut().await;
        keys = next.take_output().transpose()?.unwrap_or_default();
        for chunk in std::mem::take(&mut packer.full_chunks) {
            filter.write_chunk(tx, &chunk).await?;
        }
        if packer.full_blocks.len() >= PAGE_BLOCKS {
            blocks += insert_blocks(tx, plan.archive, std::mem::take(&mut packer.full_blocks)).await?;
        }
    }
    let Packer { keys_by_class, block, mut full_blocks, filter_blocks, mut chunk, .. } = packer;
    full_blocks.push(block.finish());
    blocks += insert_blocks(tx, plan.archive, full_blocks).await?;
    failpoint("archive.blocks");
    filter.write_chunk(tx, &chunk.to_bytes()).await?;
    while chunk.end() < filter_blocks {
        chunk = FilterPart::new(filter_blocks, chunk.end(), CHUNK_BLOCKS);
        filter.write_chunk(tx, &chunk.to_bytes()).await?;
    }
    let keys = keys_by_class.iter().sum::<i64>().unsigned_abs();
    let built = BuiltArchive { archive: plan.archive, keys, blocks, filter: filter.finish(tx, filter_params, -plan.archive, keys).await? };
    insert_archive(tx, plan, &built, &keys_by_class).await?;
    Ok(built)
}

/// Sends a future's request without waiting for the response.
async fn start(mut future: Pin<&mut impl Future>) {
    poll_fn(|context| Poll::Ready(future.as_mut().poll(context).is_ready())).await;
    tokio::task::yield_now().await;
}

/// Returns the number of blocks. It avoids COPY, during which no idle timeout would end the session of a dead janitor.
async fn insert_blocks(tx: &Transaction<'_>, archive: i32, blocks: Vec<BlockRow>) -> Result<i32, TaskError> {
    let sum = |block: &BlockRow| block_sum(archive, &block.first, block.until.as_ref(), &block.data).to_vec();
    let (firsts, untils, sums, data): (Vec<_>, Vec<_>, Vec<_>, Vec<_>) =
        blocks.iter().map(|block| (block.first, block.until, sum(block), block.data.as_slice())).collect();
    let sql = "INSERT INTO dedup.blocks (archive_id, first, until, sum, data)
               SELECT $1, unnest($2::uuid[]), unnest($3::uuid[]), unnest($4::bytea[]), unnest($5::bytea[]) /* dedup: archive */";
    tx.execute(sql, &[&archive, &firsts, &untils, &sums, &data]).await?;
    Ok(i32::try_from(blocks.len()).unwrap_or(i32::MAX))
}

async fn insert_archive(tx: &Transaction<'_>, plan: &ArchivePlan, built: &BuiltArchive, keys_by_class: &[i64]) -> Result<(), TaskError> {
    let (expires, flags): (Vec<i64>, Vec<i32>) = plan.classes.iter().map(|class| (class.expires_ms, class.flags)).unzip();
    let last_expiry_ms = expires.iter().zip(keys_by_class).filter(|(_, keys)| **keys > 0).map(|(ms, _)| *ms).max().unwrap_or(0);
    let sql = "INSERT INTO dedup.archives (archive_id, state, level, inputs, keys, blocks, from_ms, to_ms, expires_ms, filter_id,
                   class_expires, class_flags, class_keys)
               VALUES ($1, 'built', $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12) /* dedup: archive */";
    let ArchivePlan { archive, level, inputs, from_ms, to_ms, .. } = plan;
    let (keys, blocks, filter_id) = (&built.keys.cast_signed(), &built.blocks, &built.filter.filter_id);
    let last = &last_expiry_ms;
    tx.execute(sql, &[archive, level, inputs, keys, blocks, from_ms, to_ms, last, filter_id, &expires, &flags, &keys_by_class]).await?;
    Ok(())
}
