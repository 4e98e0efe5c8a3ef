//! Group commit: requests that wait for the same home share a call.
//!
//! A `queue` takes a caller's `item`s as a `job`. The `batcher` task takes a batch from the `schedule`, and `call` sends it.

mod batcher;
mod call;
pub mod item;
mod job;
pub mod operation;
pub mod queue;
mod schedule;
