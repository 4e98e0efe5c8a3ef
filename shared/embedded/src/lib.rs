//! Starts and supervises local Postgres and Redis servers, using the programs installed on the system.
//!
//! Architecture invariant: no child outlives this process, even after `kill -9`, and stored data is never deleted.

mod child;
mod error;
mod log;
pub mod ports;
mod postgres;
pub mod programs;
mod redis;
mod supervisor;
mod user;

pub use child::ChildSpec;
pub use error::Error;
pub use log::Log;
pub use postgres::Postgres;
pub use redis::Redis;
pub use supervisor::Supervisor;
pub use user::{User, create_private_dir, effective_uid, write_private_file};

/// Interval between checks while a process starts or stops.
const POLL: std::time::Duration = std::time::Duration::from_millis(20);
