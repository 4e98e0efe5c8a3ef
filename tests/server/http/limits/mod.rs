//! An instance stays usable under oversized input, too many connections, dead links and restarts.

mod connections;
mod cost;
mod errors;
mod files;
mod fuzz;
mod headers;
mod proxy;
mod requests;
mod restarts;
mod sql;
mod stores;

pub use connections::idle_client;
