//! Topics, forgetting, open claims and statistics.

mod forget;
mod forget_all;
mod forget_regions;
mod group_stats;
mod open_claims;
mod stats;
mod topics;
