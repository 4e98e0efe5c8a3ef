//! How far away a home is, and so over how many lines it is asked at once.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use deadpool_postgres::PoolError;

use super::Home;
use super::work::Work;
use crate::batching::schedule::Lanes;
use crate::postgres::Line;

/// More than this is a remote home: calls are then kept in flight over several connections, since each waits mostly for the network.
pub const LOCAL_ROUND_TRIP: Duration = Duration::from_millis(2);
/// More calls at once than lines would only split what could share a commit.
const LOCAL_LINES: usize = 2;
const REMOTE_CALLS_MAX: usize = 64;
/// A request with this many items is large. A smaller one takes less than 100 ms even if all its keys are held.
const LARGE_FROM: usize = 16;

/// Returns a hash of the request's topic if the request is large.
pub(super) fn large_topic<W: Work>(asks: &[W::Ask]) -> Option<u64> {
    let is_large = asks.iter().map(W::size).sum::<usize>() >= LARGE_FROM;
    asks.first().filter(|_| is_large).map(|ask| BuildHasherDefault::<DefaultHasher>::default().hash_one(W::topic(ask)))
}

/// The connection and topic of each large call in flight.
#[derive(Default)]
pub(super) struct LargeCalls(Mutex<Vec<(usize, u64)>>);

impl LargeCalls {
    fn lock(&self) -> MutexGuard<'_, Vec<(usize, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The connection chosen for a call. While a large call holds this, calls of other topics avoid the connection.
pub(super) struct Slot<'a> {
    home: &'a Home,
    index: usize,
    large_topic: Option<u64>,
}

impl Slot<'_> {
    pub async fn line(&self) -> Result<Arc<Line>, PoolError> {
        self.home.lines.line(self.index).await
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let Some(topic) = self.large_topic else { return };
        let mut calls = self.home.large_calls.lock();
        if let Some(at) = calls.iter().position(|call| *call == (self.index, topic)) {
            calls.swap_remove(at);
        }
    }
}

impl Home {
    pub(super) fn round_trip(&self) -> Option<Duration> {
        u64::try_from(self.round_trip_us.load(Ordering::Relaxed)).ok().filter(|us| *us > 0).map(Duration::from_micros)
    }

    pub fn is_remote(&self) -> bool {
        self.round_trip().is_some_and(|rtt| rtt > LOCAL_ROUND_TRIP)
    }

    fn call_lines(&self) -> usize {
        // The last line is the held keys'.
        let lines = self.settings.connections.saturating_sub(1).max(1);
        if self.is_remote() { lines } else { lines.min(LOCAL_LINES) }
    }

    /// Calls that may be in flight at once.
    pub(super) fn lanes(&self) -> Lanes {
        let is_remote = self.is_remote();
        let calls_max = if is_remote { (self.call_lines() * 16).min(REMOTE_CALLS_MAX) } else { self.call_lines() };
        Lanes { calls_max, is_remote }
    }

    /// Chooses the least busy connection that carries no large call of another topic. Large calls leave the last of three or more
    /// connections free for that purpose.
    pub(super) fn slot(&self, held_lane: bool, large_topic: Option<u64>) -> Slot<'_> {
        let last = self.settings.connections.saturating_sub(1);
        if held_lane {
            return Slot { home: self, index: last, large_topic: None };
        }
        let usual = if large_topic.is_some() { self.call_lines().min(last.saturating_sub(1).max(LOCAL_LINES)) } else { self.call_lines() };
        let mut large = self.large_calls.lock();
        let is_taken = |index: usize| large.iter().any(|(other, topic)| *other == index && Some(*topic) != large_topic);
        let index = (0..last).min_by_key(|index| (is_taken(*index), *index >= usual, self.lines.calls(*index))).unwrap_or_default();
        large.extend(large_topic.map(|topic| (index, topic)));
        Slot { home: self, index, large_topic }
    }

    pub(super) async fn line(&self, held_lane: bool) -> Result<Arc<Line>, PoolError> {
        self.slot(held_lane, None).line().await
    }

    /// What goes from one home to another. These calls are long, and nobody is to wait behind them. Opened where there is a journal.
    pub(super) async fn journal_line(&self) -> Result<Arc<Line>, PoolError> {
        let own = self.settings.connections + 1;
        self.lines.line(own).await
    }

    /// What operators ask, and all else that is no question: some of it waits for locks, and claims must not wait behind it. It has a line of its own
    /// beside those of `connections`.
    pub(super) async fn operators_line(&self) -> Result<Arc<Line>, PoolError> {
        let own = self.settings.connections;
        self.lines.line(own).await
    }
}
