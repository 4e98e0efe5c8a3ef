//! The hot tier: completed records in the region's Redis.
//!
//! Redis is untrusted and optional: every value is authenticated, and every lookup has a short timeout.

mod breaker;
mod connection;
mod hit_rate;
mod keys;
mod positions;
mod probe;
mod reads;
mod tier;
mod value;
mod writes;

pub use connection::{Connection, Connector, info_field};
pub use keys::doctor_key;
pub(crate) use positions::read_position;
pub use tier::{HotFigures, HotHealth, HotKind, HotSettings, HotTier};
