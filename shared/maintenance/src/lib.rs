//! The operator's tools: export, import, reshard, recover and doctor.
//!
//! Records leave a home (the Postgres database that owns a key prefix) only through `reader`, and enter one only through `writer`. Nothing
//! here prints; progress goes to a callback.

mod copy;
pub mod doctor;
pub mod export;
mod format;
pub mod import;
mod key_hasher;
mod reader;
pub mod recover;
pub mod reshard;
mod session;
mod topics;
mod writer;

pub use key_hasher::KeyHasher;
pub use reader::ReadScope;
pub use session::{Error, Session, check_hosts};
pub use topics::HomeTopic;
pub use writer::{KeyRecord, Tier};
