//! Calls to the dedup service: claims keys and records the outcomes of requests.
//!
//! A grant is a `first` verdict: this proxy owns the key until it finishes the claim or the lease expires. A claim with `wait_ms`
//! waits in the service while another request owns the key.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use dedup_client::idempotency::{Reason, Reply};
use dedup_client::{
    Answer, Batch, BatchItem, ClaimRequest, Client, CompleteRequest, Decision, Error, Grant, Outcome, Problem, Refusal, ReleaseKind,
    Settled, StoredResult, Verdict, new_request_id,
};
use dedup_store::{LogLimit, chain, longer_in_tests};
use tokio::sync::Semaphore;

use crate::batcher::Batcher;

static FAILURE_LOG: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

const RETRY_DELAY: Duration = Duration::from_millis(500);
/// New claims get 503 while this many outcomes of finished requests still wait to be recorded. No outcome is ever dropped.
const UNRECORDED_MAX: usize = 2_000;
/// The limit on concurrent calls of [`ClaimClient::withdraw`]. Beyond it, a claim is not withdrawn and stays open until its lease expires.
const WITHDRAWALS_MAX: usize = 2_000;
/// An outage leaves many claims to withdraw. Repeating them all at once would keep the service from recovering.
const WITHDRAWAL_CALLS_MAX: usize = 16;
/// Timeout of a batched call. After it, each item is sent individually.
const BATCH_TIMEOUT: Duration = Duration::from_millis(900);
/// Deadline of an individual call. Together with [`BATCH_TIMEOUT`], it lets a client get its 503 within five seconds.
const INDIVIDUAL_DEADLINE: Duration = Duration::from_millis(3_800);
/// The largest response body that is stored through a batched call.
const BATCHED_BODY_BYTES_MAX: usize = 2_000;
/// The `Retry-After` value for errors where the service supplied none.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The proxy's client for the dedup service.
pub struct ClaimClient {
    client: Client,
    topic: String,
    owner: String,
    /// See [`ClaimClient::up`].
    up: AtomicBool,
    /// The number of outcomes that are still being recorded after their request has ended.
    unrecorded: AtomicUsize,
    withdrawals: Semaphore,
    withdrawal_calls: Semaphore,
    claim_batcher: Batcher<ClaimRequest, Result<Answer, Undecided>>,
    /// Returns for each completion whether the service accepted it.
    completion_batcher: Batcher<CompleteRequest, bool>,
}

/// The error for a claim that got no verdict.
#[derive(Clone, Debug)]
pub struct Undecided {
    /// The error response for the client.
    pub reply: Reply,
    /// Whether the service may have granted the claim despite the error.
    pub may_be_granted: bool,
}

/// How to finish a claim: complete, release or extend it.
pub enum Finish {
    /// The work is done. Retries receive the stored result.
    Done(Outcome, Option<StoredResult>),
    /// The key is released with this note.
    Release(ReleaseKind, String),
    /// The work may still be running, so the lease is extended once, with this note. When it expires, the topic's `on_failure` applies.
    Unknown(String),
}

impl Finish {
    /// Releases a grant that arrived too late to be used.
    pub fn late_grant(kind: ReleaseKind) -> Self {
        Self::Release(kind, "the verdict came too late".to_owned())
    }
}

impl From<&Error> for Undecided {
    fn from(error: &Error) -> Self {
        Self { reply: Reply::undecided(error), may_be_granted: error.may_be_applied() }
    }
}

impl Undecided {
    /// Whether the failure lies with the service, as opposed to an invalid key.
    pub fn is_outage(&self) -> bool {
        self.reply.reason != Some(Reason::KEY_INVALID)
    }
}

impl ClaimClient {
    pub fn new(client: Client, topic: String, owner: String) -> Self {
        let (claim_batcher, completion_batcher) = (claim_batcher(&client, &topic), completion_batcher(&client));
        let (unrecorded, withdrawals) = (AtomicUsize::new(0), Semaphore::new(WITHDRAWALS_MAX));
        let withdrawal_calls = Semaphore::new(WITHDRAWAL_CALLS_MAX);
        Self {
            client,
            topic,
            owner,
            up: AtomicBool::new(true),
            unrecorded,
            withdrawals,
            withdrawal_calls,
            claim_batcher,
            completion_batcher,
        }
    }

    /// Whether the last claim got a verdict, or the service has recovered since.
    pub fn up(&self) -> bool {
        self.up.load(Ordering::Relaxed)
    }

    /// Adds this proxy as the owner, and a request id that all retries of the claim share.
    pub fn prepare(&self, claim: ClaimRequest) -> ClaimRequest {
        ClaimRequest { request_id: Some(new_request_id()), owner: Some(self.owner.clone()), ..claim }
    }

    /// Claims a key: first in a batch, then individually if the batch gives no usable verdict.
    pub async fn claim(&self, claim: &ClaimRequest) -> Result<Decision<Grant>, Undecided> {
        if self.unrecorded.load(Ordering::Relaxed) >= UNRECORDED_MAX {
            return Err(Undecided { reply: Reply::away(RETRY_AFTER), may_be_granted: false });
        }
        // A batched claim must not wait, or it would delay the others. The individual call below has the same request id, so it
        // recovers a grant whose response was lost.
        let batched = self.claim_batcher.submit(ClaimRequest { wait_ms: None, ..claim.clone() });
        let mut is_in_progress = false;
        let may_be_granted = match tokio::time::timeout(BATCH_TIMEOUT, batched).await.ok().flatten() {
            Some(Ok(response)) => {
                self.record_availability(None);
                is_in_progress = response.verdict == Verdict::InProgress;
                // An individual call is still needed to fetch a stored response that the batch left out, or to wait for the key.
                if !response.result_omitted && (!is_in_progress || claim.wait_ms.is_none()) {
                    return Ok(response.into());
                }
                false
            }
            // During a known outage, fail fast and skip the individual call.
            Some(Err(undecided)) if !self.up() => return Err(undecided),
            None if !self.up() => return Err(Undecided { reply: Reply::away(RETRY_AFTER), may_be_granted: true }),
            Some(Err(undecided)) => undecided.may_be_granted,
            None => true,
        };
        let decision = self.claim_individually(claim, is_in_progress).await;
        decision.inspect(|_| self.record_availability(None)).map_err(|error| {
            let undecided = Undecided::from(&error);
            self.record_availability(undecided.is_outage().then_some(&error));
            Undecided { may_be_granted: may_be_granted || undecided.may_be_granted, ..undecided }
        })
    }

    /// Claims a key individually. Sets `wait_ms` only once a concurrent request is known to exist, because the wait extends the
    /// deadline and a hung service would use all of it.
    async fn claim_individually(&self, claim: &ClaimRequest, is_in_progress: bool) -> Result<Decision<Grant>, Error> {
        if !is_in_progress {
            let decision = self.short_deadline_client().claim(&self.topic, &ClaimRequest { wait_ms: None, ..claim.clone() }).await?;
            if claim.wait_ms.is_none() || !matches!(decision, Decision::Refused(Refusal::InProgress(_))) {
                return Ok(decision);
            }
        }
        self.short_deadline_client().claim(&self.topic, claim).await
    }

    /// Returns a client for calls that delay a response. Its deadline is shorter still during an outage.
    pub fn short_deadline_client(&self) -> Client {
        self.client.clone().with_deadline(if self.up() { longer_in_tests(INDIVIDUAL_DEADLINE) } else { BATCH_TIMEOUT })
    }

    /// Records whether the service returns verdicts, and logs each change.
    pub fn record_availability(&self, error: Option<&Error>) {
        if self.up.swap(error.is_none(), Ordering::Relaxed) != error.is_none() {
            match error {
                Some(error) => tracing::warn!(error = chain(error), "dedup service unavailable"),
                None => tracing::info!("dedup service available again"),
            }
        }
    }

    /// Finishes a claim, retrying until the service accepts or permanently rejects the call. Returns whether it accepted.
    pub async fn finish(&self, token: &str, finish: Finish) -> bool {
        if let Finish::Done(outcome, result) = &finish
            && result
                .as_ref()
                .and_then(|result| result.body.as_ref().or(result.body_base64.as_ref()))
                .is_none_or(|body| body.len() <= BATCHED_BODY_BYTES_MAX)
        {
            let batched = CompleteRequest { claim_token: token.to_owned(), outcome: outcome.clone(), result: result.clone() };
            if let Ok(Some(true)) = tokio::time::timeout(BATCH_TIMEOUT, self.completion_batcher.submit(batched)).await {
                return true;
            }
        }
        loop {
            let attempt = match &finish {
                Finish::Done(outcome, result) => self.complete(token, outcome, result.as_ref()).await,
                Finish::Release(kind, note) => self.client.release_as(token, *kind, Some(note)).await,
                Finish::Unknown(note) => self.client.extend(token, None, Some(note)).await,
            };
            let Err(error) = attempt else { return true };
            if is_permanent(&error) {
                if let Some(suppressed) = FAILURE_LOG.admit() {
                    tracing::warn!(suppressed, error = chain(&error), "failed to record a request's outcome");
                }
                return false;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// If the stored response is rejected, completes the claim without it, because the completion matters more.
    async fn complete(&self, token: &str, outcome: &Outcome, result: Option<&StoredResult>) -> Result<Settled, Error> {
        match self.client.complete(token, outcome.clone(), result.cloned()).await {
            Err(error) if result.is_some() && may_concern_result(&error) => self.client.complete(token, outcome.clone(), None).await,
            completed => completed,
        }
    }

    /// Continues to record an outcome after its request has ended, and counts it towards [`UNRECORDED_MAX`] meanwhile.
    pub async fn record_in_background(&self, recording: impl Future<Output = bool>) {
        self.unrecorded.fetch_add(1, Ordering::Relaxed);
        recording.await;
        self.unrecorded.fetch_sub(1, Ordering::Relaxed);
    }

    /// Withdraws a claim whose response was lost: repeats it to learn whether it was granted, and then releases it.
    pub async fn withdraw(&self, claim: ClaimRequest, kind: ReleaseKind) {
        let Ok(_slot) = self.withdrawals.try_acquire() else {
            return tracing::warn!(key = claim.key, "a claim without a verdict is not withdrawn, because too many others are waiting");
        };
        let claim = ClaimRequest { wait_ms: None, ..claim };
        loop {
            let turn = self.withdrawal_calls.acquire().await;
            let decision = self.client.claim(&self.topic, &claim).await;
            drop(turn);
            match decision {
                Ok(Decision::First(grant)) => {
                    self.finish(&grant.claim_token, Finish::late_grant(kind)).await;
                    return;
                }
                Err(error) if !is_permanent(&error) => tokio::time::sleep(RETRY_DELAY).await,
                _ => return,
            }
        }
    }
}

fn claim_batcher(client: &Client, topic: &str) -> Batcher<ClaimRequest, Result<Answer, Undecided>> {
    let (client, topic) = (client.clone().with_retries(0).with_timeout(BATCH_TIMEOUT), topic.to_owned());
    Batcher::start("shared-claims", move |claims: Vec<ClaimRequest>| {
        let (client, topic, count) = (client.clone(), topic.clone(), claims.len());
        async move {
            match client.claim_batch(&topic, &Batch::new(claims)).await {
                Ok(batch) => batch.results.into_iter().map(verdict).collect(),
                Err(error) => vec![Err(Undecided::from(&error)); count],
            }
        }
    })
}

fn verdict(item: BatchItem<Answer>) -> Result<Answer, Undecided> {
    match item {
        BatchItem::Answer(response) => Ok(*response),
        BatchItem::Problem { problem } => Err(Undecided::from(&Error::Problem(problem))),
    }
}

fn completion_batcher(client: &Client) -> Batcher<CompleteRequest, bool> {
    let client = client.clone().with_retries(0).with_timeout(BATCH_TIMEOUT);
    Batcher::start("shared-completions", move |completions: Vec<CompleteRequest>| {
        let client = client.clone();
        async move {
            match client.complete_batch(completions).await {
                Ok(batch) => batch.results.iter().map(|item| item.as_result().is_ok()).collect(),
                Err(_) => Vec::new(),
            }
        }
    })
}

/// Whether a retry cannot succeed.
fn is_permanent(error: &Error) -> bool {
    is_rejected(error) && !error.is_from_gateway()
}

/// Whether a completion could succeed without its stored response.
fn may_concern_result(error: &Error) -> bool {
    let is_unrelated = |problem: &Problem| problem.status == 404 || matches!(problem.code.as_str(), "lease-lost" | "already-completed");
    is_rejected(error) && !error.problem().is_some_and(is_unrelated)
}

/// Whether the service or a gateway refused the request as it is.
fn is_rejected(error: &Error) -> bool {
    // A 401 is retried, because the token file may be replaced at any moment.
    error.problem().is_some_and(|problem| !problem.may_retry()) && !error.is_unauthenticated()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use tokio::sync::watch;

    use super::*;

    #[tokio::test]
    async fn a_full_backlog_stops_new_claims_and_drops_no_outcome() {
        let client = Client::new("http://127.0.0.1:1").expect("a client").with_retries(0);
        let claims = ClaimClient::new(client, "t".to_owned(), "proxy".to_owned());
        let (service_is_back, recorded) = (watch::Sender::new(false), AtomicUsize::new(0));
        let record = async || {
            service_is_back.subscribe().wait_for(|is_back| *is_back).await.expect("the sender lives");
            recorded.fetch_add(1, Ordering::Relaxed);
            true
        };
        let mut recordings: Vec<_> = (0..=UNRECORDED_MAX).map(|_| Box::pin(claims.record_in_background(record()))).collect();
        assert!(recordings.iter_mut().all(|recording| recording.now_or_never().is_none()));

        let error = claims.claim(&ClaimRequest::new("eu:a")).now_or_never().expect("nothing is sent").expect_err("the backlog is full");
        assert_eq!((error.reply.status, error.may_be_granted), (503, false));

        service_is_back.send_replace(true);
        join_all(recordings).await;
        assert_eq!((recorded.into_inner(), claims.unrecorded.into_inner()), (UNRECORDED_MAX + 1, 0));
    }
}
