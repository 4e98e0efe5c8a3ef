//! The identity, incarnation and clock of a home's database server.
//!
//! The incarnation combines two counters: the Postgres timeline, which rises with a failover, and the home's epoch, which rises with a
//! recovery or reshard.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use arc_swap::ArcSwapOption;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::clock::HomeClock;
use super::last_write::LastWrite;
use crate::postgres::{Handover, Identity};

/// The identity that was verified when the instance connected (`monitor/handshake.rs`).
#[derive(Debug, Clone)]
pub struct VerifiedIdentity {
    pub identity: Identity,
    /// The home id in cache entries; see [`cache_id`].
    pub cache_id: Uuid,
    pub epoch: i32,
    /// The id that the home was created with, which its Bloom filters carry. A recovery or reshard changes only the current id.
    pub first_home_id: Uuid,
    /// The key prefixes that `dedup reshard` has moved from this home to others.
    pub handovers: Vec<Handover>,
}

/// Ties cache entries to the server process and database that `opened_as` identifies. A restored copy has the home's id and can have its
/// incarnation, but the keys that it stores in a shared Redis must not become duplicates here.
pub fn cache_id(home_id: Uuid, opened_as: &str) -> Uuid {
    let hash = Sha256::new().chain_update(home_id).chain_update(opened_as).finalize();
    Uuid::from_bytes(std::array::from_fn(|index| hash[index]))
}

/// An incarnation is the epoch times 2,048, plus the timeline.
pub fn epoch_of(incarnation: i32) -> i32 {
    incarnation / 2048
}

pub struct Server {
    verified: ArcSwapOption<VerifiedIdentity>,
    /// The highest incarnation in any response.
    incarnation: AtomicI32,
    pub clock: HomeClock,
    pub last_write: LastWrite,
}

impl Server {
    pub fn new() -> Self {
        Self { verified: ArcSwapOption::empty(), incarnation: AtomicI32::new(0), clock: HomeClock::new(), last_write: LastWrite::default() }
    }

    pub fn verified(&self) -> Option<Arc<VerifiedIdentity>> {
        self.verified.load_full()
    }

    pub fn set_verified(&self, verified: VerifiedIdentity) {
        self.verified.store(Some(Arc::new(verified)));
    }

    /// Records a response's incarnation. Returns the highest earlier one, or 0.
    pub fn raise_incarnation(&self, incarnation: i32) -> i32 {
        self.incarnation.fetch_max(incarnation, Ordering::AcqRel)
    }

    /// Returns the home id and incarnation that a valid cache entry has.
    pub fn cache_identity(&self) -> Option<(Uuid, i32)> {
        let incarnation = self.incarnation.load(Ordering::Acquire);
        self.verified.load().as_ref().filter(|_| incarnation > 0).map(|verified| (verified.cache_id, incarnation))
    }
}
