//! Completions, releases and extensions, which the code calls "finishing" a claim. The claim token alone identifies the claim.
//!
//! `request` parses each item into an operation for the store, and `response` converts its outcome.

mod request;
mod response;

use std::time::Instant;

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{ClaimToken, Fence, Tier};
use dedup_runtime::config::Role;
use dedup_store::FinishOp;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

pub(super) use self::request::parse_result;
pub(super) use self::response::state_name;

use self::request::{FinishRequest, add_retry_hint, parse_item};
use self::response::{response_body, unenforced_body};
use super::ok;
use crate::auth::quota;
use crate::http::body;
use crate::http::counted::CountedArray;
use crate::http::problem::Problem;
use crate::service::Service;
use crate::wire::{
    CompleteBatch, CompleteRequest, ExtendBatch, ExtendRequest, FinishBatchItem, FinishBatchResponse, FinishResponse, ReleaseBatch,
    ReleaseRequest,
};

/// Complete a claim
///
/// Records the outcome and an optional result. Retrying an identical request succeeds with `replayed: true`.
#[utoipa::path(post, path = "/v1/claims/complete", tag = "claims",
    request_body = CompleteRequest,
    responses(
        (status = 200, body = FinishResponse),
        (status = 409,
            description = "`lease-lost` (the claim is no longer held) or `already-completed` (with a different outcome or result)."),
        (status = 503, description = "The request could not be decided. Retry as `retry` and `retry_after_ms` indicate.")
    ))]
pub async fn complete(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    single::<CompleteRequest>(&request, payload, &service).await
}

/// Release a claim
///
/// Call this after a failure to allow another attempt. Once it returns, the next claim in any region gets `first`, unless
/// the topic has `on_failure: hold` and `kind` is `failed`.
#[utoipa::path(post, path = "/v1/claims/release", tag = "claims",
    request_body = ReleaseRequest,
    responses(
        (status = 200, body = FinishResponse),
        (status = 409, description = "`lease-lost`: the claim is no longer held."),
        (status = 503, description = "The request could not be decided. Retry as `retry` and `retry_after_ms` indicate.")
    ))]
pub async fn release(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    single::<ReleaseRequest>(&request, payload, &service).await
}

/// Extend a lease
///
/// The new lease is measured from now.
#[utoipa::path(post, path = "/v1/claims/extend", tag = "claims",
    request_body = ExtendRequest,
    responses(
        (status = 200, body = FinishResponse),
        (status = 409, description = "`lease-lost`: the claim is no longer held."),
        (status = 503, description = "The request could not be decided. Retry as `retry` and `retry_after_ms` indicate.")
    ))]
pub async fn extend(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    single::<ExtendRequest>(&request, payload, &service).await
}

/// Complete a batch of claims
#[utoipa::path(post, path = "/v1/claims/complete/batch", tag = "claims",
    request_body = CompleteBatch,
    responses((status = 200, body = FinishBatchResponse)))]
pub async fn complete_batch(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    batch::<CompleteRequest, CompleteBatch>(&request, payload, &service, |b| b.items).await
}

/// Release a batch of claims
#[utoipa::path(post, path = "/v1/claims/release/batch", tag = "claims",
    request_body = ReleaseBatch,
    responses((status = 200, body = FinishBatchResponse)))]
pub async fn release_batch(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    batch::<ReleaseRequest, ReleaseBatch>(&request, payload, &service, |b| b.items).await
}

/// Extend a batch of leases
#[utoipa::path(post, path = "/v1/claims/extend/batch", tag = "claims",
    request_body = ExtendBatch,
    responses((status = 200, body = FinishBatchResponse)))]
pub async fn extend_batch(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    batch::<ExtendRequest, ExtendBatch>(&request, payload, &service, |b| b.items).await
}

async fn single<R: FinishRequest>(request: &HttpRequest, payload: Payload, service: &Service) -> Result<HttpResponse, Problem> {
    let started = Instant::now();
    let caller = service.caller(request).await?;
    caller.needs(Role::Use)?;
    let deadline = service.deadline_of(request)?;
    let body = body::read(request, payload, service.limits().body_bytes).await.map_err(add_retry_hint::<R>)?;
    let item: R = body::parse(&body, service.limits().json_depth).map_err(add_retry_hint::<R>)?;
    let (token, op) = parse_item(service, &caller, &item)?;
    caller.charge_keys(quota::QuotaKind::Finish, 1)?;
    if is_placeholder(&token) {
        return Ok(ok(&unenforced_body(&op)));
    }
    let outcome = service.store.claims().finish(vec![(token.clone(), op.clone())], deadline).await.pop().expect("one result per operation");
    service.decision_metrics.record_duration(R::OP, Tier::Warm, started.elapsed());
    response_body(service, &token, &op, R::OP, outcome).map(|body| ok(&body))
}

async fn batch<R: FinishRequest, B: DeserializeOwned>(
    request: &HttpRequest,
    payload: Payload,
    service: &Service,
    items: impl FnOnce(B) -> CountedArray<Box<RawValue>>,
) -> Result<HttpResponse, Problem> {
    let started = Instant::now();
    let caller = service.caller(request).await?;
    caller.needs(Role::Use)?;
    let deadline = service.deadline_of(request)?;
    let body = body::read(request, payload, service.limits().body_bytes).await.map_err(add_retry_hint::<R>)?;
    let CountedArray { elements: items, count } = items(body::parse::<B>(&body, service.limits().json_depth).map_err(add_retry_hint::<R>)?);
    service.check_batch(count)?;
    caller.charge_keys(quota::QuotaKind::Finish, items.len())?;
    let parse_raw = |raw: &RawValue| {
        parse_item::<R>(service, &caller, &body::parse(raw.get().as_bytes(), service.limits().json_depth).map_err(add_retry_hint::<R>)?)
    };
    let parsed: Vec<Result<(ClaimToken, FinishOp), Problem>> = items.iter().map(|raw| parse_raw(raw)).collect();
    let operations = parsed.iter().flatten().filter(|(token, _)| !is_placeholder(token)).cloned().collect();
    let mut outcomes = service.store.claims().finish(operations, deadline).await.into_iter();
    service.decision_metrics.record_duration(R::OP, Tier::Warm, started.elapsed());
    let results = parsed
        .iter()
        .map(|item| {
            let response = match item {
                Ok((token, op)) if is_placeholder(token) => Ok(unenforced_body(op)),
                Ok((token, op)) => response_body(service, token, op, R::OP, outcomes.next().expect("one result per operation")),
                Err(problem) => Err(problem.clone()),
            };
            response.map_or_else(|problem| FinishBatchItem::Problem { problem: problem.to_json() }, FinishBatchItem::Finished)
        })
        .collect();
    Ok(ok(&FinishBatchResponse { results }))
}

/// Returns whether the token is a placeholder without a claim. A topic in observe mode blocks no duplicates: it replaces every other
/// verdict with `first` and such a token.
fn is_placeholder(token: &ClaimToken) -> bool {
    token.fence == Fence(0)
}
