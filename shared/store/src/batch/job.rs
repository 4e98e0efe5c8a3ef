//! The state that a waiting caller shares with the batcher: the progress or result of each request.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use opentelemetry::trace::SpanContext;
use tokio::sync::oneshot;

use crate::rejection::{Rejection, RejectionKind};
use crate::tools::trace;

/// The progress of a pending request, which selects its error at the deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Not sent yet, or sent without effect.
    Waiting,
    /// Another transaction has locked the key.
    Locked,
    /// An attempt may have committed. A later attempt without effect does not clear this.
    MaybeApplied,
}

enum Slot<A> {
    Pending(Phase),
    Done(Result<A, Rejection>),
}

struct Inner<A> {
    slots: Vec<Slot<A>>,
    pending: usize,
    abandoned: bool,
    done: Option<oneshot::Sender<()>>,
}

/// One caller's requests to one home.
pub struct Job<A> {
    inner: Mutex<Inner<A>>,
    /// When the caller stops waiting.
    pub deadline: Instant,
    /// When the caller started waiting.
    pub submitted: Instant,
    /// The caller's span, if its request is traced.
    pub trace: Option<SpanContext>,
}

impl<A> Job<A> {
    /// Creates a job for `n` requests. The receiver fires when all have a result.
    pub fn new(n: usize, deadline: Instant) -> (Arc<Self>, oneshot::Receiver<()>) {
        let (done, all) = oneshot::channel();
        let slots = (0..n).map(|_| Slot::Pending(Phase::Waiting)).collect();
        let inner = Inner { slots, pending: n, abandoned: false, done: Some(done) };
        (Arc::new(Self { inner: Mutex::new(inner), deadline, submitted: Instant::now(), trace: trace::current() }), all)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner<A>> {
        self.inner.lock().expect("the lock is not poisoned")
    }

    /// Marks a request as sent. Returns `false` if the caller has stopped waiting, in which case it must not be sent.
    pub fn sending(&self, i: usize) -> bool {
        let mut inner = self.lock();
        if inner.abandoned {
            return false;
        }
        if let Some(Slot::Pending(phase)) = inner.slots.get_mut(i) {
            *phase = Phase::MaybeApplied;
        }
        true
    }

    /// Records an attempt without effect. `maybe_applied` is whether an earlier attempt may have committed, and `locked` whether this one
    /// found the key locked.
    pub fn not_applied(&self, i: usize, maybe_applied: bool, locked: bool) {
        if let Some(Slot::Pending(phase)) = self.lock().slots.get_mut(i) {
            *phase = match (maybe_applied, locked) {
                (true, _) => Phase::MaybeApplied,
                (false, true) => Phase::Locked,
                (false, false) => Phase::Waiting,
            };
        }
    }

    /// Stores the result of a pending request. Returns whether the request was still pending.
    pub fn respond(&self, i: usize, response: Result<A, Rejection>) -> bool {
        let mut inner = self.lock();
        if let Some(slot @ Slot::Pending(_)) = inner.slots.get_mut(i) {
            *slot = Slot::Done(response);
            inner.pending -= 1;
            if inner.pending == 0
                && let Some(done) = inner.done.take()
            {
                // The caller takes this lock as soon as it wakes.
                drop(inner);
                let _ = done.send(());
            }
            return true;
        }
        false
    }

    /// Takes the results and abandons the job. Pending requests are rejected, with `queued_kind` if they were only queued.
    pub fn take(&self, queued_kind: RejectionKind) -> Vec<Result<A, Rejection>> {
        let mut inner = self.lock();
        inner.abandoned = true;
        std::mem::take(&mut inner.slots)
            .into_iter()
            .map(|slot| match slot {
                Slot::Done(response) => response,
                Slot::Pending(Phase::Waiting) => Err(Rejection::not_applied(queued_kind)),
                Slot::Pending(Phase::Locked) => Err(Rejection::not_applied(RejectionKind::KeyBusy)),
                Slot::Pending(Phase::MaybeApplied) => Err(Rejection::unknown()),
            })
            .collect()
    }

    /// Whether the caller has stopped waiting.
    pub fn is_abandoned(&self) -> bool {
        self.lock().abandoned
    }
}
