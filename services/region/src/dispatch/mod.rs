//! Sends checks and claims to the store: waits for open claims and handles disconnects.

pub mod disconnect;
pub mod waiting;
