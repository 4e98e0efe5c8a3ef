//! Sends one batch of checks for `dedup filter`, and retries until each item (one input line's key) has a verdict.

use std::time::Duration;

use dedup_client::{Client, Problem};

use super::backoff::{Backoff, Failure, classify_error, is_retryable};
use super::block::Outcome;
use super::reporter::Reporter;
use super::request::{BatchResponse, Request, Verdict};
use super::stop::StopReason;
use crate::reader::LineError;

/// The client and the settings that all requests of a run share.
#[derive(Debug)]
pub struct Checker {
    pub client: Client,
    pub topic: String,
    /// How long to retry while the service is unavailable.
    pub retry: Duration,
    /// Whether `--region` gave the keys' prefix. An unknown region then stops the run, instead of making one line bad.
    pub has_region_flag: bool,
    /// `Some` with `--resume`. It holds the earliest time at which the original run can have started, if its id contains a time.
    pub resumed: Option<Option<String>>,
}

impl Checker {
    /// Returns the outcome of each item. Only failed items are retried, with the same request ids.
    pub async fn check(&self, request: &Request, reporter: &Reporter) -> Result<Vec<Outcome>, StopReason> {
        let mut outcomes = vec![Outcome::Undecided; request.len()];
        let mut pending: Vec<usize> = (0..request.len()).collect();
        let mut backoff = Backoff::new(reporter, self.retry);
        loop {
            let path = ["v1", "topics", &self.topic, "checks", "batch"];
            let failed = match self.client.post_raw(&path, request.body(&pending)).await {
                Ok(body) => {
                    let sent = pending.len();
                    let failed = self.read(&body, &mut pending, &mut outcomes)?;
                    if pending.len() < sent {
                        backoff.reset();
                        reporter.report_available();
                    }
                    failed
                }
                Err(error) => Some(classify_error(error)?),
            };
            match failed {
                Some(failed) => backoff.wait(failed).await?,
                None => return Ok(outcomes),
            }
        }
    }

    /// Records the verdicts in a response. Items with a retryable problem stay in `pending`, and the last such failure is returned.
    fn read(&self, body: &[u8], pending: &mut Vec<usize>, outcomes: &mut [Outcome]) -> Result<Option<Failure>, StopReason> {
        let response: BatchResponse<'_> = serde_json::from_slice(body)
            .map_err(|error| StopReason::Fatal(anyhow::anyhow!("invalid response from the service: {error}")))?;
        if response.results.len() != pending.len() {
            let (results, sent) = (response.results.len(), pending.len());
            return Err(StopReason::Fatal(anyhow::anyhow!("the service returned {results} results for {sent} items")));
        }
        let mut failed = None;
        let mut still_pending = Vec::new();
        for (item, result) in pending.iter().zip(&response.results) {
            outcomes[*item] = match result.verdict {
                Some(Verdict::First) => Outcome::First,
                Some(Verdict::Duplicate) => match &self.resumed {
                    Some(began) if result.is_archived_after(began.as_deref()) => return Err(StopReason::Archived),
                    _ => Outcome::Duplicate,
                },
                Some(Verdict::Unfinished) => Outcome::Bad(LineError::Unfinished),
                Some(Verdict::Unknown) => {
                    return Err(StopReason::Fatal(anyhow::anyhow!("the service returned an unknown verdict; upgrade dedup")));
                }
                None => {
                    let problem = result.problem().ok_or_else(|| {
                        StopReason::Fatal(anyhow::anyhow!(
                            "invalid response from the service: a result has neither a verdict nor a problem"
                        ))
                    })?;
                    match self.classify_problem(&problem)? {
                        Ok(outcome) => outcome,
                        Err(failure) => {
                            failed = Some(failure);
                            still_pending.push(*item);
                            continue;
                        }
                    }
                }
            };
        }
        *pending = still_pending;
        Ok(failed)
    }

    /// Classifies an item's problem as a bad line (`Ok(Ok)`), a retryable failure (`Ok(Err)`), or a reason to stop the run (`Err`).
    fn classify_problem(&self, problem: &Problem) -> Result<Result<Outcome, Failure>, StopReason> {
        let detail = problem.detail.as_ref().or(problem.title.as_ref()).unwrap_or(&problem.code);
        let why = format!("{}: {detail}", problem.code);
        if is_retryable(problem) {
            return Ok(Err(Failure { why, retry_after_ms: problem.retry_after_ms }));
        }
        let is_bad_line = problem.pointer.as_deref() == Some("/key") && !(self.has_region_flag && problem.code == "unknown-region");
        if is_bad_line {
            let hint = if self.has_region_flag { "" } else { "; pass --region to add a prefix to every line" };
            return Ok(Ok(Outcome::Bad(LineError::Rejected((why + hint).into()))));
        }
        Err(StopReason::Rejected(anyhow::anyhow!("the service rejected an item: {why}")))
    }
}

#[cfg(test)]
mod tests;
