//! The statistics that instances report to a home, and those that the home returns.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Counts;

/// One report of an instance to a home in its region.
pub struct StatsReport<'a> {
    /// Identifies the process until it exits.
    pub process: Uuid,
    /// Increases with each report. A retry keeps its number and its counts.
    pub number: i64,
    /// The next report is overdue after this time.
    pub next_in: Duration,
    /// The state of the instance.
    pub health: &'a InstanceHealth,
    /// The counts since the previous report.
    pub series: &'a [NewCounts],
}

/// Counts of one topic, home and group that are not stored yet.
#[derive(Debug, Clone, Serialize)]
pub struct NewCounts {
    /// Topic name.
    pub topic: String,
    /// Home of the keys.
    pub home: String,
    /// The consumer group, or `None` for the sum of the groups beyond the limit on separately counted ones.
    pub group: Option<String>,
    /// How long ago the requests were served.
    pub age_ms: u64,
    /// The counts.
    pub counts: Counts,
    /// The duplicates by [age](super::AGE_BOUNDS_SECONDS), without trailing zeros.
    pub ages: Vec<u64>,
}

/// What only the instance itself can observe.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InstanceHealth {
    /// Name of the instance.
    pub instance: String,
    /// It has shut down cleanly.
    pub stopped: bool,
    /// It is configured with Redis, but bypasses it.
    pub redis_down: bool,
    /// Names of the homes that it cannot use.
    pub unreachable_homes: Vec<String>,
    /// When each of these outages began, in Unix seconds.
    pub unreachable_since: BTreeMap<String, u64>,
    /// When Redis last became available or unavailable, in Unix seconds. `None` if it has no Redis.
    pub redis_since: Option<u64>,
    /// The most frequent of the failures that it has had in the past two minutes.
    pub failures: Vec<FailureStreak>,
}

/// Requests of one kind that got no verdict for the same cause, without a long pause between them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FailureStreak {
    /// Topic name.
    pub topic: String,
    /// The kind of request, such as `claim` or `event`.
    pub operation: String,
    /// The problem's code.
    pub code: String,
    /// How many requests.
    pub count: u64,
    /// When the first one failed, in Unix seconds.
    pub since: u64,
}

/// The statistics in one home.
#[derive(Debug, Deserialize)]
pub struct HomeStats {
    /// The actual length of each requested period. A period ends now, and its start is rounded down.
    pub periods_ms: Vec<u64>,
    /// The series (counts of one topic, home and group) that changed in any of the periods.
    pub series: Vec<SeriesStats>,
    /// The latest report of each process of the past ten minutes, newest first.
    pub reports: Vec<InstanceReport>,
    /// How long ago the latest report that never arrived was due, within a day. The counts that it would have had are missing.
    pub last_gap_ms_ago: Option<u64>,
    /// The unacknowledged conflicts (keys that two homes both granted) of all topics.
    pub conflicts: i64,
}

/// The counts of one topic, home and group.
#[derive(Debug, Deserialize)]
pub struct SeriesStats {
    /// Topic name.
    pub topic: String,
    /// Home of the keys.
    pub home: String,
    group: Option<String>,
    totals: Counts,
    totals_at_starts: Vec<Counts>,
}

/// Who sent the requests of a series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source<'a> {
    /// The consumers of this group.
    Group(&'a str),
    /// Applications that call the SQL functions. Their groups are not counted.
    SqlCallers,
    /// The groups beyond the limit on separately counted ones, and all that release 0.4.0 or an earlier one has counted.
    OtherGroups,
}

impl SeriesStats {
    /// Returns who sent the requests.
    pub fn source(&self) -> Source<'_> {
        match self.group.as_deref() {
            None => Source::OtherGroups,
            Some("") => Source::SqlCallers,
            Some(group) => Source::Group(group),
        }
    }

    /// Returns the counts of the requested period with this index.
    pub fn counts(&self, period: usize) -> Counts {
        self.totals_at_starts.get(period).map(|start| self.totals - *start).unwrap_or_default()
    }
}

/// The latest report of one process.
#[derive(Debug, Deserialize)]
pub struct InstanceReport {
    /// The time since the next report was due. It is negative until then.
    pub overdue_ms: i64,
    /// The state that it reported.
    pub health: InstanceHealth,
}

/// Counts over time.
#[derive(Debug, Deserialize)]
pub struct StatsHistory {
    /// The home's time.
    pub now_ms: i64,
    /// The length of the time bucket (step) that each point covers.
    pub step_ms: i64,
    /// Start time, first verdicts and duplicates of each step with requests, in any order.
    pub points: Vec<(i64, u64, u64)>,
}

/// The duplicates of one topic in a period.
#[derive(Debug, Default, Deserialize)]
pub struct DuplicateAges {
    /// All duplicates, including those of SQL callers, whose ages are not recorded.
    pub duplicates: u64,
    /// The duplicates by [age](super::AGE_BOUNDS_SECONDS). Trailing zeros may be missing.
    pub by_age: Vec<u64>,
}
