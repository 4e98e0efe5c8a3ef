//! A cache entry. Only committed, completed records are cached.

use std::sync::Arc;

use dedup_core::{Record, State};
use uuid::Uuid;

use crate::postgres::ReadPosition;
use crate::tools::sabotage;

/// A completed record, with the data needed to validate it.
#[derive(Debug, Clone)]
pub struct Cached {
    /// Always `State::Done`, because an open claim can change without any cache being notified.
    pub record: Arc<Record>,
    /// The end of the home's forget log (its numbered list of forgotten keys) when the record was read. A later forget of the key
    /// invalidates the entry.
    pub as_of: i64,
    /// A hash of the home's id and of the server process that returned the record.
    pub home_id: Uuid,
    /// A number that rises with each failover, recovery or reshard of the home (see `home/server.rs`), which invalidates the entry.
    pub incarnation: i32,
}

impl Cached {
    /// Returns an entry if the record is completed.
    pub fn of(record: &Arc<Record>, read_position: ReadPosition, home_id: Uuid) -> Option<Self> {
        let cacheable = record.state == State::Done || (sabotage::injects_bug("caches-in-progress") && record.state == State::InProgress);
        cacheable.then(|| Self { record: Arc::clone(record), as_of: read_position.as_of, home_id, incarnation: read_position.incarnation })
    }

    pub fn read_position(&self) -> ReadPosition {
        ReadPosition { as_of: self.as_of, incarnation: self.incarnation }
    }

    /// Estimates the size in memory in bytes, including the result and the cache's measured overhead.
    pub fn weight(&self) -> u32 {
        const ENTRY: usize = 400;
        let result = self.record.result.as_ref().map_or(0, |r| r.weight());
        u32::try_from(ENTRY + result).unwrap_or(u32::MAX)
    }
}
