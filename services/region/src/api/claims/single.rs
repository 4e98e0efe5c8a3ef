//! Handles a single check or claim. With `wait_ms`, a claim waits while another consumer has an open claim of the same key.

use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{Mode, Op, TopicPolicy};
use dedup_store::{Decision, Rejection, Request};

use super::response::{add_replay_headers, full_body, handle_rejection};
use super::{Call, IDEMPOTENCY_KEY};
use crate::api::ok;
use crate::dispatch::disconnect;
use crate::http::problem::{Code, Problem};
use crate::http::{body, connections};
use crate::service::Service;
use crate::telemetry::traces;
use crate::wire::parse::{Parser, header_key};
use crate::wire::{CheckItem, ClaimItem, DecisionResponse};

/// Check a key
///
/// Returns `first` for a new key and marks the key as done in the same step. Processing is at most once: if the consumer crashes after
/// `first` and before it does the work, the message is lost.
#[utoipa::path(post, path = "/v1/topics/{topic}/checks", tag = "claims",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = CheckItem,
    responses(
        (status = 200, body = DecisionResponse),
        (status = "4XX", description = "The request is invalid or not permitted."),
        (status = 503, description = "The request could not be decided. Retry as `retry` and `retry_after_ms` indicate.")
    ))]
pub async fn check(request: HttpRequest, path: Path<String>, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let call = Call::read(&service, &request, payload, Op::Check).await?;
    let item: CheckItem<'_> = body::parse(&call.body, service.limits().json_depth)?;
    let key = idempotency_key(&request)?;
    let policy = call.admit(&path, 1).await?;
    let parser = Parser { header_key: key.as_deref(), ..call.parser(&policy) };
    let parsed = parser.check(&item)?;
    respond(&call, &policy, &parsed, 0, None).await
}

/// Claim a key
///
/// Returns `first` with a claim token and a lease if the key is available. Do the work, then complete or release the claim. Processing is
/// at least once, with one owner at a time: if the consumer crashes, the key can be claimed again after the lease expires.
#[utoipa::path(post, path = "/v1/topics/{topic}/claims", tag = "claims",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = ClaimItem,
    responses(
        (status = 200, body = DecisionResponse),
        (status = "4XX", description = "The request is invalid or not permitted."),
        (status = 503, description = "The request could not be decided. Retry as `retry` and `retry_after_ms` indicate.")
    ))]
pub async fn claim(request: HttpRequest, path: Path<String>, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let call = Call::read(&service, &request, payload, Op::Claim).await?;
    let item: ClaimItem<'_> = body::parse(&call.body, service.limits().json_depth)?;
    let key = idempotency_key(&request)?;
    let policy = call.admit(&path, 1).await?;
    let parser = Parser { header_key: key.as_deref(), ..call.parser(&policy) };
    let parsed = parser.claim(&item)?;
    respond(&call, &policy, &parsed, item.wait_ms.unwrap_or(0), parser.verify_after_ms(&item)?).await
}

/// Returns the key from the `Idempotency-Key` header, if present.
fn idempotency_key(request: &HttpRequest) -> Result<Option<String>, Problem> {
    if request.headers().get_all(IDEMPOTENCY_KEY).count() > 1 {
        return Err(Problem::new(Code::InvalidField, "the Idempotency-Key header must be sent only once"));
    }
    let key = request.headers().get(IDEMPOTENCY_KEY).map(|v| std::str::from_utf8(v.as_bytes()));
    let key = key
        .transpose()
        .map_err(|_| Problem::new(Code::InvalidField, "the Idempotency-Key header must be valid UTF-8").with("pointer", "/key"))?;
    key.map(header_key).transpose()
}

/// Decides the request, records its metrics and builds the response.
///
/// `verify_after_ms` is set if the caller offers to verify a key in doubt, that is, to find out whether its work happened.
async fn respond(
    call: &Call<'_>,
    policy: &Arc<TopicPolicy>,
    request: &Request<'_>,
    wait_ms: u64,
    verify_after_ms: Option<i64>,
) -> Result<HttpResponse, Problem> {
    let service = call.service;
    traces::annotate(policy.topic.as_str(), call.op.as_str(), 1);
    // The caller's deadline also limits the wait. The service's default deadline does not.
    let caller_deadline = service.requested_timeout_of(call.http)?.map(|timeout| call.started + timeout);
    // A topic in observe mode returns `first` to every caller, so there is nothing to wait for.
    // Nor may a request wait while the connection limit is exceeded: health checks need the few connections beyond it.
    let result = if wait_ms == 0 || policy.policies.mode == Mode::Observe || service.connections.is_over_limit() {
        decide(call, policy, request).await
    } else {
        // The boxes keep these rare futures from enlarging that of every request.
        Box::pin(decide_and_wait(call, policy, request, wait_ms, caller_deadline)).await
    };
    let result = match (result, verify_after_ms) {
        (Ok(decision), Some(after_ms)) if policy.policies.mode == Mode::Enforce => {
            // A wait may have used up the call's own deadline.
            let deadline = (Instant::now() + service.deadline).max(call.deadline);
            let deadline = caller_deadline.map_or(deadline, |limit| limit.min(deadline));
            Box::pin(service.store.claims().verify(policy, request, decision, (after_ms, call.caller.name()), deadline)).await
        }
        (result, _) => result,
    };
    match result {
        Ok(decision) => {
            service.decision_metrics.count_decisions(&policy.topic, call.op, std::iter::once((request, &decision)));
            service.decision_metrics.record_duration(call.op, decision.tier, call.started.elapsed());
            let mut response = ok(&full_body(service, policy, Some(&decision), request));
            add_replay_headers(&mut response, policy, &decision);
            Ok(response)
        }
        Err(rejection) => {
            handle_rejection(call, policy, request, rejection)?;
            Ok(ok(&full_body(service, policy, None, request)))
        }
    }
}

async fn decide(call: &Call<'_>, policy: &TopicPolicy, request: &Request<'_>) -> Result<Decision, Rejection> {
    call.service.store.claims().decide(policy, &[request], call.deadline).await.pop().expect("one result per request")
}

/// Decides a claim, then polls for up to `wait_ms` while the verdict is `in_progress`.
async fn decide_and_wait(
    call: &Call<'_>,
    policy: &Arc<TopicPolicy>,
    request: &Request<'_>,
    wait_ms: u64,
    caller_deadline: Option<Instant>,
) -> Result<Decision, Rejection> {
    let service = call.service;
    let capped = |limit: Instant| caller_deadline.map_or(limit, |deadline| deadline.min(limit));
    let until = capped(Instant::now() + Duration::from_millis(wait_ms));
    // The first attempt is not part of the wait. As without `wait_ms`, a `first` verdict stands even if the caller disconnects.
    let initial = decide(call, policy, request).await?;
    let is_disconnected = || connections::has_closed(call.http);
    let poll = async || {
        // The caller's deadline can only shorten a poll. A longer poll would keep the requests that share its database call, and the
        // connection, busy for longer than the service allows.
        let deadline = capped(Instant::now() + service.deadline);
        disconnect::poll(&service.store, policy, request, deadline, is_disconnected).await
    };
    service.waiting.wait(initial, (request, policy), until, is_disconnected, poll).await
}
