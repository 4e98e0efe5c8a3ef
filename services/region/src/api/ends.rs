//! Completions, releases and extensions: by claim token alone.

use std::collections::HashSet;
use std::sync::Arc;

use actix_web::http::header::HeaderName;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use base64::{Engine, prelude::BASE64_STANDARD};
use dedup_core::{ClaimToken, Fence, Limits, Mode, Op, Outcome, State, StoredResult, Tier, check_free_text};
use dedup_runtime::config::Role;
use dedup_store::{FinishOp, FinishOutcome, Rejection};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::ok;
use crate::auth::Caller;
use crate::auth::quota;
use crate::http::body;
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::telemetry::metrics::Counted;
use crate::wire::parse::{lease, text_problem};
use crate::wire::{
    CompleteBatch, CompleteRequest, EndBatchBody, EndItem, ExtendBatch, ExtendRequest, OutcomeWord, ReleaseBatch, ReleaseRequest,
    ResultRequest, SettledBody, time_text,
};

/// Complete a claim
///
/// Records the outcome and an optional result. Retrying an identical request succeeds with `replayed: true`.
#[utoipa::path(post, path = "/v1/claims/complete", tag = "claims",
    request_body = CompleteRequest,
    responses(
        (status = 200, body = SettledBody),
        (status = 409,
            description = "`lease-lost` (the claim is no longer held) or `already-completed` (with a different outcome or result)."),
        (status = 503, description = "The request could not be decided. Retry as `retry` and `retry_after_ms` indicate.")
    ))]
pub async fn complete(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    single::<CompleteRequest>(&request, payload, &service).await
}

/// Release a claim
///
/// Call this after a failure to allow another attempt. Once it returns, the next claim in any region gets `first`.
#[utoipa::path(post, path = "/v1/claims/release", tag = "claims",
    request_body = ReleaseRequest,
    responses(
        (status = 200, body = SettledBody),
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
        (status = 200, body = SettledBody),
        (status = 409, description = "`lease-lost`: the claim is no longer held."),
        (status = 503, description = "The request could not be decided. Retry as `retry` and `retry_after_ms` indicate.")
    ))]
pub async fn extend(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    single::<ExtendRequest>(&request, payload, &service).await
}

/// Complete a batch of claims
#[utoipa::path(post, path = "/v1/claims/complete/batch", tag = "claims",
    request_body = CompleteBatch,
    responses((status = 200, body = EndBatchBody)))]
pub async fn complete_batch(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    batch::<CompleteRequest, CompleteBatch>(&request, payload, &service, |b| b.items).await
}

/// Release a batch of claims
#[utoipa::path(post, path = "/v1/claims/release/batch", tag = "claims",
    request_body = ReleaseBatch,
    responses((status = 200, body = EndBatchBody)))]
pub async fn release_batch(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    batch::<ReleaseRequest, ReleaseBatch>(&request, payload, &service, |b| b.items).await
}

/// Extend a batch of leases
#[utoipa::path(post, path = "/v1/claims/extend/batch", tag = "claims",
    request_body = ExtendBatch,
    responses((status = 200, body = EndBatchBody)))]
pub async fn extend_batch(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    batch::<ExtendRequest, ExtendBatch>(&request, payload, &service, |b| b.items).await
}

/// One kind of end: how its wire form becomes an operation.
trait End: DeserializeOwned {
    const OP: Op;
    /// The optional field that holds the caller's own data.
    const DATA_FIELD: &str;
    fn token(&self) -> &str;
    fn op(&self, limits: &Limits, lease_max_ms: i64) -> Result<FinishOp, Problem>;
}

impl End for CompleteRequest {
    const OP: Op = Op::Complete;
    const DATA_FIELD: &str = "result";

    fn token(&self) -> &str {
        &self.claim_token
    }

    fn op(&self, limits: &Limits, _: i64) -> Result<FinishOp, Problem> {
        let outcome = match self.outcome {
            OutcomeWord::Succeeded => Outcome::Succeeded,
            OutcomeWord::Failed => Outcome::Failed,
        };
        let (result, result_hash) = self.result.as_ref().map(|r| parse_result(&r.0, limits)).transpose()?.unzip();
        Ok(FinishOp::Complete { outcome, result, result_hash })
    }
}

impl End for ReleaseRequest {
    const OP: Op = Op::Release;
    const DATA_FIELD: &str = "note";

    fn token(&self) -> &str {
        &self.claim_token
    }

    fn op(&self, limits: &Limits, _: i64) -> Result<FinishOp, Problem> {
        Ok(FinishOp::Release { note: note(self.note.as_deref(), limits)? })
    }
}

impl End for ExtendRequest {
    const OP: Op = Op::Extend;
    const DATA_FIELD: &str = "note";

    fn token(&self) -> &str {
        &self.claim_token
    }

    fn op(&self, limits: &Limits, lease_max_ms: i64) -> Result<FinishOp, Problem> {
        let lease_ms = self.lease_ms.map(|ms| lease(ms, limits.lease_ms_min, limits.lease_ms_max.min(lease_max_ms))).transpose()?;
        Ok(FinishOp::Extend { lease_ms, note: note(self.note.as_deref(), limits)? })
    }
}

fn note(text: Option<&str>, limits: &Limits) -> Result<Option<String>, Problem> {
    // A note may have line breaks; only what Postgres cannot hold is refused.
    if let Some(text) = text {
        let visible: String = text.chars().filter(|c| !matches!(c, '\n' | '\r' | '\t')).collect();
        check_free_text(&visible, limits.note_bytes).map_err(|e| text_problem("/note", &e))?;
        if text.len() > limits.note_bytes {
            return Err(Problem::field("/note", format_args!("must be at most {} bytes", limits.note_bytes)).with("max", limits.note_bytes));
        }
    }
    Ok(text.map(str::to_owned))
}

/// A result as it is kept, and the hash of the whole.
pub(super) fn parse_result(given: &ResultRequest, limits: &Limits) -> Result<(Arc<StoredResult>, Uuid), Problem> {
    let mut result = stored_result(given)?;
    let hash = result.hash();
    let headers: usize = given.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    let bytes = result.body.as_ref().map_or(0, Vec::len) + headers + result.media_type.as_ref().map_or(0, String::len);
    if bytes > limits.result_bytes {
        // At most once wins over replay: the record is done all the same.
        result =
            StoredResult { status: result.status, media_type: None, headers: "{}".into(), body: None, omitted: true, keep_until_ms: None };
    }
    Ok((Arc::new(result), hash))
}

fn stored_result(result: &ResultRequest) -> Result<StoredResult, Problem> {
    let body = match (&result.body, &result.body_base64) {
        (Some(_), Some(_)) => return Err(Problem::field("/result/body_base64", "cannot be combined with body")),
        (Some(text), None) => Some(text.clone().into_bytes()),
        (None, Some(text)) => {
            Some(BASE64_STANDARD.decode(text).map_err(|_| Problem::field("/result/body_base64", "must be standard base64"))?)
        }
        (None, None) => None,
    };
    if let Some(status) = result.status
        && !(100..=599).contains(&status)
    {
        return Err(Problem::range("/result/status", 100, 599));
    }
    let no_control = |pointer: &str, text: &str| {
        if text.chars().any(char::is_control) { Err(Problem::field(pointer, "must not contain control characters")) } else { Ok(()) }
    };
    if let Some(media) = &result.media_type {
        no_control("/result/media_type", media)?;
    }
    let mut names = HashSet::new();
    for (name, value) in &result.headers {
        // Whoever replays them writes them into an HTTP answer.
        let name = HeaderName::from_bytes(name.as_bytes())
            .map_err(|_| Problem::field("/result/headers", "contains an invalid header name (RFC 9110, section 5.6.2)"))?;
        if !names.insert(name) {
            return Err(Problem::field("/result/headers", "contains a duplicate header name (names are case-insensitive)"));
        }
        no_control("/result/headers", value)?;
    }
    let headers = serde_json::to_string(&result.headers).expect("a map of strings is JSON");
    Ok(StoredResult { status: result.status, media_type: result.media_type.clone(), headers, body, omitted: false, keep_until_ms: None })
}

/// Tells a caller whose result or note was rejected how to go on. If it gave up instead, finished work would run again.
fn still_open<E: End>(mut problem: Problem) -> Problem {
    let field = E::DATA_FIELD;
    let is_about_data = match problem.more.get("pointer").and_then(serde_json::Value::as_str) {
        Some(pointer) if !pointer.is_empty() => pointer.split('/').nth(1) == Some(field),
        // Any part of the body can be the cause, such as a lone surrogate in a result.
        _ => matches!(problem.code, Code::PayloadTooLarge | Code::MalformedRequest),
    };
    if !is_about_data {
        return problem;
    }
    problem.detail = format!("{}; nothing was changed and the claim is still open: repeat the request without `{field}`", problem.detail);
    problem.with("retry_without", field)
}

/// Checks one item: its token, whether the caller may, and its fields.
fn parse<E: End>(service: &Service, caller: &Caller, item: &E) -> Result<(ClaimToken, FinishOp), Problem> {
    let store = &service.store;
    let token = ClaimToken::parse(item.token(), store.secret(), store.table(), |topic| store.topics().known(topic).is_some())
        .map_err(|e| Problem::field("/claim_token", e))?;
    caller.needs_topic(&token.topic)?;
    let lease_max_ms = store.topics().known(&token.topic).map_or(service.limits().lease_ms_max, |p| p.lease_max_ms);
    let op = item.op(&service.limits(), lease_max_ms).map_err(still_open::<E>)?;
    Ok((token, op))
}

async fn single<E: End>(request: &HttpRequest, payload: Payload, service: &Service) -> Result<HttpResponse, Problem> {
    let at = std::time::Instant::now();
    let caller = service.caller(request).await?;
    caller.needs(Role::Use)?;
    let deadline = service.deadline_of(request)?;
    let body = body::read(request, payload, service.limits().body_bytes).await.map_err(still_open::<E>)?;
    let item: E = body::parse(&body, service.limits().json_depth).map_err(still_open::<E>)?;
    let (token, op) = parse(service, &caller, &item)?;
    caller.charge_keys(quota::Kind::Finish, 1)?;
    if is_observers(&token) {
        return Ok(ok(&observed(&op)));
    }
    let answer = service.store.finish(vec![(token.clone(), op.clone())], deadline).await.pop().expect("one end, one answer");
    service.decisions.record_duration(E::OP, Tier::Warm, at.elapsed());
    settled(service, &token, &op, E::OP, answer).map(|body| ok(&body))
}

async fn batch<E: End, B: DeserializeOwned>(
    request: &HttpRequest,
    payload: Payload,
    service: &Service,
    items: impl FnOnce(B) -> Vec<Box<RawValue>>,
) -> Result<HttpResponse, Problem> {
    let at = std::time::Instant::now();
    let caller = service.caller(request).await?;
    caller.needs(Role::Use)?;
    let deadline = service.deadline_of(request)?;
    let body = body::read(request, payload, service.limits().body_bytes).await.map_err(still_open::<E>)?;
    let items = items(body::parse::<B>(&body, service.limits().json_depth).map_err(still_open::<E>)?);
    let max = service.limits().batch_items;
    if items.len() > max {
        return Err(Problem::new(Code::BatchTooLarge, format!("a batch may have at most {max} items, but this one has {}", items.len()))
            .with("max", max));
    }
    caller.charge_keys(quota::Kind::Finish, items.len())?;
    let parse_raw = |raw: &RawValue| {
        parse::<E>(service, &caller, &body::parse(raw.get().as_bytes(), service.limits().json_depth).map_err(still_open::<E>)?)
    };
    let parsed: Vec<Result<(ClaimToken, FinishOp), Problem>> = items.iter().map(|raw| parse_raw(raw)).collect();
    let asked = parsed.iter().flatten().filter(|(token, _)| !is_observers(token)).cloned().collect();
    let mut answers = service.store.finish(asked, deadline).await.into_iter();
    service.decisions.record_duration(E::OP, Tier::Warm, at.elapsed());
    let results = parsed
        .iter()
        .map(|item| {
            let shaped = match item {
                Ok((token, op)) if is_observers(token) => Ok(observed(op)),
                Ok((token, op)) => settled(service, token, op, E::OP, answers.next().expect("one end, one answer")),
                Err(problem) => Err(problem.clone()),
            };
            shaped.map_or_else(|problem| EndItem::Problem { problem: problem.to_json() }, EndItem::Settled)
        })
        .collect();
    Ok(ok(&EndBatchBody { results }))
}

/// The token of one who would not have been first, of a topic that is only observed: it ends nothing.
fn is_observers(token: &ClaimToken) -> bool {
    token.fence == Fence(0)
}

fn observed(op: &FinishOp) -> SettledBody {
    let state = match op {
        FinishOp::Complete { .. } => State::Done,
        FinishOp::Release { .. } => State::Released,
        FinishOp::Extend { .. } => State::InProgress,
    };
    let lease_ms_left = if let FinishOp::Extend { lease_ms, .. } = op { *lease_ms } else { None };
    SettledBody { state: state_name(state), enforced: Some(false), lease_ms_left, ..SettledBody::default() }
}

/// What the owner is told. Where its topic is only observed nobody is stopped, whatever became of the claim meanwhile.
fn settled(
    service: &Service,
    token: &ClaimToken,
    op: &FinishOp,
    counted_op: Op,
    answer: Result<FinishOutcome, Rejection>,
) -> Result<SettledBody, Problem> {
    let observes = || service.store.topics().known(&token.topic).is_some_and(|policy| policy.policies.mode == Mode::Observe);
    shape(service, token, op, counted_op, answer).or_else(|problem| if observes() { Ok(observed(op)) } else { Err(problem) })
}

fn shape(
    service: &Service,
    token: &ClaimToken,
    op: &FinishOp,
    counted_op: Op,
    answer: Result<FinishOutcome, Rejection>,
) -> Result<SettledBody, Problem> {
    let count = |counted| service.decisions.count(&token.topic, token.home, counted_op, counted, Tier::Warm);
    match answer {
        Err(refusal) => {
            let problem = service.name_home(Problem::from_rejection(refusal), token.home);
            service.count_undecided(&token.topic, token.home, counted_op, problem.code);
            Err(problem)
        }
        Ok(FinishOutcome::Applied { record, replayed, at_ms, .. }) => {
            count(if replayed { Counted::Replayed } else { Counted::Applied });
            let mut body = SettledBody {
                state: state_name(record.state),
                replayed,
                expires_at: time_text(record.expires_ms),
                ..SettledBody::default()
            };
            match op {
                FinishOp::Complete { result, .. } => {
                    let over = at_ms >= record.expires_ms;
                    body.remembered = over.then_some(false);
                    let stored = !over && record.result.as_ref().is_some_and(|r| !r.omitted);
                    body.result_stored = Some(stored);
                    let reason = |given: &Arc<StoredResult>| match (over, given.omitted) {
                        (true, _) => "window-ended",
                        (false, true) => "too-large",
                        (false, false) => "not-kept",
                    };
                    body.result_reason = result.as_ref().filter(|_| !stored).map(reason);
                }
                FinishOp::Extend { lease_ms, .. } => {
                    body.lease_expires_at = time_text(record.ends_ms);
                    body.lease_ms_left = Some((record.ends_ms - at_ms).max(0));
                    body.lease_cut = lease_ms.is_some_and(|asked| record.cuts(asked)).then_some(true);
                }
                FinishOp::Release { .. } => {}
            }
            Ok(body)
        }
        Ok(FinishOutcome::AlreadyCompleted { record }) => {
            count(Counted::AlreadyCompleted);
            let detail = "the claim was already completed with a different outcome or result; nothing was changed";
            Err(Problem::new(Code::AlreadyCompleted, detail)
                .with("state", "done")
                .with("outcome", record.outcome.as_str())
                .with("fence", record.fence.to_string()))
        }
        Ok(FinishOutcome::LeaseLost { conflict: Some(conflict), .. }) => {
            count(Counted::LeaseLost);
            let detail = "the key's home region also granted this key, and its grant takes precedence; nothing was changed";
            let home = &service.store.table().get(token.home).name;
            Err(Problem::new(Code::LeaseLost, detail).with("state", "in_conflict").with("conflict_id", format!("{home}-{conflict}")))
        }
        Ok(FinishOutcome::LeaseLost { record, forgotten, conflict: None }) => {
            count(Counted::LeaseLost);
            let detail = match &record {
                Some(record) if record.fence == token.fence && record.state == State::Done => {
                    "the claim is already completed and cannot be released or extended; nothing was changed"
                }
                Some(record) if record.fence == token.fence && record.state == State::Released => {
                    "the claim was released and cannot be completed or extended; nothing was changed"
                }
                Some(_) => "the claim token is stale: its fence is no longer current; nothing was changed",
                None => "the key has expired or was forgotten; nothing was changed",
            };
            let problem = Problem::new(Code::LeaseLost, detail);
            Err(match record {
                Some(record) => {
                    problem.with("state", state_name(record.state)).with("attempt", record.attempt).with("fence", record.fence.to_string())
                }
                None => problem.with("state", if forgotten { "forgotten" } else { "expired" }),
            })
        }
    }
}

/// The word of a state.
pub(super) fn state_name(state: State) -> &'static str {
    match state {
        State::InProgress => "in_progress",
        State::InDoubt => "in_doubt",
        State::Done => "done",
        State::Released => "released",
        State::Issued => "issued",
    }
}
