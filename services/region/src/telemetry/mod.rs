//! Metrics, traces and the log of rejected requests.

pub mod metrics;
pub mod rejections;
pub mod scrapes;
pub mod traces;
