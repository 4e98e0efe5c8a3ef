//! Chooses the connection for a call, and limits concurrent calls by the home's round-trip time.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use deadpool_postgres::PoolError;

use super::Home;
use crate::batch::operation::Operation;
use crate::batch::schedule::Lanes;
use crate::postgres::Connection;

/// Beyond this, a home is remote. Its calls mostly wait for the network, so many run concurrently.
pub const LOCAL_ROUND_TRIP: Duration = Duration::from_millis(2);
/// More concurrent calls would only split batches that could share a commit.
const LOCAL_CONNECTIONS: usize = 2;
const REMOTE_CALLS_MAX: usize = 64;
/// A request with this many items is large. A smaller one takes less than 100 ms even if all its keys are locked.
const LARGE_ITEMS: usize = 16;
/// So is a request with this much work, in keys.
const LARGE_WORK: usize = 64;

/// Returns a hash of the request's topic if the request is large.
pub(crate) fn large_topic<W: Operation>(requests: &[W::Request]) -> Option<u64> {
    let is_large = requests.len() >= LARGE_ITEMS || requests.iter().map(W::size).sum::<usize>() >= LARGE_WORK;
    requests.first().filter(|_| is_large).map(|request| BuildHasherDefault::<DefaultHasher>::default().hash_one(W::topic(request)))
}

/// A call for a large request. It is slow if many of its keys are locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LargeCall {
    pub topic: u64,
    /// It has more work than a call should, because the events of one entity share a transaction. It can take seconds.
    pub is_oversized: bool,
}

/// The large calls in flight, each with the index of its connection.
#[derive(Default)]
pub(crate) struct LargeCalls(Mutex<Vec<(usize, LargeCall)>>);

impl LargeCalls {
    fn lock(&self) -> MutexGuard<'_, Vec<(usize, LargeCall)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The connection chosen for a call. While a large call holds this, other calls avoid the connection.
pub(crate) struct Slot<'a> {
    home: &'a Home,
    index: usize,
    large: Option<LargeCall>,
}

impl Slot<'_> {
    pub async fn connection(&self) -> Result<Arc<Connection>, PoolError> {
        self.home.connection_at(self.index).await
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let Some(large) = self.large else { return };
        let mut calls = self.home.large_calls.lock();
        if let Some(at) = calls.iter().position(|call| *call == (self.index, large)) {
            calls.swap_remove(at);
        }
    }
}

impl Home {
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        u64::try_from(self.round_trip_us.load(Ordering::Relaxed)).ok().filter(|us| *us > 0).map(Duration::from_micros)
    }

    pub fn is_remote(&self) -> bool {
        self.round_trip().is_some_and(|rtt| rtt > LOCAL_ROUND_TRIP)
    }

    fn call_connections(&self) -> usize {
        // The last connection is reserved for locked keys.
        let connections = self.settings.connections.saturating_sub(1).max(1);
        if self.is_remote() { connections } else { connections.min(LOCAL_CONNECTIONS) }
    }

    /// Returns the limit on concurrent calls.
    pub(crate) fn lanes(&self) -> Lanes {
        let is_remote = self.is_remote();
        let calls_max = if is_remote { (self.call_connections() * 16).min(REMOTE_CALLS_MAX) } else { self.call_connections() };
        Lanes { calls_max, is_remote }
    }

    /// Chooses the least busy connection, avoiding first oversized calls and then large calls of other topics.
    /// The last of three or more connections is a spare: large calls use it only to avoid others, and oversized ones never.
    pub(crate) fn slot(&self, locked_lane: bool, large: Option<LargeCall>) -> Slot<'_> {
        let all = self.settings.connections.saturating_sub(1);
        if locked_lane {
            return Slot { home: self, index: all, large: None };
        }
        let without_spare = all.saturating_sub(1).max(LOCAL_CONNECTIONS).min(all);
        let usual = if large.is_some() { self.call_connections().min(without_spare) } else { self.call_connections() };
        let allowed = if large.is_some_and(|call| call.is_oversized) { without_spare } else { all };
        let mut in_flight = self.large_calls.lock();
        let cost = |index: &usize| {
            let calls = || in_flight.iter().filter(|(other, _)| other == index).map(|(_, call)| call);
            let has_other_topic = calls().any(|call| large.is_none_or(|own| own.topic != call.topic));
            let needs_handshake = self.is_distant() && !self.connections.is_open(*index);
            (needs_handshake, calls().any(|call| call.is_oversized), has_other_topic, *index >= usual, self.connections.calls(*index))
        };
        let index = (0..allowed).min_by_key(cost).unwrap_or_default();
        in_flight.extend(large.map(|call| (index, call)));
        Slot { home: self, index, large }
    }

    pub(crate) async fn connection(&self, locked_lane: bool) -> Result<Arc<Connection>, PoolError> {
        self.slot(locked_lane, None).connection().await
    }

    /// Returns the connection for journal delivery and statistics, opened on first use. It is separate because those calls are slow.
    pub(crate) async fn journal_line(&self) -> Result<Arc<Connection>, PoolError> {
        let own = self.settings.connections + 1;
        self.connection_at(own).await
    }

    /// Returns the extra connection for operator and other unbatched calls. They can wait for locks, and must not delay claims.
    pub(crate) async fn operators_line(&self) -> Result<Arc<Connection>, PoolError> {
        let own = self.settings.connections;
        self.connection_at(own).await
    }
}
