//! Claims an HTTP request before its handler runs, and records its response afterwards.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;

use super::{KeyedRequest, NoEffect, Reason, Reply, Rules};
use crate::{ClaimRequest, Client, Decision, Lease, Outcome, Refusal, ReleaseKind, Result, StoredResult};

/// How long a response is delayed at most while it is being recorded.
const RECORD_WAIT: Duration = Duration::from_secs(5);

/// Claims the requests of an idempotent HTTP API and records their responses.
#[derive(Clone, Debug)]
pub struct Api {
    client: Client,
    rules: Arc<Rules>,
    no_effect: Arc<NoEffect>,
}

/// The result of claiming a request.
#[derive(Debug)]
#[must_use]
pub enum Begun {
    /// The key was granted. Pass this lease to [`Api::run`], and then to [`Api::record`].
    First(Lease),
    /// Send this stored response or error response without running the handler.
    Answer(Reply),
}

impl Api {
    /// Creates an API that uses this client and these rules.
    #[must_use]
    pub fn new(client: Client, rules: Rules) -> Self {
        Self { client, rules: Arc::new(rules), no_effect: Arc::default() }
    }

    /// Sets the statuses that mean that a request had no effect, so that its retry runs.
    #[must_use]
    pub fn with_no_effect(self, no_effect: NoEffect) -> Self {
        Self { no_effect: Arc::new(no_effect), ..self }
    }

    /// Returns the rules.
    #[must_use]
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Claims a request. After [`Begun::First`], run the handler and call [`Api::record`].
    pub async fn claim(&self, request: &KeyedRequest) -> Begun {
        // An earlier release of this library may have stored the request under a key of another format.
        match self.client.note_outage(request.earlier_reply(&self.client.for_web_request(), &self.rules.topic).await) {
            Ok(None) => {}
            Ok(Some(reply)) => return Begun::Answer(reply),
            Err(error) => return Begun::Answer(request.reword(Reply::undecided(&error))),
        }
        let trace = request.traceparent.as_deref();
        let mut decision = self.lease(request.claim(), trace).await;
        // Release 0.1.0-beta computed the fingerprint (the request's hash) differently, so retry a mismatch with that fingerprint.
        if matches!(decision, Ok(Decision::Refused(Refusal::Mismatch(_))))
            && let Some(legacy) = request.legacy_claim()
        {
            decision = self.lease(&legacy, trace).await;
        }
        match decision {
            Ok(Decision::First(lease)) => Begun::First(lease),
            Ok(Decision::Refused(rejection)) => Begun::Answer(request.reply(&rejection)),
            Err(error) => Begun::Answer(request.reword(Reply::undecided(&error))),
        }
    }

    /// Renews the lease while `handler` runs. A panic is recorded with [`Api::record_error`], and then continues.
    pub async fn run<T>(&self, mut lease: Lease, request: &KeyedRequest, handler: impl Future<Output = T>) -> (Lease, T) {
        let panic = match lease.keep_until_done(AssertUnwindSafe(handler).catch_unwind()).await {
            Ok(output) => return (lease, output),
            Err(panic) => panic,
        };
        self.record_error(lease, request).await;
        resume_unwind(panic)
    }

    /// Stores the response, releases the key or lets the lease expire, depending on the status. If this returns `false`, the
    /// response is not recorded yet; send it with `Idempotency-Enforced: false`.
    pub async fn record(&self, lease: Lease, request: &KeyedRequest, response: StoredResult) -> bool {
        let status = response.status.unwrap_or(200);
        let kind = if self.no_effect.applies(status, response.headers.get(NoEffect::HEADER).map(String::as_bytes)) {
            ReleaseKind::NoEffect
        } else if request.is_unknown_after(status, &self.rules) {
            return true;
        } else if request.is_released_by(status, &self.rules) {
            ReleaseKind::Failed
        } else {
            let outcome = if status < 400 { Outcome::Succeeded } else { Outcome::Failed };
            return matches!(tokio::time::timeout(RECORD_WAIT, lease.complete(outcome, Some(request.bind(response)))).await, Ok(Ok(_)));
        };
        lease.release_if_held(kind, format!("the application returned {status}")).await;
        true
    }

    /// Records a 500 for a handler that failed without a response, because it may have had an effect first.
    pub async fn record_error(&self, lease: Lease, request: &KeyedRequest) {
        let reply =
            Reply::problem(Reason::INTERNAL, "the application failed after it received the request; the request will not run again");
        let headers = reply.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
        self.record(lease, request, self.rules.stored(reply.status, headers, &reply.body)).await;
    }

    async fn lease(&self, claim: &ClaimRequest, traceparent: Option<&str>) -> Result<Decision<Lease>> {
        let client = traceparent.map_or_else(|| self.client.clone(), |trace| self.client.in_trace(trace));
        client.lease_for_web_request(&self.rules.topic, claim).await
    }
}
