//! Checks, claims and their completion.

mod crashes;
mod database_call;
pub mod direct_statements;
mod equal_keys;
pub mod inbox;
mod key_identity;
mod leases;
pub mod lock_timeouts;
mod lock_waits;
mod locked_keys;
mod mixed_calls;
mod pinned_topics;
mod policies;
mod query_plans;
mod races;
mod rejected_results;
mod releases;
mod results;
mod retry_batches;
pub mod stored_rows;
mod texts;
mod unique_ids;
mod unknown_outcomes;
pub mod windows;
