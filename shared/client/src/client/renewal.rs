//! Renews leases on a thread of its own, which a handler that blocks the application's runtime cannot delay.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};
use tokio::sync::{oneshot, watch};

use super::Client;
use super::delayed_task::DelayedTask;
use crate::{Error, Grant, Problem, Result};

/// The lease to assume if the service reports none, as for a topic with `mode: observe`.
const DEFAULT_LEASE: Duration = Duration::from_secs(30);
/// The pause after a failed renewal.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Runs the renewals, and the completions that continue in the background.
pub(super) static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(1).thread_name("dedup-renewal").enable_all().build().expect("a thread can be started")
});

/// When a lease was last granted or extended, and for how long.
#[derive(Clone, Copy, Debug)]
pub struct Term {
    start: Instant,
    length: Duration,
}

impl Term {
    pub fn new(start: Instant, lease_ms_left: Option<u64>) -> Self {
        Self { start, length: lease_ms_left.map_or(DEFAULT_LEASE, Duration::from_millis) }
    }

    fn renewal_due(self) -> Instant {
        self.start + self.length / 3
    }

    /// Whether half of the lease is over.
    pub fn is_overdue(self) -> bool {
        self.start.elapsed() >= self.length / 2
    }

    pub fn has_ended(self) -> bool {
        self.start.elapsed() >= self.length
    }
}

/// Extends a lease each time a third of it has passed, until this value is dropped or the service reports the lease as lost.
#[derive(Debug)]
#[must_use = "dropping this stops the renewal"]
pub struct Renewal {
    /// Most claims end before their first renewal, so the task starts only then.
    _task: DelayedTask,
    /// The task drops the sender when the lease is lost, and stops when this is dropped.
    lost: oneshot::Receiver<()>,
}

impl Client {
    /// Starts to renew a claim that was just granted. `lease_ms` is the length of each extension, or `None` for the topic's.
    /// [`Client::lease`] and [`Client::process_once`] do this for you.
    pub fn renew(&self, grant: &Grant, lease_ms: Option<u64>) -> Renewal {
        Renewal::start(self, grant, lease_ms, watch::Sender::new(Term::new(Instant::now(), grant.answer.lease_ms_left)))
    }

    /// Like [`Client::renew`], but counts the lease from `requested_at`, when the claim was sent, and extends it first if half is over.
    ///
    /// # Errors
    /// The lease could not be confirmed. Another worker may have the key, so the work must not start.
    pub async fn confirm_and_renew(&self, grant: &Grant, requested_at: Instant, lease_ms: Option<u64>) -> Result<Renewal> {
        let term = self.confirmed_term(grant, requested_at, lease_ms).await?;
        Ok(Renewal::start(self, grant, lease_ms, watch::Sender::new(term)))
    }

    /// Returns a term that has not ended. Extends the lease first if half of it may have passed.
    pub(super) async fn confirmed_term(&self, grant: &Grant, requested_at: Instant, lease_ms: Option<u64>) -> Result<Term> {
        let granted = Term::new(requested_at, grant.answer.lease_ms_left);
        if !granted.is_overdue() {
            return Ok(granted);
        }
        let deadline = Instant::now() + self.deadline();
        while let Some(time_left) = deadline.checked_duration_since(Instant::now()) {
            let sent_at = Instant::now();
            let extended = self.clone().with_deadline(time_left).extend(&grant.claim_token, lease_ms, None).await?;
            let term = Term::new(sent_at, extended.lease_ms_left);
            if !term.has_ended() {
                return Ok(term);
            }
        }
        let detail = Some("the service responds more slowly than the lease lasts; use a longer lease".to_owned());
        Err(Error::Problem(Box::new(Problem { status: 409, code: "lease-lost".to_owned(), detail, ..Problem::default() })))
    }

    /// Switches to separate connection pools. The runtime that opened a connection drives it, so renewals cannot share the application's.
    pub(super) fn with_renewal_connections(mut self) -> Self {
        self.addresses = self.addresses.iter().map(|address| address.for_renewals().unwrap_or_else(|| Arc::clone(address))).collect();
        self
    }
}

impl Renewal {
    pub(super) fn start(client: &Client, grant: &Grant, lease_ms: Option<u64>, term: watch::Sender<Term>) -> Self {
        let first_due = term.borrow().renewal_due();
        let renew = renew_until_lost(client.in_current_trace(), grant.claim_token.clone(), lease_ms, term);
        let (mut owner, lost) = oneshot::channel();
        let task = async move {
            tokio::select! {
                biased;
                () = owner.closed() => {}
                () = renew => {}
            }
        };
        Self { _task: DelayedTask::new(&RUNTIME, first_due, task), lost }
    }

    /// Returns when the service reports the lease as lost. An overdue lease is not lost: it can be extended until a takeover.
    pub(super) async fn lost(&mut self) {
        _ = (&mut self.lost).await;
    }
}

async fn renew_until_lost(client: Client, claim_token: String, lease_ms: Option<u64>, term: watch::Sender<Term>) {
    loop {
        let current @ Term { length, .. } = *term.borrow();
        tokio::time::sleep_until(current.renewal_due().into()).await;
        let sent_at = Instant::now();
        // A request that gets no response must leave time for another attempt within the lease.
        let attempt = client.clone().with_renewal_connections().with_timeout(client.timeout.min((length / 3).max(Duration::from_secs(1))));
        match attempt.extend(&claim_token, lease_ms, None).await {
            Ok(settled) => _ = term.send_replace(Term::new(sent_at, settled.lease_ms_left)),
            Err(error) if matches!(error.code(), Some("lease-lost" | "already-completed")) => return,
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}
