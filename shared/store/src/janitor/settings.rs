//! The settings of the janitor, and those that every builder of archives needs.

use std::time::Duration;

/// How archives, the compact form of old completed keys, are built.
#[derive(Debug, Clone, Copy)]
pub struct ArchiveSettings {
    /// The age at which the segment (partition) for new keys is sealed and replaced. Archives round expiry times up to a multiple of it.
    pub segment_ms: i64,
    /// The false positive rate of Bloom filters.
    pub filter_fpr: f64,
    /// Whether other homes exist. A key that they accepted during an outage may still conflict with a record that has expired here.
    pub has_other_homes: bool,
    /// The time between two attempts to change the layout, which is the set of segments and archives that lookups search.
    pub layout_pause: Duration,
}

/// The janitor's settings.
#[derive(Debug, Clone)]
pub struct JanitorSettings {
    /// How it builds archives.
    pub archive: ArchiveSettings,
    /// The time between two searches for work.
    pub pause: Duration,
    /// The estimated number of rows at which a segment is sealed early.
    pub segment_rows: i64,
    /// The number of segments to create in advance.
    pub segments_ahead: i64,
    /// How long a sealed segment stays unarchived.
    pub archive_after_ms: i64,
    /// The memory for building a filter. A larger filter takes several passes.
    pub filter_build_bytes: u64,
    /// How long an archive is kept after its last window has ended.
    pub drop_margin_ms: i64,
    /// How long maintenance pauses after a jump of the home's clock.
    pub pause_after_clock_jump: Duration,
    /// How long a session may block a layout change before it is terminated, or 0 for no limit.
    pub max_caller_transaction_ms: i64,
    /// The retention of the log of forgotten keys, which must exceed that of cached records.
    pub forgets_keep_ms: i64,
    /// The retention of the audit log.
    pub audit_keep_ms: i64,
    /// The retention of finished forget jobs.
    pub jobs_keep_ms: i64,
}
