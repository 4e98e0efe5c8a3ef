//! Converts the store's result for a check or claim into its response. A rejection is the store's error for a request without a verdict.
//!
//! A claim is granted if it gets `first`. A topic in observe mode returns `first` for every valid request, and reports the real verdict in
//! `would_be`. `decided_in` is the fallback home that decided in place of the key's own home, as during an outage.

use actix_web::HttpResponse;
use actix_web::http::header::{HeaderName, HeaderValue};
use dedup_core::{ClaimToken, Fence, Mode, TopicPolicy, Verdict};
use dedup_store::{Decision, Rejection, Request};

use super::Call;
use crate::http::problem::Problem;
use crate::service::Service;
use crate::wire::{BatchItem, DecisionResponse, Detail, PROVISIONAL, ResponseContext, UNDECIDED, time_text};

/// Builds the full response. `decision` is `None` if a request in observe mode could not be decided.
pub(super) fn full_body<'a>(
    service: &'a Service,
    policy: &TopicPolicy,
    decision: Option<&'a Decision>,
    request: &'a Request<'_>,
) -> DecisionResponse<'a> {
    let home = request.key.home();
    let context = ResponseContext {
        claim: request.claim,
        key: request.key.as_str(),
        request_id: request.request.text(),
        home: &service.store.table().get(home).name,
        served_by: &service.instance,
        requested_lease_ms: request.lease_ms.unwrap_or(policy.lease_ms),
        decided_in: decision.and_then(|decision| decision.decided_in).map(|home| service.store.table().get(home).name.as_str()),
    };
    let mut body = match decision {
        Some(decision) => DecisionResponse::new(decision, context),
        None => DecisionResponse::undecided(context),
    };
    if policy.policies.mode == Mode::Observe {
        body = body.observed(request.claim.then(|| request.lease_ms.unwrap_or(policy.lease_ms)));
    }
    body.claim_token = claim_token(service, policy, decision, request);
    // `key_id` and `generation` are for consumers that record their keys in an inbox table in their own database. Both change when all keys
    // of the topic or group are forgotten.
    if request.claim && policy.policies.mode == Mode::Enforce {
        let granted = decision.filter(|decision| decision.has_lease());
        body.key_id = granted.map(|decision| decision.digest.0.simple().to_string());
        body.generation = decision.filter(|_| granted.is_some() || body.inbox_receipt.is_some()).map(|decision| decision.generation);
    }
    body
}

/// Builds a batch item for `detail: verdict` or `detail: token`.
pub(super) fn short_item(
    service: &Service,
    policy: &TopicPolicy,
    decision: Option<&Decision>,
    request: &Request<'_>,
    detail: Detail,
) -> BatchItem<'static> {
    let actual = decision.map_or(UNDECIDED, |decision| decision.verdict.as_str());
    let (verdict, would_be) = match policy.policies.mode {
        Mode::Enforce => (actual, None),
        Mode::Observe => (Verdict::First.as_str(), Some(actual)),
    };
    let token = if detail == Detail::Token { claim_token(service, policy, decision, request) } else { None };
    let fence = decision.filter(|_| token.is_some()).map(|decision| decision.record.fence.to_string());
    let certainty = decision.filter(|decision| decision.decided_in.is_some()).map(|_| PROVISIONAL);
    BatchItem::Verdict { verdict, would_be, certainty, claim_token: token, fence }
}

/// Returns the token of a granted claim. In observe mode, every other claim gets a placeholder token.
fn claim_token(service: &Service, policy: &TopicPolicy, decision: Option<&Decision>, request: &Request<'_>) -> Option<String> {
    let granted = decision.filter(|decision| decision.has_lease());
    if !request.claim || granted.is_none() && policy.policies.mode == Mode::Enforce {
        return None;
    }
    let (digest, fence) = match granted {
        Some(decision) => (decision.digest, decision.record.fence),
        // Fence 0 is never granted, so this token cannot finish any claim.
        None => (policy.scope(service.store.secret(), &request.group).digest(&request.key), Fence(0)),
    };
    let token = ClaimToken {
        home: request.key.home(),
        topic: policy.topic.clone(),
        group: Some(request.group.clone().into_owned()),
        digest,
        fence,
        decided_in: granted.and_then(|decision| decision.decided_in),
    };
    Some(token.to_text(service.store.secret(), service.store.table()))
}

/// Marks a stored result as a replay and gives its expiry, for callers that forward it to their own clients.
pub(super) fn add_replay_headers(response: &mut HttpResponse, policy: &TopicPolicy, decision: &Decision) {
    let result = decision.record.result.as_ref().filter(|result| !result.omitted);
    if let Some(result) = result
        && decision.verdict == Verdict::Duplicate
        && policy.policies.mode == Mode::Enforce
    {
        let headers = response.headers_mut();
        headers.insert(HeaderName::from_static("idempotent-replayed"), HeaderValue::from_static("true"));
        let until = time_text(result.keep_until_ms.unwrap_or(decision.record.expires_ms)).and_then(|text| HeaderValue::try_from(text).ok());
        if let Some(until) = until {
            headers.insert(HeaderName::from_static("idempotency-expires"), until);
        }
    }
}

/// Counts a rejection and returns its problem, which includes the request id for a retry.
///
/// Returns `Ok` for a valid request in observe mode, where a failure must not stop the caller.
pub(super) fn handle_rejection(call: &Call<'_>, policy: &TopicPolicy, request: &Request<'_>, rejection: Rejection) -> Result<(), Problem> {
    let (service, home) = (call.service, request.key.home());
    let problem = service.add_home_name(service.rejection_problem(&call.caller, &policy.topic, rejection), home);
    service.count_undecided(&policy.topic, home, Some(&request.group), call.op, problem.code);
    if policy.policies.mode == Mode::Observe && !rejection.kind.is_invalid_request() {
        return Ok(());
    }
    Err(problem.with("request_id", request.request.text().as_str()))
}
