//! Parses a completion, release or extension into a claim token and an operation.

use std::collections::HashSet;
use std::sync::Arc;

use actix_web::http::header::HeaderName;
use base64::{Engine, prelude::BASE64_STANDARD};
use dedup_core::{ClaimToken, InboxReceipt, Limits, Op, Outcome, ReleaseKind, StoredResult, check_free_text};
use dedup_store::FinishOp;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::auth::Caller;
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::wire::parse::{lease, text_problem};
use crate::wire::{CompleteRequest, ExtendRequest, OutcomeValue, ReleaseRequest, ResultRequest};

/// Validates an item's token, the caller's access to its topic, and its other fields.
pub(super) fn parse_item<R: FinishRequest>(service: &Service, caller: &Caller, item: &R) -> Result<(ClaimToken, FinishOp), Problem> {
    let store = &service.store;
    let token = ClaimToken::parse(item.token(), store.secret(), store.table(), |topic| store.topics().known(topic).is_some())
        .map_err(|e| Problem::field("/claim_token", e))?;
    caller.needs_topic(&token.topic)?;
    let lease_max_ms = store.topics().known(&token.topic).map_or(service.limits().lease_ms_max, |p| p.lease_max_ms);
    let op = item.op(&service.limits(), lease_max_ms).map_err(add_retry_hint::<R>)?;
    Ok((token, op))
}

/// The body of a completion, release or extension.
pub(super) trait FinishRequest: DeserializeOwned {
    const OP: Op;
    /// The optional field that holds the caller's own data.
    const DATA_FIELD: &str;
    fn token(&self) -> &str;
    /// Validates the fields other than the token. `lease_max_ms` is the topic's longest lease.
    fn op(&self, limits: &Limits, lease_max_ms: i64) -> Result<FinishOp, Problem>;
}

impl FinishRequest for CompleteRequest {
    const OP: Op = Op::Complete;
    const DATA_FIELD: &str = "result";

    fn token(&self) -> &str {
        &self.claim_token
    }

    fn op(&self, limits: &Limits, _: i64) -> Result<FinishOp, Problem> {
        let outcome = match self.outcome {
            OutcomeValue::Succeeded => Outcome::Succeeded,
            OutcomeValue::Failed => Outcome::Failed,
        };
        let (result, result_hash) = self.result.as_ref().map(|r| parse_result(&r.0, limits)).transpose()?.unzip();
        let inbox_receipt = self.inbox_receipt.as_deref().map(|text| parse_receipt(text, outcome)).transpose()?;
        Ok(FinishOp::Complete { outcome, result, result_hash, inbox_receipt })
    }
}

impl FinishRequest for ReleaseRequest {
    const OP: Op = Op::Release;
    const DATA_FIELD: &str = "note";

    fn token(&self) -> &str {
        &self.claim_token
    }

    fn op(&self, limits: &Limits, _: i64) -> Result<FinishOp, Problem> {
        let kind = self.kind.as_deref().map_or(Some(ReleaseKind::default()), ReleaseKind::parse);
        let kind = kind.ok_or_else(|| Problem::field("/kind", "must be failed, no_effect or not_started"))?;
        Ok(FinishOp::Release { kind, note: parse_note(self.note.as_deref(), limits)? })
    }
}

impl FinishRequest for ExtendRequest {
    const OP: Op = Op::Extend;
    const DATA_FIELD: &str = "note";

    fn token(&self) -> &str {
        &self.claim_token
    }

    fn op(&self, limits: &Limits, lease_max_ms: i64) -> Result<FinishOp, Problem> {
        let lease_ms = self.lease_ms.map(|ms| lease(ms, limits.lease_ms_min, limits.lease_ms_max.min(lease_max_ms))).transpose()?;
        Ok(FinishOp::Extend { lease_ms, note: parse_note(self.note.as_deref(), limits)?, not_happened: self.not_happened == Some(true) })
    }
}

/// Parses an inbox receipt. A consumer can record a key in an inbox table in its own database, and these 64 opaque bits name that table.
fn parse_receipt(text: &str, outcome: Outcome) -> Result<InboxReceipt, Problem> {
    if outcome == Outcome::Failed {
        return Err(Problem::field("/inbox_receipt", "is not allowed with outcome failed, because failed work commits no inbox row"));
    }
    InboxReceipt::parse(text).ok_or_else(|| Problem::field("/inbox_receipt", "must be 16 hex digits"))
}

fn parse_note(text: Option<&str>, limits: &Limits) -> Result<Option<String>, Problem> {
    // A note may contain line breaks and tabs. Other control characters are rejected; Postgres cannot store NUL.
    if let Some(text) = text {
        let visible: String = text.chars().filter(|c| !matches!(c, '\n' | '\r' | '\t')).collect();
        check_free_text(&visible, limits.note_bytes).map_err(|e| text_problem("/note", &e))?;
        if text.len() > limits.note_bytes {
            return Err(Problem::field("/note", format_args!("must be at most {} bytes", limits.note_bytes)).with("max", limits.note_bytes));
        }
    }
    Ok(text.map(str::to_owned))
}

/// Returns the result to store and the hash of the full result. An oversized result keeps only its status.
pub fn parse_result(given: &ResultRequest, limits: &Limits) -> Result<(Arc<StoredResult>, Uuid), Problem> {
    let mut result = stored_result(given)?;
    let hash = result.hash();
    let headers: usize = given.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    let bytes = result.body.as_ref().map_or(0, Vec::len) + headers + result.media_type.as_ref().map_or(0, String::len);
    if bytes > limits.result_bytes {
        // Complete the claim anyway: preventing a second run matters more than replaying the result.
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
        // The headers must be valid, because callers replay them in HTTP responses.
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

/// Adds retry instructions if the result or note was rejected. If the caller gave up instead, finished work would run again.
pub(super) fn add_retry_hint<R: FinishRequest>(mut problem: Problem) -> Problem {
    let field = R::DATA_FIELD;
    let is_about_data = match problem.extensions.get("pointer").and_then(serde_json::Value::as_str) {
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
