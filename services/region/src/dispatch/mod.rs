//! Sends checks and claims to the store: folds equal keys, waits for open claims and handles disconnects.

pub mod disconnect;
pub mod fold;
pub mod waiting;
