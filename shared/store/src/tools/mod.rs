//! What every layer uses and none owns.

pub mod chain;
pub mod digest_hash;
pub mod grouping;
pub mod sabotage;
pub mod timeouts;
pub mod trace;
pub mod watched;
