//! Deletes the rows of `dedup.segments` that are no longer needed.
//!
//! Each row describes a segment, a partition of the table of keys. Its state is `cold` once an archive has replaced it, or `dropped` if its
//! keys have expired. An archive can be read without its segment's row. `parted` is false once the segment's tables have been dropped.

use super::cleanup::{Cleanup, Page};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;

/// Rows from the current segment (the one for new keys) onwards stay, so that no id is used twice. A row also stays while tombstones (the
/// marks of forgotten keys) refer to it in their column `place`, because they are found through it.
const DELETE: &str = "
    DELETE FROM dedup.segments s
     WHERE state IN ('cold', 'dropped') AND NOT parted AND segment_id < (SELECT current_segment FROM dedup.layout)
       AND NOT EXISTS (SELECT FROM dedup.tombstones t WHERE t.place = s.segment_id) /* dedup: sweep segments */";

pub(super) struct TrimSegments;

impl Cleanup for TrimSegments {
    fn name(&self) -> &'static str {
        "trim_segments"
    }

    async fn next_page(&mut self, context: &mut Context) -> Result<Page, TaskError> {
        Ok(Page::last(context.client().execute(DELETE, &[]).await?))
    }
}
