//! The connections to one home. Their number and timeouts follow its measured round-trip time.
//!
//! Connections are numbered from 0. Those for requests come first, followed by one each for the other three [`Lane`]s.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use deadpool_postgres::{Client, PoolError};

use crate::postgres::{CallError, Connection, Connections, PgTarget, TIMED_OUT};
use crate::tools::timeouts::longer_in_tests;

/// Beyond this, a home is remote. Its calls mostly wait for the network, so many run concurrently.
pub const LOCAL_ROUND_TRIP: Duration = Duration::from_millis(2);
/// Beyond this round-trip time, a handshake takes so long that requests avoid connections that are not open yet.
pub const DISTANT: Duration = Duration::from_millis(20);
/// Round trips of a transfer of about a megabyte, during TCP slow start.
pub const BULK_ROUND_TRIPS: u32 = 8;
/// The round-trip time that timeouts assume until it is measured.
const UNMEASURED: Duration = Duration::from_millis(400);
/// Time for a handshake, apart from the network.
const CONNECT_TIME: Duration = Duration::from_secs(2);
/// Round trips of a handshake with TLS and SCRAM, with some to spare.
const CONNECT_ROUND_TRIPS: u32 = 10;
/// More concurrent calls would only split batches that could share a commit.
const LOCAL_CONNECTIONS: usize = 2;
const REMOTE_CALLS_MAX: usize = 64;

/// Selects a connection, so that slow calls do not delay requests.
#[derive(Debug, Clone, Copy)]
pub enum Lane {
    /// The least busy of the connections for requests.
    Requests,
    /// For retries of keys that another transaction has locked, and for short calls outside batches.
    Auxiliary,
    /// For operators' actions and other calls that can wait long for locks.
    Operators,
    /// For statistics, and for copying keys that one home has accepted in place of another.
    Bulk,
}

pub struct Link {
    pub target: PgTarget,
    pub connections: Connections,
    /// The configured number of connections, without the two for [`Lane::Operators`] and [`Lane::Bulk`].
    size: usize,
    /// The large calls in flight, each with the index of its connection.
    large_calls: Mutex<Vec<(usize, LargeCall)>>,
    /// 0 until it is measured.
    round_trip_us: AtomicU64,
}

/// A call for a large request (see `batch/queue.rs`). It is slow if many of its keys are locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LargeCall {
    /// A hash of the topic, or 0 if the call combines several.
    pub topic: u64,
    /// The call exceeds the size limit of a batch, because its items must share one transaction. It can take seconds.
    pub is_oversized: bool,
}

/// The connection chosen for a call. While a large call holds this, other calls avoid the connection.
pub struct Slot<'a> {
    link: &'a Link,
    index: usize,
    large: Option<LargeCall>,
}

impl Slot<'_> {
    /// Opens the connection if necessary.
    pub async fn connection(&self) -> Result<Arc<Connection>, PoolError> {
        self.link.connections.connection(self.index, self.link.target.connect_time_or(self.link.handshake_time())).await
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let Some(large) = self.large else { return };
        let mut calls = self.link.large_calls();
        if let Some(at) = calls.iter().position(|call| *call == (self.index, large)) {
            calls.swap_remove(at);
        }
    }
}

impl Link {
    pub fn new(target: PgTarget, size: usize) -> Self {
        let connections = Connections::new(&target, size + 2);
        Self { target, connections, size, large_calls: Mutex::default(), round_trip_us: AtomicU64::new(0) }
    }

    fn large_calls(&self) -> MutexGuard<'_, Vec<(usize, LargeCall)>> {
        self.large_calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn round_trip(&self) -> Option<Duration> {
        Some(self.round_trip_us.load(Ordering::Relaxed)).filter(|us| *us > 0).map(Duration::from_micros)
    }

    pub fn set_round_trip(&self, time: Duration) {
        self.round_trip_us.store(u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1), Ordering::Relaxed);
    }

    pub fn is_remote(&self) -> bool {
        self.round_trip().is_some_and(|time| time > LOCAL_ROUND_TRIP)
    }

    pub fn is_distant(&self) -> bool {
        self.round_trip().is_some_and(|time| time > DISTANT)
    }

    /// Returns the time of `round_trips` to this home.
    pub fn network_time(&self, round_trips: u32) -> Duration {
        self.round_trip().unwrap_or(UNMEASURED) * round_trips
    }

    /// Returns `local`, a timeout for a nearby home, plus the time of `round_trips` to this one.
    pub fn timeout(&self, local: Duration, round_trips: u32) -> Duration {
        longer_in_tests(local) + self.network_time(round_trips)
    }

    /// Returns how long a handshake with a healthy server takes at most.
    pub fn handshake_time(&self) -> Duration {
        self.timeout(CONNECT_TIME, CONNECT_ROUND_TRIPS)
    }

    fn call_connections(&self) -> usize {
        // One of the configured connections is for `Lane::Auxiliary`.
        let connections = self.size.saturating_sub(1).max(1);
        if self.is_remote() { connections } else { connections.min(LOCAL_CONNECTIONS) }
    }

    /// Returns the limit on concurrent calls.
    pub fn calls_max(&self) -> usize {
        if self.is_remote() { (self.call_connections() * 16).min(REMOTE_CALLS_MAX) } else { self.call_connections() }
    }

    pub fn slot(&self, lane: Lane) -> Slot<'_> {
        match lane {
            Lane::Requests => self.request_slot(None),
            Lane::Auxiliary => self.slot_at(self.size.saturating_sub(1)),
            Lane::Operators => self.slot_at(self.size),
            Lane::Bulk => self.slot_at(self.size + 1),
        }
    }

    fn slot_at(&self, index: usize) -> Slot<'_> {
        Slot { link: self, index, large: None }
    }

    /// Returns the slots of all lanes that have no open connection.
    pub fn closed_slots(&self) -> Vec<Slot<'_>> {
        (0..self.size + 2).filter(|index| !self.connections.is_open(*index)).map(|index| self.slot_at(index)).collect()
    }

    /// Chooses a connection for a batch of requests. `large` is `None` for a batch of small ones.
    ///
    /// A call waits for the earlier ones on its connection. In order of importance, it avoids a connection that needs a slow handshake, has
    /// an oversized call, has a large call of another topic, or is not among the `usual` ones. Of the rest, it takes the least busy.
    ///
    /// If requests have three or more connections, one is a spare, so that slow calls cannot occupy them all. For a large call it is not
    /// among the `usual` ones, and an oversized call never uses it.
    pub fn request_slot(&self, large: Option<LargeCall>) -> Slot<'_> {
        // Each of these four is a number of connections, counted from index 0. `all` leaves out the one for `Lane::Auxiliary`.
        let all = self.size.saturating_sub(1);
        let without_spare = all.saturating_sub(1).max(LOCAL_CONNECTIONS).min(all);
        let usual = if large.is_some() { self.call_connections().min(without_spare) } else { self.call_connections() };
        let allowed = if large.is_some_and(|call| call.is_oversized) { without_spare } else { all };
        let mut in_flight = self.large_calls();
        let cost = |index: &usize| {
            let calls = || in_flight.iter().filter(|(other, _)| other == index).map(|(_, call)| call);
            let has_other_topic = calls().any(|call| large.is_none_or(|own| own.topic != call.topic));
            let needs_handshake = self.is_distant() && !self.connections.is_open(*index);
            (needs_handshake, calls().any(|call| call.is_oversized), has_other_topic, *index >= usual, self.connections.calls(*index))
        };
        let index = (0..allowed).min_by_key(cost).unwrap_or_default();
        in_flight.extend(large.map(|call| (index, call)));
        Slot { link: self, index, large }
    }

    /// Makes a background call. It must be safe to repeat, because a timeout is reported as if the call had not been sent.
    pub async fn call<T>(
        &self,
        lane: Lane,
        timeout: Duration,
        call: impl AsyncFnOnce(&Client) -> Result<T, CallError>,
    ) -> Result<T, CallError> {
        let connection = self.slot(lane).connection().await.map_err(|error| CallError::NotSent(error.into()))?;
        let result = tokio::time::timeout(timeout, call(connection.client())).await;
        let result = result.unwrap_or_else(|_| Err(CallError::NotSent(TIMED_OUT.into())));
        self.connections.done(&connection, result.is_ok());
        result
    }
}
