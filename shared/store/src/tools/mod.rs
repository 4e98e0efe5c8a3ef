//! Utilities that all layers share.

pub mod chain;
pub mod digest_hash;
pub mod grouping;
pub mod log_limit;
pub mod sabotage;
pub mod timeouts;
pub mod trace;
pub mod watched;
