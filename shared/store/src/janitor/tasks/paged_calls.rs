//! The clean-ups that only call one SQL function until it returns less than a full page.

use super::cleanup::{Cleanup, PAGE_ROWS, Page};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;

/// A SQL function that takes a page size, and returns how many rows it has handled.
pub(super) struct PagedCall {
    name: &'static str,
    function: &'static str,
    page_rows: i32,
    summary: Option<fn(u64) -> String>,
}

const fn call(name: &'static str, function: &'static str) -> PagedCall {
    PagedCall { name, function, page_rows: PAGE_ROWS, summary: None }
}

/// Gives the tombstones (marks of forgotten keys) of a dropped segment (table partition) to the archive that replaced it. A merge of
/// archives waits for that, so that forgotten keys do not return.
pub(super) const MOVE_TOMBSTONES: PagedCall = call("move_tombstones", "move_tombstones_v1");

/// Erases the results whose `keep_results_ms` has passed. Its pages are small, because results can be large.
pub(super) const PURGE_RESULTS: PagedCall = PagedCall {
    page_rows: 500,
    summary: Some(|rows| format!("purged {rows} expired results")),
    ..call("purge_results", "purge_results_v1")
};

/// Shortens the event history of each state machine entity to the length in its machine's `history` setting.
pub(super) const TRIM_HISTORIES: PagedCall = call("trim_histories", "trim_histories_v1");

/// Deletes the stored decisions (transitions) of state machine events whose deduplication records have expired.
pub(super) const SWEEP_DECISIONS: PagedCall = call("sweep_decisions", "sweep_decisions_v2");

/// Recomputes which entities are final after a machine's definition has changed, and drops those of a prefix that has moved.
pub(super) const REVIEW_ENTITIES: PagedCall = call("review_entities", "review_entities_v1");

/// Deletes the entities that have been final for `keep_final_ms`. Its pages are small, because an entity can have 256 events.
pub(super) const SWEEP_ENTITIES: PagedCall = PagedCall {
    page_rows: 500,
    summary: Some(|rows| format!("deleted {rows} entities that were in a final state for longer than keep_final_ms")),
    ..call("sweep_entities", "sweep_entities_v1")
};

/// Deletes the past grants that were kept to detect a key granted twice, once no other home can still deliver an overlapping grant.
pub(super) const TRIM_GRANTS: PagedCall = call("trim_grants", "trim_grants_v1");

/// Deletes the outdated estimates of when a topic's last key expires.
pub(super) const TRIM_TOPIC_USE: PagedCall = call("trim_topic_use", "sweep_topic_use_v1");

/// Deletes the marks that identify imported rows after a week. From then on, a later import from the same home leaves those rows alone.
pub(super) const TRIM_IMPORTED: PagedCall = call("trim_imported", "trim_imported_v1");

impl Cleanup for PagedCall {
    fn name(&self) -> &'static str {
        self.name
    }

    async fn next_page(&mut self, context: &mut Context) -> Result<Page, TaskError> {
        let sql = format!("SELECT dedup.{}($1) /* dedup: {} */", self.function, self.name.replace('_', " "));
        Ok(Page::of(context.scalar(&sql, &[&self.page_rows]).await?, self.page_rows))
    }

    fn summary(&self, rows: u64) -> Option<String> {
        self.summary.map(|describe| describe(rows))
    }
}
