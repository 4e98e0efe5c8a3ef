//! Claims that wait (`wait_ms`) for an open claim of the same key. One waiter per key and instance polls the store for all.
//!
//! When the poller sees a change, the other waiters wake up and send their own requests: each needs its own verdict, and only one
//! can be the next owner. When the poller returns, times out or disconnects, the next waiter takes over. Each waiter watches its
//! own connection, so that it leaves the queue after a disconnect even if it never becomes the poller.
//! [`crate::dispatch::disconnect`] releases a claim that gets `first` after a disconnect.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use dedup_core::{Digest, RequestTerms, TopicPolicy, Verdict};
use dedup_store::{Applied, Decision, Rejection, Request};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The time between two polls of a key.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often an idle waiter checks its connection. Each check wakes the waiter's task, and thousands can be waiting.
/// A long interval is safe, because every poll checks the connection too.
const DISCONNECT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// With less time left than this, another poll is not worthwhile.
const WAIT_MIN: Duration = Duration::from_millis(5);

/// The waiting claims of this instance.
#[derive(Default)]
pub struct WaitingClaims {
    /// Each key's queue and its number of waiters, by the digest (hash) of the topic, group and key.
    queues: Mutex<HashMap<Digest, (Arc<WaitQueue>, usize)>>,
    shutdown: CancellationToken,
}

/// The state that the waiters for one key share.
struct WaitQueue {
    /// The time of the last poll. The waiter that holds this lock is the poller.
    last_poll: tokio::sync::Mutex<Instant>,
    /// The poller's latest `in_progress` decision.
    last_decision: Mutex<Option<Arc<Decision>>>,
    /// Incremented when a poll fails or returns another verdict.
    changes: watch::Sender<u64>,
}

/// Membership of a queue. Dropping the last waiter removes the queue.
struct Waiter<'a> {
    waiting: &'a WaitingClaims,
    digest: Digest,
    queue: Arc<WaitQueue>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut queues = self.waiting.queues.lock().expect("no panic while held");
        let (_, claims) = queues.get_mut(&self.digest).expect("a queue outlives its waiters");
        *claims -= 1;
        if *claims == 0 {
            queues.remove(&self.digest);
        }
    }
}

impl WaitingClaims {
    /// Ends all current and future waits, so that they do not delay the shutdown.
    pub fn shut_down(&self) {
        self.shutdown.cancel();
    }

    fn join(&self, digest: Digest) -> Waiter<'_> {
        let new = || {
            let last_poll = tokio::sync::Mutex::new(Instant::now());
            Arc::new(WaitQueue { last_poll, last_decision: Mutex::default(), changes: watch::Sender::new(0) })
        };
        let mut queues = self.queues.lock().expect("no panic while held");
        let (queue, claims) = queues.entry(digest).or_insert_with(|| (new(), 0));
        *claims += 1;
        Waiter { waiting: self, digest, queue: Arc::clone(queue) }
    }

    /// Returns the number of claims that are waiting.
    pub fn claims(&self) -> usize {
        self.queues.lock().expect("no panic while held").values().map(|(_, claims)| claims).sum()
    }

    /// Waits while the verdict is `in_progress`, at most until `until`. `poll` sends the request again, and returns `None` if the
    /// caller has disconnected. Such a caller may only have closed its sending side, so it gets its last `in_progress` decision.
    ///
    /// After a timeout, the returned decision is no older than [`POLL_INTERVAL`] plus the duration of a poll.
    pub async fn wait(
        &self,
        mut decision: Decision,
        (request, policy): (&Request<'_>, &TopicPolicy),
        until: Instant,
        is_disconnected: impl Fn() -> bool,
        mut poll: impl AsyncFnMut() -> Option<Result<Decision, Rejection>>,
    ) -> Result<Decision, Rejection> {
        if decision.verdict != Verdict::InProgress || remaining(until) < WAIT_MIN {
            return Ok(decision);
        }
        let waiter = self.join(decision.digest);
        let queue = &waiter.queue;
        let mut changes = queue.changes.subscribe();
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return Ok(decision),
                () = wait_for_disconnect(&is_disconnected) => return Ok(decision),
                mut last_poll = queue.last_poll.lock() => {
                    return queue.run_poller(decision, until, &mut last_poll, &self.shutdown, poll).await;
                }
                _ = changes.changed() => match poll().await {
                    None => return Ok(decision),
                    // The wait timed out during a poll that changed nothing, so the previous decision stands.
                    // A poll that may have been granted the key must be reported as unknown instead.
                    Some(Err(rejection)) if rejection.applied == Applied::No && Instant::now() >= until => return Ok(decision),
                    Some(newer) => decision = newer?,
                },
                () = tokio::time::sleep(remaining(until)) => {
                    // Derive this waiter's verdict from the poller's latest decision, which is newer than its own.
                    let last_decision = queue.last_decision.lock().expect("no panic while held").clone();
                    let terms = RequestTerms { request: None, rules: policy.rules(), ..request.terms() };
                    return Ok(last_decision.and_then(|last| last.for_next_request(&terms)).unwrap_or(decision));
                }
            }
            if decision.verdict != Verdict::InProgress || remaining(until) < WAIT_MIN {
                return Ok(decision);
            }
        }
    }
}

impl WaitQueue {
    /// Polls for the whole queue until the verdict changes or this waiter times out.
    async fn run_poller(
        &self,
        mut decision: Decision,
        until: Instant,
        last_poll: &mut Instant,
        shutdown: &CancellationToken,
        mut poll: impl AsyncFnMut() -> Option<Result<Decision, Rejection>>,
    ) -> Result<Decision, Rejection> {
        loop {
            // Poll no later than the lease expires (`ends_ms`), because a waiter can then take over. `at_ms` is the decision's time.
            let lease = Duration::from_millis(u64::try_from(decision.record.ends_ms - decision.at_ms).unwrap_or(0)).max(WAIT_MIN);
            let pause = POLL_INTERVAL.min(lease).saturating_sub(last_poll.elapsed()).min(remaining(until));
            let is_shutdown = tokio::select! {
                () = shutdown.cancelled() => true,
                () = tokio::time::sleep(pause) => false,
            };
            if is_shutdown || remaining(until) < WAIT_MIN {
                return Ok(decision);
            }
            *last_poll = Instant::now();
            let Some(result) = poll().await else { return Ok(decision) };
            match result {
                Err(rejection) if rejection.applied == Applied::No && Instant::now() >= until => return Ok(decision),
                Err(rejection) => {
                    // Wake all waiters. Otherwise they would see the failure one by one, an interval apart.
                    self.changes.send_modify(|n| *n += 1);
                    return Err(rejection);
                }
                Ok(newer) if newer.verdict == Verdict::InProgress => {
                    *self.last_decision.lock().expect("no panic while held") = Some(Arc::new(newer.clone()));
                    decision = newer;
                }
                Ok(newer) => {
                    self.changes.send_modify(|n| *n += 1);
                    return Ok(newer);
                }
            }
        }
    }
}

/// Checks at intervals, because the HTTP server does not notify a handler when the client closes its side of the connection.
async fn wait_for_disconnect(is_disconnected: impl Fn() -> bool) {
    while !is_disconnected() {
        tokio::time::sleep(DISCONNECT_CHECK_INTERVAL).await;
    }
}

fn remaining(until: Instant) -> Duration {
    until.saturating_duration_since(Instant::now())
}
