//! Verdict counts, which each region stores in its own home for a day, and the readings of gauges.

mod calls;
mod counts;
mod figures;
mod gauges;
mod types;

pub use counts::{AGE_BOUNDS_SECONDS, Counts, Statistic};
pub use figures::{COUNTED_MAX, ClaimCounts, HomeGauges, SegmentGauges, SqlVerdicts};
pub use gauges::GaugePoller;
pub use types::{
    DuplicateAges, FailureStreak, HomeStats, InstanceHealth, InstanceReport, NewCounts, SeriesStats, Source, StatsHistory, StatsReport,
};
