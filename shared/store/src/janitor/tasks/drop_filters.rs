//! Deletes the Bloom filters of the segments (partitions of recent keys) and archives (of older keys) that lookups no longer search.

use super::cleanup::{Cleanup, Page};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;

const DROP_ONE: &str = "
    WITH unused AS (
      DELETE FROM dedup.filters WHERE filter_id = (
        SELECT f.filter_id FROM dedup.filters f
         WHERE NOT EXISTS (SELECT FROM dedup.segments s WHERE s.filter_id = f.filter_id AND s.state IN ('sealed', 'frozen'))
           AND NOT EXISTS (SELECT FROM dedup.archives a WHERE a.filter_id = f.filter_id AND a.state IN ('built', 'live'))
         LIMIT 1)
      RETURNING filter_id),
    chunks AS (DELETE FROM dedup.filter_chunks WHERE filter_id = (SELECT filter_id FROM unused))
    SELECT count(*)::int FROM unused /* dedup: sweep filters */";

pub(super) struct DropFilters;

impl Cleanup for DropFilters {
    fn name(&self) -> &'static str {
        "drop_filters"
    }

    async fn next_page(&mut self, context: &mut Context) -> Result<Page, TaskError> {
        Ok(Page::of(context.scalar(DROP_ONE, &[]).await?, 1))
    }
}
