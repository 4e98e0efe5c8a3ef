//! An instance stays usable under oversized input, too many connections, dead links and restarts.

mod connections;
mod cost;
mod files;
mod fuzz;
mod limits;
mod restarts;
mod stores;
