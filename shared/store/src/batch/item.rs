//! One request in the queue for a home, with the state of its retries.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dedup_core::Digest;

use super::job::Job;
use super::operation::{LockHolder, Operation};
use super::schedule::{ALL_TOPICS, CallType, Waiting};
use crate::home::Home;
use crate::rejection::Rejection;

/// How long an item of a caller's batch waits for a key that an application's open transaction may have locked.
const BATCH_LOCK_WAIT: Duration = Duration::from_millis(250);

/// How long a request waits for its home.
#[derive(Debug, Clone, Copy)]
pub struct Wait {
    pub deadline: Instant,
    /// A single item waits for a locked key until the deadline. In a batch, that would delay all the other items.
    is_batch: bool,
}

impl Wait {
    /// For a request with this many items, over all homes.
    pub fn new(deadline: Instant, items: usize) -> Self {
        Self { deadline, is_batch: items > 1 }
    }
}

pub struct Item<W: Operation> {
    pub request: W::Request,
    pub job: Arc<Job<W::Response>>,
    /// Its position among the requests of `job`.
    pub index: usize,
    /// Whether an earlier attempt may have committed.
    pub maybe_applied: bool,
    /// Retries after attempts that certainly changed nothing.
    pub retries: u8,
    /// A hash of its topic, if the caller's request is large (see `queue.rs`).
    large_topic: Option<u64>,
    /// Whether it may share a call with large requests of other topics.
    can_share: bool,
    is_batch: bool,
    /// Since when an application may have been locking the key.
    locked_since: Option<Instant>,
}

impl<W: Operation> Item<W> {
    pub fn new(request: W::Request, job: Arc<Job<W::Response>>, index: usize, wait: Wait, large_topic: Option<u64>) -> Self {
        let can_share = W::can_share(&request);
        Self { request, job, index, maybe_applied: false, retries: 0, large_topic, can_share, is_batch: wait.is_batch, locked_since: None }
    }

    pub fn locked_by(mut self, holder: LockHolder) -> Self {
        self.locked_since = (holder == LockHolder::Any).then(|| self.locked_since.unwrap_or_else(Instant::now));
        self
    }

    /// Prepares a retry after a call with several topics has met a locked key, so that the locked keys delay only their own topic.
    pub fn without_other_topics(mut self) -> Self {
        self.job.not_applied(self.index, self.maybe_applied, false);
        self.can_share = false;
        self
    }

    pub fn respond(self, home: &Home, result: Result<W::Response, Rejection>) {
        // If an earlier attempt may have committed, a result that says "nothing changed" becomes an unknown outcome. For example, the retry
        // of a committed release fails if the key has been claimed again since.
        let denies_effect = result.as_ref().map_or_else(|rejection| !rejection.resolves_unknown_outcome(), W::denies_any_effect);
        let result = if self.maybe_applied && denies_effect { Err(Rejection::unknown()) } else { result };
        if let Ok(response) = &result {
            W::count(response, &home.metrics);
        }
        self.job.respond(self.index, result);
        home.backlog.remove(1);
    }
}

impl<W: Operation> Waiting for Item<W> {
    fn digest(&self) -> Digest {
        W::digest(&self.request)
    }

    fn request_id(&self) -> i64 {
        W::request_id(&self.request)
    }

    fn call_type(&self) -> CallType {
        CallType {
            kind: W::kind(&self.request),
            large_topic: self.large_topic.map(|topic| if self.can_share { ALL_TOPICS } else { topic }),
        }
    }

    fn size(&self) -> usize {
        W::size(&self.request)
    }

    fn allows_equal_keys(&self) -> bool {
        W::ALLOWS_EQUAL_KEYS
    }

    fn deadline(&self) -> Instant {
        self.job.deadline
    }

    fn is_abandoned(&self) -> bool {
        self.job.is_abandoned()
    }

    fn locked(&self) {
        self.job.not_applied(self.index, self.maybe_applied, true);
    }

    fn gives_up(&self, now: Instant) -> bool {
        self.is_batch && self.locked_since.is_some_and(|since| now >= since + BATCH_LOCK_WAIT)
    }
}
