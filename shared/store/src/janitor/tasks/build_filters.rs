//! Builds the Bloom filter of each sealed segment (a partition that gets no new keys). Until a segment has one, every lookup searches it.

use std::fmt;

use dedup_core::{Digest, FILTER_BLOCK_BYTES, FilterHead, FilterPart, filter_blocks};
use tokio_postgres::Transaction;
use uuid::Uuid;

use super::task::{Outcome, Task};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;
use crate::janitor::filter::{CHUNK_BLOCKS, FilterParams, FilterWriter};
use crate::janitor::pace::Pace;

/// Digests (hashes of keys) that are read at a time. `leadership.rs` relies on each response being short.
const PAGE_ROWS: i32 = 20_000;

pub(super) struct BuildFilters;

pub(super) struct Unfiltered {
    segment: i32,
}

pub(super) struct Filtered(FilterHead);

impl Task for BuildFilters {
    const NAME: &'static str = "build_filters";
    type Work = Unfiltered;
    type Outcome = Filtered;

    async fn find_work(&self, context: &Context) -> Result<Vec<Unfiltered>, TaskError> {
        // `settled` means that older transactions, which could still insert into the segment, have ended.
        let sql = "SELECT segment_id FROM dedup.segments WHERE state = 'sealed' AND settled AND filter_id IS NULL
                    ORDER BY 1 /* dedup: unfiltered */";
        Ok(context.column(sql, &[]).await?.into_iter().map(|segment| Unfiltered { segment }).collect())
    }

    async fn perform(&mut self, context: &mut Context, Unfiltered { segment }: Unfiltered) -> Result<Filtered, TaskError> {
        let (filter_params, failpoint, mut pace) = (context.home.filter_params(), context.home.failpoint, Pace::new());
        let tx = context.home.client.transaction().await?;
        let head = store_filter(&tx, segment, filter_params, context.settings.filter_build_bytes).await?;
        let sql = "UPDATE dedup.segments SET filter_id = $2
                    WHERE segment_id = $1 AND state = 'sealed' AND settled AND filter_id IS NULL /* dedup: publish filter */";
        if tx.execute(sql, &[&segment, &head.filter_id]).await? != 1 {
            return Err(TaskError::Verification(format!("segment {segment} already has a filter or is no longer sealed")));
        }
        tx.execute("SELECT dedup.changed('segments') /* dedup: publish filter */", &[]).await?;
        failpoint("filter.built");
        tx.commit().await?;
        failpoint("filter.published");
        // The task rests only after the commit, because lookups are slower while the filter is missing.
        pace.rest().await;
        Ok(Filtered(head))
    }
}

/// Reads the segment once for each `memory_bytes` of its filter.
async fn store_filter(tx: &Transaction<'_>, segment: i32, filter_params: FilterParams, memory_bytes: u64) -> Result<FilterHead, TaskError> {
    let count = format!("SELECT count(*) FROM dedup.claims_s{segment} /* dedup: filter size */");
    let keys = tx.query_one(&count, &[]).await?.try_get::<_, i64>(0)?.unsigned_abs();
    let blocks = filter_blocks(keys, filter_params.fpr);
    let blocks_per_pass = u32::try_from(memory_bytes / FILTER_BLOCK_BYTES as u64).unwrap_or(u32::MAX).max(CHUNK_BLOCKS);
    let (mut writer, mut first) = (FilterWriter::new(Uuid::new_v4(), blocks), 0);
    while first < blocks {
        let mut part = FilterPart::new(blocks, first, blocks_per_pass);
        let portal = tx.bind(&format!("SELECT digest FROM dedup.claims_s{segment} /* dedup: filter keys */"), &[]).await?;
        loop {
            let rows = tx.query_portal(&portal, PAGE_ROWS).await?;
            if rows.is_empty() {
                break;
            }
            rows.iter().try_for_each(|row| row.try_get(0).map(|digest| part.insert(&Digest(digest))))?;
        }
        for chunk in part.to_bytes().chunks(CHUNK_BLOCKS as usize * FILTER_BLOCK_BYTES) {
            writer.write_chunk(tx, chunk).await?;
        }
        first = part.end();
    }
    writer.finish(tx, filter_params, segment, keys).await
}

impl fmt::Display for Unfiltered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "build the filter of segment {}", self.segment)
    }
}

impl Outcome for Filtered {
    fn message(&self) -> Option<String> {
        Some(format!("built the filter of segment {}: {} keys, {} bytes", self.0.location, self.0.keys, self.0.body_bytes()))
    }
}
