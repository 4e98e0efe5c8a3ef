//! Processes a request with an idempotency key: claims the key, forwards the request and records the outcome.

use std::pin::pin;
use std::time::{Duration, Instant};

use dedup_client::idempotency::{self, KeyedRequest};
use dedup_client::{Decision, Grant, Outcome as ClaimOutcome, Refusal, ReleaseKind};

use crate::backend::Request;
use crate::claims::{Finish, Undecided};
use crate::failure::BackendError;
use crate::outcome::Outcome;
use crate::reply::Reply;
use crate::responder::Responder;
use crate::settings::OutagePolicy;
use crate::state::Proxy;

/// How long a response is held back while its outcome is being recorded.
const RECORD_WAIT: Duration = Duration::from_secs(5);

/// A request with an idempotency key that has not been claimed yet.
pub struct PendingRequest {
    /// The request's key and hash, from which its claim is built.
    pub keyed: KeyedRequest,
    /// The request for the backend, including its body.
    pub request: Request,
}

impl Proxy {
    /// Claims the key, and then forwards the request, replays a stored response or returns an error.
    pub async fn process_once(&self, pending: PendingRequest, mut client: Responder) {
        // An older version of the proxy may have stored this request under another key.
        match pending.keyed.earlier_reply(&self.claims.short_deadline_client(), &self.settings.rules.topic).await {
            Ok(None) => {}
            Ok(Some(reply)) => return client.finish(reply.into()),
            Err(error) => {
                return client.finish(self.without_verdict(pending, &Undecided::from(&error), self.may_forward_unclaimed()).await.0);
            }
        }
        let mut claim = self.claims.prepare(pending.keyed.claim().clone());
        let mut may_forward_unclaimed = self.may_forward_unclaimed();
        let requested_at = Instant::now();
        let mut decision = self.claims.claim(&claim).await;
        // The key may be stored with the fingerprint (request hash) that version 0.1.0-beta computes, so try that one too.
        if matches!(decision, Ok(Decision::Refused(Refusal::Mismatch(_))))
            && let Some(legacy) = pending.keyed.legacy_claim()
        {
            // The key is known to be used, so the request must not be forwarded without a claim if the service fails now.
            may_forward_unclaimed = false;
            claim = self.claims.prepare(legacy);
            decision = self.claims.claim(&claim).await;
        }
        match decision {
            Ok(Decision::First(grant)) => self.forward_granted(pending, &grant, requested_at, client).await,
            Ok(Decision::Refused(rejection)) => {
                if self.settings.key_source.is_webhook() {
                    tracing::info!(key = claim.key, verdict = %rejection.answer().verdict, "webhook delivery not forwarded");
                }
                client.finish(pending.keyed.reply(&rejection).into());
            }
            Err(undecided) => {
                let (reply, kind) = self.without_verdict(pending, &undecided, may_forward_unclaimed).await;
                client.finish(reply);
                drop(client);
                if undecided.may_be_granted {
                    self.claims.withdraw(claim, kind).await;
                }
            }
        }
    }

    /// Forwards or rejects a request that got no verdict. Also returns how to release a claim that may have been granted.
    async fn without_verdict(&self, pending: PendingRequest, undecided: &Undecided, may_forward_unclaimed: bool) -> (Reply, ReleaseKind) {
        if may_forward_unclaimed && undecided.is_outage() {
            (self.forward_unclaimed(pending.request).await, ReleaseKind::Failed)
        } else {
            (pending.keyed.reword(undecided.reply.clone()).into(), ReleaseKind::NotStarted)
        }
    }

    /// Whether a request may be forwarded without a claim while the service gives no verdict.
    fn may_forward_unclaimed(&self) -> bool {
        self.settings.outage_policy == OutagePolicy::Pass
    }

    /// Forwards a request whose claim got `first` (a grant), renews the lease meanwhile, and records the outcome. `requested_at` is when
    /// the claim was sent: if half of the lease may have passed since, it is extended before the request is forwarded.
    async fn forward_granted(&self, pending: PendingRequest, grant: &Grant, requested_at: Instant, mut client: Responder) {
        let renewal = match self.settings.service.confirm_and_renew(grant, requested_at, None).await {
            Ok(renewal) => renewal,
            Err(error) => {
                client.finish(Undecided::from(&error).reply.into());
                drop(client);
                return self
                    .claims
                    .record_in_background(self.claims.finish(&grant.claim_token, Finish::late_grant(ReleaseKind::NotStarted)))
                    .await;
            }
        };
        // A topic in observe mode only reports duplicates, and returns `first` even for them.
        client.enforced = grant.answer.enforced != Some(false);
        let timer = self.metrics.start_backend_timer();
        // A forwarded request cannot be recalled, so its response counts even if the lease is lost.
        let response = self.fetch(pending.request, grant.fence(), &mut client).await;
        drop((renewal, timer));
        let (reply, finish) = match response {
            Ok(reply) => self.classify(&pending.keyed, reply),
            Err(error) => {
                let note = error.reason().title.to_owned();
                let finish = if matches!(error, BackendError::Unreachable(_)) {
                    Finish::Release(ReleaseKind::NotStarted, note)
                } else {
                    Finish::Unknown(note)
                };
                (idempotency::Reply::from(error).into(), finish)
            }
        };
        let done = matches!(finish, Finish::Done(..));
        let final_reply = |recorded: bool| if recorded || !done { reply } else { reply.unenforced().with_outcome(Outcome::Unrecorded) };
        let mut recording = pin!(self.claims.finish(&grant.claim_token, finish));
        match tokio::time::timeout(RECORD_WAIT, &mut recording).await {
            Ok(recorded) => client.finish(final_reply(recorded)),
            Err(_) => {
                // Respond now and free the in-flight slot. Recording continues in the background.
                client.finish(final_reply(false));
                drop(client);
                self.claims.record_in_background(recording).await;
            }
        }
    }

    /// Decides from the backend's response how to finish the claim.
    fn classify(&self, request: &KeyedRequest, reply: Reply) -> (Reply, Finish) {
        let (status, rules) = (reply.status, &self.settings.rules);
        let note = || format!("the backend answered {status}");
        if reply.had_no_effect(&self.settings.no_effect) {
            (reply.with_outcome(Outcome::Released), Finish::Release(ReleaseKind::NoEffect, note()))
        } else if request.is_unknown_after(status, rules) {
            (reply.with_outcome(Outcome::Unknown), Finish::Unknown(note()))
        } else if request.is_released_by(status, rules) {
            (reply.with_outcome(Outcome::Released), Finish::Release(ReleaseKind::Failed, note()))
        } else {
            let outcome = if status < 400 { ClaimOutcome::Succeeded } else { ClaimOutcome::Failed };
            let stored = reply.stored(rules).map(|stored| request.bind(stored));
            (reply, Finish::Done(outcome, stored))
        }
    }

    async fn forward_unclaimed(&self, request: Request) -> Reply {
        match self.fetch_unclaimed(request).await {
            Ok(reply) => reply.unenforced().with_outcome(Outcome::Passed),
            Err(error) => idempotency::Reply::from(error).into(),
        }
    }
}
