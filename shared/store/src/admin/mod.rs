//! Operator actions and diagnostics.

pub mod doctor;
pub mod figures;
mod home_calls;
mod last_forgotten;
pub mod lookup;
mod operators;
pub mod segments;
pub mod types;
