//! Lets a home skip checking, on every call, that it is the expected database and that this instance's topic settings are current.
//!
//! A call that passes this check has "verified" its topics, and returns a [`Version`]. Later calls send that version, and the home repeats
//! the check only if it has changed. This is unrelated to `verify.rs`.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use dedup_core::Topic;
use tokio_postgres::{Error, Row};
use uuid::Uuid;

use crate::postgres::Identity;

/// Identifies one state of the home's identity, key partitions, archives and topics, since one start of its server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// A random value that the home replaces with each such change.
    pub id: Uuid,
    /// Reveals a switch to a promoted standby, which changes no table. A connection pooler can make that switch unnoticed.
    pub server_start: SystemTime,
    /// Rises with a failover or restore.
    pub incarnation: i32,
}

struct State<T> {
    version: Version,
    identity: Identity,
    topics: HashMap<Topic, T, foldhash::fast::RandomState>,
}

/// The latest verified state of one home, with what a kind of call needs to know about each topic.
pub struct VerifiedState<T>(Mutex<Option<State<T>>>);

impl<T> Default for VerifiedState<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Copy> VerifiedState<T> {
    fn lock(&self) -> MutexGuard<'_, Option<State<T>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the version and the topics, in order, if all were verified at that version.
    pub fn get<'t>(&self, identity: &Identity, topics: impl Iterator<Item = &'t Topic>) -> Option<(Version, Vec<T>)> {
        let state = self.lock();
        let state = state.as_ref().filter(|state| state.identity == *identity)?;
        Some((state.version, topics.map(|topic| state.topics.get(topic).copied()).collect::<Option<_>>()?))
    }

    /// Remembers the topics that a committed call has verified. `call` is its last row.
    pub fn remember<'t>(&self, identity: &Identity, call: &Row, topics: impl Iterator<Item = (&'t Topic, T)>) -> Result<(), Error> {
        let version = Version {
            id: call.try_get("version")?,
            server_start: call.try_get("server_start")?,
            incarnation: call.try_get("incarnation")?,
        };
        let mut state = self.lock();
        state.take_if(|state| state.version != version || state.identity != *identity);
        let state = state.get_or_insert_with(|| State { version, identity: identity.clone(), topics: HashMap::default() });
        state.topics.extend(topics.map(|(topic, known)| (topic.clone(), known)));
        Ok(())
    }
}
