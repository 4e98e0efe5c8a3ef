//! Statistics of the whole deployment: verdict counts by region, topic and group.
//!
//! Requests add to `counters`, which the `recorder` stores in this region's home. `regions`, `history` and `ages` combine what all homes
//! have stored. Instances do not know each other, but each of them reaches every home.

pub mod ages;
mod backlog;
pub mod counters;
pub mod failures;
pub mod history;
pub mod recorder;
pub mod regions;

use std::time::Duration;

/// The longest period for which homes keep statistics.
pub const DAY_MINUTES: i32 = 1440;
/// How long a home may take to return its statistics.
pub const READ_TIMEOUT: Duration = Duration::from_secs(4);
