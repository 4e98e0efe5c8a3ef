//! The HTTP responses that the `Idempotency-Key` middleware sends instead of running the handler: an error, or a replay, which is the
//! stored response of the first request with the key.

use std::time::Duration;

use serde_json::{Value, json};

use super::{NoEffect, Reason, stored_headers};
use crate::broker::DEFAULT_RETRY_DELAY;
use crate::{Advice, Answer, Error, Outcome, Refusal, StoredResult, Tier};

/// A framework-independent HTTP response. It has no `Content-Length` header; derive that from the body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// HTTP status.
    pub status: u16,
    /// The headers, with lowercase names. Values that are not text are encoded, so send [`Reply::header_bytes`] instead.
    pub headers: Vec<(String, String)>,
    /// The body, which may be empty.
    pub body: Vec<u8>,
    /// The reason for an error response, or `None` for a replay.
    pub reason: Option<Reason>,
}

impl Reply {
    /// Returns the stored response with `Idempotent-Replayed: true`, or an error response if there is none to replay.
    #[must_use]
    pub fn refused(rejection: &Refusal) -> Self {
        match rejection {
            Refusal::Duplicate(response) => {
                let stored = response.result.as_ref().and_then(|result| Self::replayed(result, response.outcome.as_ref()));
                stored.unwrap_or_else(|| Self::response_not_stored(response))
            }
            Refusal::Mismatch(_) => Self::key_reused(),
            Refusal::Exhausted(_) | Refusal::OutsideWindow(_) => {
                Self::problem(Reason::EXHAUSTED, "too many requests with this key have failed")
            }
            Refusal::InDoubt(_) => Self::in_doubt(rejection.retry_after()),
            Refusal::InProgress(_) | Refusal::Other(_) => Self::in_progress(rejection.retry_after()),
        }
    }

    /// Returns the response for a claim that failed: 400 if the service rejected the key, otherwise 503. The handler did not run.
    #[must_use]
    pub fn undecided(error: &Error) -> Self {
        match error.advice() {
            Advice::DeadLetter => {
                let detail = error.problem().and_then(|problem| problem.detail.as_deref());
                Self::problem(Reason::KEY_INVALID, detail.unwrap_or("the idempotency service rejected the key"))
            }
            Advice::Hold(after) => Self::away(after),
            Advice::Ack | Advice::Stop => Self::away(DEFAULT_RETRY_DELAY),
        }
    }

    /// Returns a 503 response for an unavailable service, with `after` as its `Retry-After`. The handler did not run.
    #[must_use]
    pub fn away(after: Duration) -> Self {
        Self::problem(Reason::SERVICE_AWAY, "the request was not processed; retry it with the same key").after(after)
    }

    /// Returns a 409 response for a handler that was stopped because its lease was lost. Another attempt may be in progress.
    #[must_use]
    pub fn lost() -> Self {
        Self::problem(Reason::IN_PROGRESS, "this attempt was stopped; another attempt may be in progress").after(DEFAULT_RETRY_DELAY)
    }

    /// Returns a 413 response for a body larger than `max` bytes, normally [`Rules::request_bytes`](super::Rules::request_bytes).
    #[must_use]
    pub fn body_too_large(max: usize) -> Self {
        Self::problem(Reason::BODY_TOO_LARGE, &format!("the body must not exceed {max} bytes"))
    }

    /// Returns an RFC 9457 error response. `detail` is a human-readable explanation.
    #[must_use]
    pub fn problem(reason: Reason, detail: &str) -> Self {
        let Reason { code, status, title } = reason;
        let body = json!({ "status": status, "code": code, "title": title, "detail": detail }).to_string().into_bytes();
        Self { status, headers: vec![("content-type".into(), "application/problem+json".into())], body, reason: Some(reason) }
    }

    /// Adds a `Retry-After` header, rounded up to whole seconds and at least 1.
    #[must_use]
    pub fn after(mut self, wait: Duration) -> Self {
        let seconds = wait.as_millis().div_ceil(1_000).max(1);
        self.headers.push(("retry-after".into(), seconds.to_string()));
        self
    }

    /// Returns the headers to send, with their values decoded to the bytes that the first response had.
    pub fn header_bytes(&self) -> impl Iterator<Item = (&str, Vec<u8>)> {
        self.headers.iter().filter_map(|(name, value)| stored_headers::decode(name, value))
    }

    /// Makes an error's title name the delivery id instead of `Idempotency-Key`, for a webhook's sender. Leaves a replay unchanged.
    pub(super) fn for_webhook(mut self) -> Self {
        if let Some(reason) = self.reason
            && let Ok(Value::Object(mut problem)) = serde_json::from_slice(&self.body)
        {
            problem.insert("title".to_owned(), reason.webhook_title().into());
            self.body = Value::Object(problem).to_string().into_bytes();
        }
        self
    }

    pub(super) fn in_progress(retry_after: Duration) -> Self {
        Self::problem(Reason::IN_PROGRESS, "the first request with this key is still in progress").after(retry_after)
    }

    pub(super) fn in_doubt(retry_after: Duration) -> Self {
        Self::problem(Reason::IN_DOUBT, "the outcome of the first request is unknown; an operator must resolve the key").after(retry_after)
    }

    fn response_not_stored(response: &Answer) -> Self {
        let cause = if response.result_omitted || response.tier == Some(Tier::Cold) {
            "the first response has expired, or was too large for the service to store"
        } else {
            "an operator resolved this key without storing a response, or the first response was too large to buffer"
        };
        Self::problem(Reason::ANSWER_NOT_KEPT, &format!("{cause}; the request will not run again"))
    }

    pub(super) fn key_reused() -> Self {
        Self::problem(Reason::KEY_REUSED, "the first request with this key had a different method, path, query, body or credentials")
    }

    /// Acknowledges a webhook redelivery whose first response is not available.
    pub(super) fn duplicate_delivery() -> Self {
        let headers = vec![("content-type".into(), "application/json".into()), ("idempotent-replayed".into(), "true".into())];
        Self { status: 200, headers, body: br#"{"duplicate":true}"#.into(), reason: None }
    }

    pub(super) fn replayed(result: &StoredResult, outcome: Option<&Outcome>) -> Option<Self> {
        let body = result.bytes().ok()?.unwrap_or_default();
        let status = result.status.unwrap_or(if outcome == Some(&Outcome::Failed) { 422 } else { 200 });
        let media_type = result.media_type.iter().map(|text| ("content-type".to_owned(), text.clone()));
        let others = result.headers.iter().map(|(name, value)| (name.to_ascii_lowercase(), value.clone()));
        // A result that was not stored through `Rules::stored` may contain any header.
        let others = others.filter(|(name, _)| !stored_headers::is_internal(name) && stored_headers::is_replayable(name));
        let others = others.filter(|(name, _)| name != NoEffect::HEADER);
        let headers = media_type.chain(others).chain([("idempotent-replayed".to_owned(), "true".to_owned())]).collect();
        Some(Self { status, headers, body, reason: None })
    }
}
