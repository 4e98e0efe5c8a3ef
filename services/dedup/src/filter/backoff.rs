//! Retries the requests of `dedup filter` with exponential backoff while the service is unavailable.

use std::time::Duration;

use dedup_client::{Error, Problem};
use tokio::time::Instant;

use super::reporter::Reporter;
use super::stop::StopReason;
use crate::commands::connect::describe_error;

/// First pause between two attempts.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
/// Longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The retry state of one request.
#[derive(Debug)]
pub struct Backoff<'a> {
    reporter: &'a Reporter,
    limit: Duration,
    pause: Duration,
    /// The deadline for retries, which is `limit` after the first failed attempt.
    deadline: Option<Instant>,
}

/// Why an attempt failed.
#[derive(Debug)]
pub struct Failure {
    pub why: String,
    pub retry_after_ms: Option<u64>,
}

impl<'a> Backoff<'a> {
    pub fn new(reporter: &'a Reporter, limit: Duration) -> Self {
        Self { reporter, limit, pause: PAUSE_FIRST, deadline: None }
    }

    /// Waits before the next attempt, or fails if the deadline has passed. The last attempt is made at the deadline.
    pub async fn wait(&mut self, failure: Failure) -> Result<(), StopReason> {
        let now = Instant::now();
        let deadline = *self.deadline.get_or_insert(now + self.limit);
        if now >= deadline {
            return Err(StopReason::Unavailable(failure.why));
        }
        self.reporter.report_outage(&failure.why, self.limit);
        let retry_after = Duration::from_millis(failure.retry_after_ms.unwrap_or(0)).min(PAUSE_MAX);
        // Jitter keeps the filters that wait for the same service from retrying at the same moment.
        let pause = self.pause.max(retry_after).mul_f64(rand::random_range(0.5..1.5));
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        tokio::time::sleep_until((now + pause).min(deadline)).await;
        Ok(())
    }

    /// Resets the deadline and the pause, after an attempt has made progress.
    pub fn reset(&mut self) {
        self.deadline = None;
        self.pause = PAUSE_FIRST;
    }
}

/// Returns whether a retry may succeed. Request ids make retries safe, so everything except the caller's own errors is retried: timeouts,
/// overload, server errors, and the error pages of a proxy that cannot reach the service.
pub fn is_retryable(problem: &Problem) -> bool {
    problem.status >= 500 || matches!(problem.status, 408 | 429)
}

/// Classifies a failed call as retryable (`Ok`), or as a reason to stop the run (`Err`).
pub fn classify_error(error: Error) -> Result<Failure, StopReason> {
    let retry_after_ms = match &error {
        Error::Http(error) if !error.is_builder() => None,
        Error::Problem(problem) if is_retryable(problem) => problem.retry_after_ms,
        Error::Problem(_) => return Err(StopReason::Rejected(describe_error(error))),
        _ => return Err(StopReason::Fatal(describe_error(error))),
    };
    let why = match &error {
        Error::Http(cause) => format!("{error}: {cause}"),
        _ => describe_error(error).to_string(),
    };
    Ok(Failure { why, retry_after_ms })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_client_errors_stop_a_run_immediately() {
        let problem = |status: u16| Problem { status, ..Problem::default() };
        for retryable in [408, 429, 500, 502, 503, 504] {
            assert!(is_retryable(&problem(retryable)), "{retryable}");
            assert!(classify_error(Error::Problem(Box::new(problem(retryable)))).is_ok());
        }
        for permanent in [400, 401, 403, 404, 413, 415, 422] {
            assert!(!is_retryable(&problem(permanent)), "{permanent}");
            assert!(matches!(classify_error(Error::Problem(Box::new(problem(permanent)))), Err(StopReason::Rejected(_))));
        }
        assert!(matches!(classify_error(Error::Decode("a page".to_owned())), Err(StopReason::Fatal(_))));
    }

    #[tokio::test]
    async fn retries_stop_at_the_deadline_which_a_reset_restarts() {
        let reporter = Reporter::hidden();
        let mut backoff = Backoff::new(&reporter, Duration::from_millis(300));
        let failed = || Failure { why: "unreachable".to_owned(), retry_after_ms: None };
        let begun = Instant::now();
        backoff.wait(failed()).await.expect("the first failure is retried");
        backoff.reset();
        while backoff.wait(failed()).await.is_ok() {}
        assert!(begun.elapsed() >= Duration::from_millis(350), "{:?}", begun.elapsed());
        assert!(matches!(backoff.wait(failed()).await, Err(StopReason::Unavailable(why)) if why == "unreachable"));
    }
}
