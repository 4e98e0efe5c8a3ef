//! Checks and claims, and the completion, release or extension of a claim.

pub mod equal_keys;
