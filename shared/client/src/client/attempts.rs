//! The retry loop of a call. It fails over between addresses, backs off, and remembers whether a failed attempt may have taken effect.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::Client;
use super::address::Address;
use super::send::{Call, Retry};
use crate::{Applied, Error, Result};

/// The initial backoff. It doubles after each round over all addresses, up to [`BACKOFF_MAX`].
const BACKOFF: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The minimum time for an attempt. A shorter one would only time out and leave the outcome unknown.
const ATTEMPT_MIN: Duration = Duration::from_millis(50);

/// Chooses the address of each attempt. Every address is tried once per round.
struct Rounds<'a> {
    all: &'a [Arc<Address>],
    untried: Vec<&'a Address>,
    /// The number of completed rounds.
    completed: u32,
}

impl<'a> Rounds<'a> {
    fn new(client: &'a Client) -> Self {
        let all = &client.addresses;
        Self { all, untried: all.iter().map(AsRef::as_ref).collect(), completed: 0 }
    }

    /// Returns the next address in the configured order. Those that recently failed to respond come last.
    fn next(&mut self) -> &'a Address {
        let at = if self.untried.len() > 1 { self.untried.iter().position(|address| address.should_try()).unwrap_or(0) } else { 0 };
        let address = self.untried.remove(at);
        if self.untried.is_empty() {
            self.untried = self.all.iter().map(AsRef::as_ref).collect();
            self.completed += 1;
        }
        address
    }

    /// Returns the delay before the next attempt. In the first round, the next address is tried immediately unless the service requested a
    /// delay. Jitter keeps clients that failed together from retrying together.
    fn pause(&self, retry_after: Duration) -> Duration {
        if self.completed == 0 && retry_after.is_zero() {
            return Duration::ZERO;
        }
        let backoff = (BACKOFF * 2_u32.saturating_pow(self.completed.saturating_sub(1).min(10))).min(BACKOFF_MAX);
        retry_after + backoff.mul_f64(0.5 + fastrand::f64() / 2.0)
    }
}

impl Client {
    /// Sends the call, retries it where that is safe, and returns the body of the successful response.
    pub(super) async fn send(&self, call: &Call) -> Result<Bytes> {
        let deadline = self.deadline();
        let expires_at = Instant::now() + deadline + call.wait;
        // Leave time for a second attempt.
        let timeout = self.timeout.min(deadline / 2) + call.wait;
        let mut rounds = Rounds::new(self);
        let mut retries_left = self.retries;
        let mut maybe_applied_error = None;
        loop {
            let address = rounds.next();
            let error =
                match self.attempt(address, call, timeout.min(expires_at.saturating_duration_since(Instant::now())).max(ATTEMPT_MIN)).await
                {
                    Ok(body) => return Ok(if maybe_applied_error.is_some() { mark_items_unknown(body) } else { body }),
                    Err(error) => error,
                };
            let pause = rounds.pause(error.retry_after().unwrap_or_default());
            if retries_left == 0 || !may_retry_call(&error, call.retry) || Instant::now() + pause + ATTEMPT_MIN > expires_at {
                // An earlier attempt may have been applied even if the last one was not, so report the earlier error.
                return Err(match maybe_applied_error {
                    Some(earlier) if is_not_applied(&error) => earlier,
                    _ => error,
                });
            }
            retries_left -= 1;
            if maybe_applied_error.is_none() && error.may_be_applied() {
                maybe_applied_error = Some(error);
            }
            tokio::time::sleep(pause).await;
        }
    }
}

/// Whether this attempt certainly had no effect, for a reason that reveals nothing about earlier attempts.
fn is_not_applied(error: &Error) -> bool {
    match error {
        Error::Http(error) => error.is_connect(),
        Error::Problem(problem) => problem.applied == Some(Applied::No) || matches!(problem.status, 401 | 429),
        Error::Decode(_) | Error::Argument(_) => false,
    }
}

/// Changes `applied: no` to `unknown` in the items of a batch response, because an earlier attempt may have applied them.
fn mark_items_unknown(body: Bytes) -> Bytes {
    let Ok(mut response) = serde_json::from_slice::<serde_json::Value>(&body) else { return body };
    let items = response.get_mut("results").and_then(serde_json::Value::as_array_mut);
    let mut changed = false;
    for applied in items.into_iter().flatten().filter_map(|item| item.pointer_mut("/problem/applied")) {
        if applied == "no" {
            *applied = "unknown".into();
            changed = true;
        }
    }
    if changed { serde_json::to_vec(&response).map_or(body, Bytes::from) } else { body }
}

fn may_retry_call(error: &Error, retry: Retry) -> bool {
    match (error, retry) {
        (Error::Http(error), Retry::Always) => !error.is_builder(),
        (Error::Http(error), Retry::IfNotApplied) => error.is_connect(),
        (Error::Problem(problem), Retry::Always) => problem.may_retry(),
        (Error::Problem(problem), Retry::IfNotApplied) => problem.may_retry() && problem.applied == Some(Applied::No),
        (Error::Decode(_) | Error::Argument(_), _) => false,
    }
}
