//! Spreads the ownership map between homes, and suspends those that are behind it.
//!
//! The map records which home owns each prefix, and each home's position: how far its database has advanced. A database that is behind it
//! is an old backup or a replaced primary, and is suspended: it returns no verdicts.
//!
//! Homes never connect to each other. Instances (`tracker`) and commands (`survey`) carry the map.

mod copies;
mod exchange;
mod hosts;
mod position_store;
mod survey;
mod tracker;

pub use copies::{OutsideCopy, check_same_copy};
pub use exchange::{Exchanged, Report, StoredState, exchange, read_state};
pub use hosts::{Hosts, OtherHost, Primary, PrimaryConflict};
pub(crate) use position_store::PositionStore;
pub use position_store::positions_in_redis;
pub use survey::{HomeLogin, Survey};
pub(crate) use tracker::MapTracker;
