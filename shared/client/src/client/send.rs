//! Builds a call's HTTP request and sends one attempt of it.

use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, ETAG, HeaderValue, IF_MATCH, RETRY_AFTER};
use reqwest::{Method, StatusCode, Url};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Client;
use super::address::Address;
use crate::{Error, Problem, Result, trace};

/// When a call may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    /// The call is idempotent.
    Always,
    /// A second call would return a different result, so retry only if the first certainly had no effect.
    IfNotApplied,
}

/// One call, ready to be sent as often as needed.
pub(super) struct Call {
    method: Method,
    /// The path and query. The host is replaced for each attempt.
    target: Url,
    body: Option<Bytes>,
    /// How long the service may wait before it responds (`wait_ms`).
    pub wait: Duration,
    pub retry: Retry,
    /// Sends `If-None-Match: *`.
    pub only_if_absent: bool,
    pub if_match: Option<String>,
    /// The `ETag` of the first response that has one.
    pub etag: OnceLock<String>,
}

impl Call {
    /// Appends the query parameters that have a value.
    pub fn query(mut self, pairs: &[(&str, Option<&str>)]) -> Self {
        for (name, value) in pairs.iter().filter_map(|(name, value)| Some((name, (*value)?))) {
            self.target.query_pairs_mut().append_pair(name, value);
        }
        self
    }

    pub fn waiting(self, ms: Option<u64>) -> Self {
        Self { wait: Duration::from_millis(ms.unwrap_or(0)), ..self }
    }

    fn url_at(&self, base: &Url) -> Url {
        let mut url = base.clone();
        url.set_path(&format!("{}{}", base.path().trim_end_matches('/'), self.target.path()));
        url.set_query(self.target.query());
        url
    }
}

impl Client {
    pub(super) fn post<B: Serialize>(&self, path: &[&str], body: &B, retry: Retry) -> Result<Call> {
        let body = serde_json::to_vec(body).map_err(|error| Error::Argument(error.to_string()))?;
        self.post_bytes(path, body.into(), retry)
    }

    pub(super) fn post_bytes(&self, path: &[&str], body: Bytes, retry: Retry) -> Result<Call> {
        Ok(Call { body: Some(body), ..self.call(Method::POST, path, retry)? })
    }

    pub(super) fn put<B: Serialize>(&self, path: &[&str], body: &B) -> Result<Call> {
        Ok(Call { method: Method::PUT, ..self.post(path, body, Retry::Always)? })
    }

    pub(super) fn call(&self, method: Method, path: &[&str], retry: Retry) -> Result<Call> {
        // URL normalization would remove these segments, and the call would reach another route.
        if let Some(bad) = path.iter().find(|segment| matches!(**segment, "" | "." | "..")) {
            return Err(Error::Argument(format!("{bad:?} is not a valid name")));
        }
        let mut target = self.addresses[0].base.clone();
        target.set_path("");
        target.set_query(None);
        target
            .path_segments_mut()
            .map_err(|()| Error::Argument("base_url: cannot be used as a base URL".to_owned()))?
            .pop_if_empty()
            .extend(path);
        Ok(Call { method, target, body: None, wait: Duration::ZERO, retry, only_if_absent: false, if_match: None, etag: OnceLock::new() })
    }

    /// Sends the call and decodes its JSON response.
    pub(super) async fn fetch_json<T: DeserializeOwned>(&self, call: Call) -> Result<T> {
        let body = self.send(&call).await?;
        serde_json::from_slice(&body).map_err(|error| Error::Decode(error.to_string()))
    }

    /// Sends the call once to the first address, and returns the response whatever its status.
    pub(super) async fn send_once(&self, call: &Call) -> Result<(StatusCode, Bytes)> {
        let (status, body, _) = self.send_with_token_refresh(&self.addresses[0], call, self.timeout).await?;
        Ok((status, body))
    }

    /// Makes one attempt at `address`, records whether it responded, and turns an error status into an error.
    pub(super) async fn attempt(&self, address: &Address, call: &Call, timeout: Duration) -> Result<Bytes> {
        let result = self.send_with_token_refresh(address, call, timeout).await;
        address.record_reachability(result.is_ok());
        let (status, body, retry_after_ms) = result?;
        if !status.is_success() {
            return Err(Error::Problem(Box::new(problem(status, &body, retry_after_ms))));
        }
        self.is_unavailable.store(false, Ordering::Relaxed);
        Ok(body)
    }

    async fn send_with_token_refresh(&self, address: &Address, call: &Call, timeout: Duration) -> Result<(StatusCode, Bytes, Option<u64>)> {
        let Some(token) = &self.token else { return self.send_http(None, address, call, timeout).await };
        let authorization = token.header();
        let response = self.send_http(Some(&authorization), address, call, timeout).await?;
        // A rejected request has no effect, so any call can be repeated with a newer token.
        match (response.0 == StatusCode::UNAUTHORIZED).then(|| token.replace(&authorization)).flatten() {
            Some(newer) => self.send_http(Some(&newer), address, call, timeout).await,
            None => Ok(response),
        }
    }

    /// Sends one HTTP request. Returns the status, the body, and `Retry-After` in milliseconds.
    async fn send_http(
        &self,
        authorization: Option<&HeaderValue>,
        address: &Address,
        call: &Call,
        timeout: Duration,
    ) -> Result<(StatusCode, Bytes, Option<u64>)> {
        // The service's deadline is shorter than the timeout, so that it can still report whether the call was applied.
        let deadline_ms = (timeout.as_millis() * 9 / 10).max(1);
        let mut request = address.http.request(call.method.clone(), call.url_at(&address.base)).timeout(timeout);
        request = request.header("dedup-deadline-ms", deadline_ms.to_string());
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some(traceparent) = self.traceparent.clone().or_else(trace::current) {
            request = request.header("traceparent", traceparent);
        }
        if call.only_if_absent {
            request = request.header(reqwest::header::IF_NONE_MATCH, "*");
        }
        if let Some(etag) = &call.if_match {
            request = request.header(IF_MATCH, etag);
        }
        if let Some(body) = &call.body {
            request = request.header(CONTENT_TYPE, "application/json").body(body.clone());
        }
        let response = request.send().await?;
        if let Some(etag) = response.headers().get(ETAG).and_then(|value| value.to_str().ok()) {
            _ = call.etag.set(etag.to_owned());
        }
        let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        Ok((response.status(), response.bytes().await?, seconds.map(|seconds| seconds.saturating_mul(1_000))))
    }
}

/// Parses the problem details (RFC 9457) in a response body. For a proxy's own error page, builds them from the status.
fn problem(status: StatusCode, body: &[u8], retry_after_ms: Option<u64>) -> Problem {
    let mut problem = serde_json::from_slice::<Problem>(body).unwrap_or_default();
    problem.status = status.as_u16();
    problem.title = problem.title.or_else(|| status.canonical_reason().map(str::to_owned));
    problem.retry_after_ms = problem.retry_after_ms.or(retry_after_ms);
    problem
}
