//! Commands that are not covered by another directory.

mod benchmarks;
mod demo;
mod doctor;
mod filter;
mod healthcheck;
mod init;
mod lists;
pub mod start;
