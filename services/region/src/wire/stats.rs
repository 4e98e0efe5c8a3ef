//! Response bodies of `GET /v1/stats`: the verdict counts of an instance or of all regions. SQL callers are applications that call a home's
//! SQL functions directly.

use dedup_core::Verdict;
use dedup_store::{Counts, Source, Statistic};
use serde::Serialize;
use utoipa::ToSchema;

/// Counts of the checks and claims for one topic and home region.
#[derive(Debug, Serialize, ToSchema)]
pub struct TopicStats {
    /// With `period`: the region that served the requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Home region of the keys.
    pub home_region: String,
    /// Topic name.
    pub topic: String,
    #[serde(flatten)]
    #[schema(inline)]
    pub counts: VerdictCounts,
}

/// Counts of the checks and claims that one consumer group sent to one topic and region.
#[derive(Debug, Serialize, ToSchema)]
pub struct GroupStats {
    /// The region that served the requests.
    pub region: String,
    /// Topic name.
    pub topic: String,
    /// Consumer group. Null for SQL callers, and for the sum of the groups beyond 100 in a topic and of the counts from before an
    /// upgrade to this release. If that sum is present, it may include some requests of the named groups.
    pub group: Option<String>,
    /// True for the applications that call the SQL functions, whose groups are not counted.
    pub sql_callers: bool,
    #[serde(flatten)]
    #[schema(inline)]
    pub counts: VerdictCounts,
}

impl GroupStats {
    pub fn new(region: &str, topic: &str, source: Source<'_>, counts: &Counts) -> Self {
        let group = if let Source::Group(group) = source { Some(group.to_owned()) } else { None };
        Self { region: region.to_owned(), topic: topic.to_owned(), group, sql_callers: source == Source::SqlCallers, counts: counts.into() }
    }
}

/// Counts of checks and claims by their result.
#[derive(Debug, Serialize, ToSchema)]
pub struct VerdictCounts {
    /// Keys that were accepted.
    pub first: u64,
    /// Keys that were already done.
    pub duplicate: u64,
    /// Keys that were claimed and not yet completed.
    pub in_progress: u64,
    /// Keys that were stored with a different fingerprint.
    pub mismatch: u64,
    /// Messages older than the window, and issued keys that had expired.
    pub outside_window: u64,
    /// Keys that had reached `max_attempts`.
    pub exhausted: u64,
    /// Keys that were waiting for an operator to resolve them.
    pub in_doubt: u64,
    /// Retries that got their original verdict again.
    pub replayed: u64,
    /// Checks and claims that got no verdict (503).
    pub undecided: u64,
    /// `duplicate / (first + duplicate)`. Null if both are 0.
    pub duplicate_rate: Option<f64>,
}

impl TopicStats {
    pub fn new(region: Option<&str>, topic: &str, home: &str, counts: &Counts) -> Self {
        Self { region: region.map(str::to_owned), home_region: home.to_owned(), topic: topic.to_owned(), counts: counts.into() }
    }
}

impl From<&Counts> for VerdictCounts {
    fn from(counts: &Counts) -> Self {
        Self {
            first: counts.of(Verdict::First),
            duplicate: counts.of(Verdict::Duplicate),
            in_progress: counts.of(Verdict::InProgress),
            mismatch: counts.of(Verdict::Mismatch),
            outside_window: counts.of(Verdict::OutsideWindow),
            exhausted: counts.of(Verdict::Exhausted),
            in_doubt: counts.of(Verdict::InDoubt),
            replayed: counts[Statistic::Replayed],
            undecided: counts[Statistic::Undecided],
            duplicate_rate: counts.duplicate_rate(),
        }
    }
}

/// Statistics of this instance since it started, or with `period` of all regions.
#[derive(Debug, Serialize, ToSchema)]
pub struct StatsResponse {
    /// Region of this instance.
    pub region: String,
    /// Name of this instance.
    pub instance: String,
    /// The time that the counts cover, in milliseconds.
    pub since_ms: u64,
    /// With `period`: the totals of each region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regions: Option<Vec<RegionStats>>,
    /// One entry per topic and home region, and with `period` per serving region. Those without any checks or claims are omitted. The
    /// entries of an `unknown` region are missing or too low.
    pub stats: Vec<TopicStats>,
    /// With `period`: the same requests by region, topic and consumer group, those with the most duplicates first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<GroupStats>>,
}

/// The requests that one region has served.
#[derive(Debug, Serialize, ToSchema)]
pub struct RegionStats {
    /// Region name.
    pub region: String,
    /// `ok`, or `unknown` if a home of the region did not respond or none of its instances is reporting.
    pub status: &'static str,
    /// Why the status is `unknown`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Instances that stopped reporting in the past ten minutes without a clean shutdown. Their latest requests are missing.
    pub silent_instances: Vec<String>,
    /// False if the counts lack the last requests of an instance that crashed or lost its connection in the period.
    pub complete: bool,
    /// Keys that were accepted. Null if unknown.
    pub first: Option<u64>,
    /// Keys that were already done. Null if unknown.
    pub duplicate: Option<u64>,
    /// Checks and claims that got no verdict (503). Null if unknown.
    pub undecided: Option<u64>,
    /// `duplicate / (first + duplicate)`. Null if unknown, or if both are 0.
    pub duplicate_rate: Option<f64>,
    /// The counts of each minute with requests, or of each quarter hour if the period exceeds an hour. Null if a home did not respond.
    pub history: Option<Vec<StatsPoint>>,
}

/// The counts of one minute or quarter hour.
#[derive(Debug, Serialize, ToSchema)]
pub struct StatsPoint {
    /// Its start, by the home region's clock.
    pub at: Option<String>,
    /// Keys that were accepted.
    pub first: u64,
    /// Keys that were already done.
    pub duplicate: u64,
}
