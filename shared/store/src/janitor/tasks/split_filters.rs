//! Rewrites the Bloom filters of archives (compact stores of old keys) that are still stored in rows of 256 KiB (chunks). It splits each
//! chunk into small pages, which SQL functions can probe.

use dedup_core::{FILTER_BLOCK_BYTES, FilterHead};
use tokio_postgres::Transaction;
use uuid::Uuid;

use super::cleanup::{Cleanup, Page};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;
use crate::janitor::filter::{CHUNK_BLOCKS, FilterWriter};
use crate::janitor::pace::Pace;

/// The column `place` says what a filter covers, and is the negated id for an archive. Only pages have a checksum.
const FIND_UNSPLIT: &str = "
    SELECT f.filter_id, f.place, f.head FROM dedup.filters_v1() f
     WHERE f.place < 0 AND f.filter_id <> ALL ($1)
       AND (SELECT c.checksum IS NULL FROM dedup.filter_chunks c WHERE (c.filter_id, c.n, c.page) = (f.filter_id, 0, 0))
     LIMIT 1 /* dedup: split filter */";

#[derive(Default)]
pub(super) struct SplitFilters {
    /// Filters that are not tried again. The next merge of their archives replaces them.
    damaged: Vec<Uuid>,
}

impl Cleanup for SplitFilters {
    fn name(&self) -> &'static str {
        "split_filters"
    }

    async fn next_page(&mut self, context: &mut Context) -> Result<Page, TaskError> {
        let Some(row) = context.client().query_opt(FIND_UNSPLIT, &[&self.damaged]).await? else { return Ok(Page::default()) };
        let (id, location): (Uuid, i32) = (row.try_get(0)?, row.try_get(1)?);
        let head = FilterHead::parse(row.try_get(2)?).ok().filter(|head| (head.filter_id, head.location) == (id, location));
        let tx = context.home.client.transaction().await?;
        let message = if let Some(head) = head
            && rewrite_chunks(&tx, &head).await?
        {
            tx.commit().await?;
            format!("split the filter of archive {} into pages", -location)
        } else {
            self.damaged.push(id);
            format!("the filter of archive {} is damaged; lookups read the archive instead", -location)
        };
        Ok(Page { message: Some(message), ..Page::last(1) })
    }
}

/// Returns whether the chunks were intact. Otherwise the caller must roll back.
async fn rewrite_chunks(tx: &Transaction<'_>, head: &FilterHead) -> Result<bool, TaskError> {
    let take = "DELETE FROM dedup.filter_chunks WHERE filter_id = $1 AND n = $2 AND page = 0 RETURNING data /* dedup: split filter */";
    let (mut writer, mut pace) = (FilterWriter::new(head.filter_id, head.blocks), Pace::new());
    for (chunk, first) in (0_i32..).zip((0..head.blocks).step_by(CHUNK_BLOCKS as usize)) {
        let Some(row) = tx.query_opt(take, &[&head.filter_id, &chunk]).await? else { return Ok(false) };
        let bytes: &[u8] = row.try_get(0)?;
        if bytes.len() != CHUNK_BLOCKS.min(head.blocks - first) as usize * FILTER_BLOCK_BYTES {
            return Ok(false);
        }
        writer.write_chunk(tx, bytes).await?;
        pace.rest().await;
    }
    Ok(writer.body_sum() == head.body_sum)
}
