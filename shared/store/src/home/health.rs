//! Whether a home can be used.
//!
//! Its monitor, the background task in `monitor/`, marks it as up or down. If requests keep failing, health reports show the home as down,
//! but requests are still sent, because some may succeed, such as duplicates on a full disk. If failures changed the routing, one bad
//! request or an overload could also make another home decide in this one's place.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use deadpool_postgres::PoolError;
use dedup_core::HomeId;
use tokio::sync::Notify;

use super::DownReason;
use crate::ownership::MapTracker;
use crate::postgres::{CallError, is_login_rejected};
use crate::tools::chain::chain;

/// Failures are reported once they span this time without a success.
pub const PERSISTENT_FAILURE_TIME: Duration = Duration::from_secs(1);
/// A probe, the monitor's test call, covers less than a request does, so its success counts only this long after the last failed request.
const QUIET: Duration = Duration::from_secs(5);

pub struct Health {
    id: HomeId,
    name: String,
    /// Knows whether the home has yet to apply a move of key prefixes by `dedup reshard`. It gets no requests until then.
    ownership: Arc<MapTracker>,
    status: ArcSwap<Status>,
    failure: Mutex<Option<Failure>>,
    /// A request has written since the monitor last reset this.
    pub has_written: AtomicBool,
    /// Requests a probe, because a call has found all its keys locked, as it would if the whole table were locked.
    pub is_probe_due: AtomicBool,
    /// Triggers an immediate heartbeat.
    pub heartbeat_now: Notify,
    /// Makes the monitor log in again.
    pub login_rejected: Notify,
}

struct Status {
    state: State,
    /// When the home last went up or down.
    since: Instant,
    /// Whether it has gone down after being up, which distinguishes a recovery from startup.
    had_outage: bool,
}

#[derive(PartialEq, Eq)]
enum State {
    Starting,
    Up,
    Down(String),
}

/// A series of failed calls.
struct Failure {
    why: String,
    since: Instant,
    /// When a request last failed, or `None` if only probes have.
    last_request: Option<Instant>,
    /// The first operation that Postgres rejected with an error. A failure of another kind, such as a timeout, clears it.
    rejected: Option<&'static str>,
    /// Whether health reports show it, which takes [`PERSISTENT_FAILURE_TIME`].
    is_reported: bool,
}

impl Health {
    pub fn new(id: HomeId, name: String, ownership: Arc<MapTracker>) -> Self {
        Self {
            id,
            name,
            ownership,
            status: ArcSwap::from_pointee(Status { state: State::Starting, since: Instant::now(), had_outage: false }),
            failure: Mutex::default(),
            has_written: AtomicBool::new(false),
            is_probe_due: AtomicBool::new(false),
            heartbeat_now: Notify::new(),
            login_rejected: Notify::new(),
        }
    }

    pub fn is_up(&self) -> bool {
        self.status.load().state == State::Up
    }

    pub fn is_starting(&self) -> bool {
        self.status.load().state == State::Starting
    }

    pub fn accepts_requests(&self) -> bool {
        self.is_up() && !self.ownership.is_outdated(self.id)
    }

    pub fn has_been_up_for(&self, time: Duration) -> bool {
        let status = self.status.load();
        status.state == State::Up && status.since.elapsed() >= time
    }

    pub fn has_been_down_for(&self, time: Duration) -> bool {
        let status = self.status.load();
        matches!(status.state, State::Down(_)) && status.since.elapsed() >= time
    }

    /// Returns when the home last went up or down, if it has had an outage.
    pub fn last_change_after_outage(&self) -> Option<Instant> {
        let status = self.status.load();
        status.had_outage.then_some(status.since)
    }

    /// Returns why requests cannot succeed, if they cannot, and when that last changed.
    pub fn report(&self) -> (Option<String>, Instant) {
        let status = self.status.load();
        match (&status.state, self.persistent_failure()) {
            (State::Starting, _) => (Some(DownReason::Starting.to_string()), status.since),
            (State::Down(why), _) => (Some(why.clone()), status.since),
            _ if self.ownership.is_outdated(self.id) => (Some(DownReason::BehindMove.to_string()), status.since),
            (State::Up, Some((why, since))) => (Some(why), since),
            (State::Up, None) => (None, status.since),
        }
    }

    pub fn set_up(&self) {
        let old = self.status.load();
        if old.state != State::Up {
            tracing::info!(home = %self.name, "home is up");
            *self.failure() = None;
            self.status.store(Arc::new(Status { state: State::Up, since: Instant::now(), had_outage: old.had_outage }));
        }
    }

    pub fn set_down(&self, reason: &DownReason) {
        self.ownership.mark_tried(self.id);
        let (old, why) = (self.status.load(), chain(reason));
        if !matches!(&old.state, State::Down(same) if *same == why) {
            tracing::warn!(home = %self.name, why, "home is down");
            let was_up = old.state == State::Up;
            let since = if was_up { Instant::now() } else { old.since };
            self.status.store(Arc::new(Status { state: State::Down(why), since, had_outage: old.had_outage || was_up }));
        }
    }

    /// Triggers an immediate heartbeat after a connection failure. The heartbeat decides whether the home is down.
    pub fn cannot_connect(&self, why: &str) {
        tracing::debug!(home = %self.name, why, "failed to connect to home database");
        self.heartbeat_now.notify_one();
    }

    /// Makes the monitor reconnect if a request failed because of the credentials. Its session outlives a change of the
    /// password, and would keep reporting the home as up.
    pub fn recheck_login(&self, error: &PoolError) {
        if matches!(error, PoolError::Backend(error) if is_login_rejected(error)) {
            self.login_rejected.notify_waiters();
        }
    }

    fn failure(&self) -> MutexGuard<'_, Option<Failure>> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_failing(&self) -> bool {
        self.failure().is_some()
    }

    /// Returns why requests keep failing, and since when.
    pub fn persistent_failure(&self) -> Option<(String, Instant)> {
        self.failure().as_ref().filter(|failure| failure.is_reported).map(|failure| (failure.why.clone(), failure.since))
    }

    /// Ends the series of failures. If Postgres rejected an operation, only a write by that same operation does so, because reads and other
    /// operations may succeed while the cause, such as a full disk, remains.
    pub fn record_success(&self, operation: &str, has_written: bool) {
        if has_written {
            self.has_written.store(true, Ordering::Relaxed);
        }
        self.end_failure(|failure| failure.rejected.is_none_or(|rejected| has_written && rejected == operation));
    }

    pub fn record_failure(&self, operation: &'static str, error: &CallError) {
        self.continue_failure(operation, error, Some(Instant::now()));
    }

    pub fn record_probe(&self, result: Result<(), CallError>) {
        match result {
            Ok(()) => self.end_failure(|failure| failure.last_request.is_none_or(|at| at.elapsed() >= QUIET)),
            Err(error) => self.continue_failure("probe", &error, None),
        }
    }

    /// Starts or extends the series of failures. `request` is the time of a failed request, or `None` for a probe.
    fn continue_failure(&self, operation: &'static str, error: &CallError, request: Option<Instant>) {
        let mut current = self.failure();
        let new = || Failure { why: String::new(), since: Instant::now(), last_request: None, rejected: None, is_reported: false };
        let failure = current.get_or_insert_with(new);
        failure.why = format!("requests fail: {}", chain(error));
        failure.last_request = request.or(failure.last_request);
        failure.rejected = matches!(error, CallError::NotApplied { .. }).then(|| failure.rejected.unwrap_or(operation));
        if !failure.is_reported && failure.since.elapsed() >= PERSISTENT_FAILURE_TIME && self.is_up() {
            failure.is_reported = true;
            tracing::warn!(home = %self.name, why = failure.why, "home is down");
            self.heartbeat_now.notify_one();
        }
    }

    fn end_failure(&self, has_ended: impl FnOnce(&mut Failure) -> bool) {
        if self.failure().take_if(has_ended).is_some_and(|failure| failure.is_reported) {
            tracing::info!(home = %self.name, "home is up");
            self.heartbeat_now.notify_one();
        }
    }
}
