//! Verdict counts, which each region stores in its own home for a day.

mod calls;
mod counts;
mod types;

pub use counts::{Counter, Counts};
pub use types::{HomeStats, InstanceHealth, InstanceReport, NewCounts, SeriesStats, StatsHistory, StatsReport};
