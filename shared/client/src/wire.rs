//! The JSON types of the REST API. Requests contain only the fields that are set, and unknown response fields are tolerated.

pub mod admin;
pub mod batch;
pub mod bulk;
pub mod conflicts;
pub mod filter_runs;
pub mod finish;
pub mod held;
pub mod issue;
pub mod machines;
pub mod operators;
pub mod problem;
pub mod record;
pub mod request;
pub mod response;
pub mod result;

#[cfg(test)]
mod tests;
