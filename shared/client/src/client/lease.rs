//! A granted claim whose lease is renewed while its work runs.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use tokio::sync::watch;

use super::Client;
use super::backlog::OwnWork;
use super::renewal::{self, Renewal, Term};
use crate::{Advice, ClaimRequest, Decision, Error, Grant, Outcome, ReleaseKind, Result, Settled, StoredResult};

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// How long a caller waits for a release.
pub(super) const RELEASE_MAX: Duration = Duration::from_secs(5);
/// How long `complete` retries before it returns, by default. The message is not acknowledged meanwhile, so if a deploy stops the process
/// during a long wait, the message is redelivered and the work runs again.
const COMPLETION_WAIT_MAX: Duration = Duration::from_secs(10);
/// A larger result is not sent: the service would not store it, and sending it can reset the connection.
const RESULT_BYTES_MAX: usize = 2 << 20;

/// A granted claim. Finish it with [`Lease::complete`] or [`Lease::release`].
///
/// Dropping it means that the outcome is unknown: the lease expires, and the topic's `on_failure` decides.
#[derive(Debug)]
pub struct Lease {
    client: Client,
    grant: Grant,
    lease_ms: Option<u64>,
    /// Whether a failed release may be retried in the background. False if the caller set the request id: a claim with the same id may
    /// get this grant again, and the delayed release would revoke it.
    may_release_late: bool,
    /// When the lease was last granted or extended, and for how long. Each renewal updates it.
    term: watch::Sender<Term>,
    /// Keeps extending the lease after the work ends, because another task may block the runtime before the completion is sent.
    renewal: Option<Renewal>,
    /// Keeps this client from taking over its own unfinished work on the key; see `backlog.rs`.
    own_work: Option<Box<OwnWork>>,
}

impl Client {
    /// Like [`Client::claim`], but returns a [`Lease`] that can renew itself. [`Client::process_once`] also runs and completes the work.
    ///
    /// If half the lease may have passed when the grant arrives, the lease is extended first. If that fails, or this future is dropped,
    /// the claim is released as not started.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn lease(&self, topic: &str, claim: &ClaimRequest) -> Result<Decision<Lease>> {
        Ok(self.wrap_grant_in_lease(self.claim_confirmed(topic, claim).await?, claim))
    }

    /// Releases a claim. With `may_be_late`, a `NoEffect` or `NotStarted` release that meets an outage is retried in the background,
    /// because a topic with `on_failure: hold` would keep the key in doubt once its lease has expired.
    pub(super) async fn release_eventually(
        &self,
        grant: &Grant,
        kind: ReleaseKind,
        note: Option<String>,
        may_be_late: bool,
    ) -> Result<Settled> {
        let (client, token) = (self.in_current_trace().with_deadline(RELEASE_MAX), grant.claim_token.clone());
        shield(async move {
            let released = send_release(&client, &token, kind, note.as_deref()).await;
            if may_be_late && kind != ReleaseKind::Failed && released.as_ref().is_err_and(|error| is_temporary(&client, error)) {
                let (backlog_entry, client) = (client.backlog.add(), client.with_renewal_connections());
                renewal::RUNTIME.spawn(async move {
                    while send_release(&client, &token, kind, note.as_deref()).await.is_err_and(|error| is_temporary(&client, &error)) {
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                    drop(backlog_entry);
                });
            }
            released
        })
        .await
    }

    pub(super) fn wrap_grant_in_lease(&self, decision: Decision<(Grant, Term)>, claim: &ClaimRequest) -> Decision<Lease> {
        match decision {
            Decision::First((grant, term)) => Decision::First(self.new_lease(grant, term, claim)),
            Decision::Refused(rejection) => Decision::Refused(rejection),
        }
    }

    pub(super) fn new_lease(&self, grant: Grant, term: Term, claim: &ClaimRequest) -> Lease {
        let (term, may_release_late) = (watch::Sender::new(term), claim.request_id.is_none());
        Lease { client: self.clone(), grant, lease_ms: claim.lease_ms, may_release_late, term, renewal: None, own_work: None }
    }
}

impl Lease {
    /// Returns the granted claim.
    #[must_use]
    pub fn grant(&self) -> &Grant {
        &self.grant
    }

    /// Extends the lease while `work` runs, and afterwards until the lease is completed, released or dropped.
    /// If the service reports it as lost, drops `work` and returns `None`.
    /// If `work` panics, releases the key and continues the panic.
    pub async fn keep<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut renewal = self.renew();
        let result = tokio::select! {
            // Finished work must be recorded even if the lease is lost at the same moment.
            biased;
            result = AssertUnwindSafe(work).catch_unwind() => result,
            () = renewal.lost() => return None,
        };
        self.renewal = Some(renewal);
        match result {
            Ok(value) => Some(value),
            Err(panic) => self.release_and_resume(panic).await,
        }
    }

    /// Like [`Lease::keep`], but never drops `work`.
    pub async fn keep_until_done<T>(&mut self, work: impl Future<Output = T>) -> T {
        let renewal = self.renew();
        let result = AssertUnwindSafe(work).catch_unwind().await;
        self.renewal = Some(renewal);
        match result {
            Ok(value) => value,
            Err(panic) => self.release_and_resume(panic).await,
        }
    }

    /// Records that the work is done, without the result if the service rejects it.
    /// Once polled, the call continues even if this future is dropped. After an outage or a 401 that outlasts 10 seconds, or a
    /// deadline that the program has set, it returns the error and keeps trying in the background until the process exits.
    ///
    /// # Errors
    /// Code `lease-lost` if another worker took over; see [`Error`]. Do not acknowledge.
    pub async fn complete(self, outcome: Outcome, result: Option<StoredResult>) -> Result<Settled> {
        let result = result.filter(|result| result.body.iter().chain(&result.body_base64).all(|body| body.len() <= RESULT_BYTES_MAX));
        let background_client = self.client.in_current_trace();
        let client = background_client.with_default_deadline(COMPLETION_WAIT_MAX);
        let mut completion = Completion { client, claim_token: self.grant.claim_token, outcome, result };
        let (renewal, backlog_entries) = (self.renewal, (self.client.backlog.add(), self.own_work));
        shield(async move {
            let (client, began) = (completion.client.clone(), Instant::now());
            // The call itself retries an outage until the deadline.
            let completed = completion.send_while(|error| client.awaits_new_token(error) && began.elapsed() < client.deadline()).await;
            if completed.as_ref().is_err_and(|error| is_temporary(&client, error)) {
                // The caller's runtime may stop or stay idle once the message is acknowledged.
                renewal::RUNTIME.spawn(async move {
                    completion.client = background_client.with_renewal_connections();
                    _ = completion.send_while(|error| is_temporary(&client, error)).await;
                    drop(backlog_entries);
                });
            }
            drop(renewal);
            completed
        })
        .await
    }

    /// Releases the key after a failure, so that the topic's `on_failure` decides. The next attempt receives the note.
    /// Once polled, the call continues even if this future is dropped.
    ///
    /// # Errors
    /// See [`Error`]. The lease then expires.
    pub async fn release(self, note: Option<&str>) -> Result<Settled> {
        self.release_as(ReleaseKind::Failed, note).await
    }

    /// Like [`Lease::release`], but `kind` reports whether the work started or had an effect.
    ///
    /// # Errors
    /// As [`Lease::release`].
    pub async fn release_as(self, kind: ReleaseKind, note: Option<&str>) -> Result<Settled> {
        self.client.release_eventually(&self.grant, kind, note.map(str::to_owned), self.may_release_late).await
    }

    /// Keeps this client from claiming the key again until the lease is dropped, or its completion is recorded.
    pub(super) fn mark_as_own_work(&mut self, topic: &str, claim: &ClaimRequest) {
        self.own_work = Some(Box::new(self.client.backlog.add_work(topic, claim, self.term.subscribe())));
    }

    /// Releases the key after the handler failed. Returns `false` instead if the lease has expired and the handler may have had an effect.
    pub(crate) async fn release_if_held(&self, kind: ReleaseKind, note: String) -> bool {
        let is_held = kind == ReleaseKind::NoEffect || !self.term.borrow().has_ended();
        if is_held {
            _ = self.client.release_eventually(&self.grant, kind, Some(note), self.may_release_late).await;
        }
        is_held
    }

    async fn release_and_resume(&self, panic: Box<dyn Any + Send>) -> ! {
        self.release_if_held(ReleaseKind::Failed, "the handler panicked".to_owned()).await;
        resume_unwind(panic)
    }

    fn renew(&mut self) -> Renewal {
        self.renewal = None;
        Renewal::start(&self.client, &self.grant, self.lease_ms, self.term.clone())
    }
}

/// A completion that has not been recorded yet.
struct Completion {
    client: Client,
    claim_token: String,
    outcome: Outcome,
    result: Option<StoredResult>,
}

impl Completion {
    async fn send_while(&self, should_retry: impl Fn(&Error) -> bool) -> Result<Settled> {
        loop {
            match self.send().await {
                Err(error) if should_retry(&error) => tokio::time::sleep(RETRY_PAUSE).await,
                completed => return completed,
            }
        }
    }

    /// A retry sends the result again, because a gateway may have rejected every request for a while.
    async fn send(&self) -> Result<Settled> {
        let complete = |result| self.client.complete(&self.claim_token, self.outcome.clone(), result);
        match complete(self.result.clone()).await {
            Err(error) if self.result.is_some() && is_rejected(&error) => complete(None).await,
            completed => completed,
        }
    }
}

async fn send_release(client: &Client, token: &str, kind: ReleaseKind, note: Option<&str>) -> Result<Settled> {
    match client.release_as(token, kind, note).await {
        // The service may be configured with a lower limit for notes.
        Err(error) if note.is_some() && is_rejected(&error) => client.release_as(token, kind, None).await,
        released => released,
    }
}

/// Whether a call that failed with this error is worth retrying in the background: after an outage, a gateway's own error, or a 401 that
/// a new token may fix.
pub(super) fn is_temporary(client: &Client, error: &Error) -> bool {
    client.awaits_new_token(error)
        || (error.is_from_gateway() && !error.is_unauthenticated())
        || (matches!(error.advice(), Advice::Hold(_)) && error.code() != Some("lease-lost"))
}

/// Whether the request's content, such as its result or note, may be what the service rejected.
fn is_rejected(error: &Error) -> bool {
    error.advice() == Advice::Stop && !error.problem().is_some_and(|problem| matches!(problem.status, 401 | 404))
}

/// Runs `work` in its own task, so that cancelling the caller does not cancel it.
pub(crate) async fn shield<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    #[expect(clippy::disallowed_methods, reason = "a panic continues in the caller")]
    match tokio::spawn(work).await {
        Ok(value) => value,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        // The runtime is shutting down, and is about to drop the caller too.
        Err(_) => std::future::pending().await,
    }
}
