//! Helpers that all tests share.

pub mod api;
pub mod blocking;
pub mod harness;
mod pacing;
