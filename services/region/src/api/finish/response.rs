//! Converts the outcome of a completion, release or extension into its response.
//!
//! A record is a key's stored state. Its `ends_ms` is the end of the lease while the claim is open, `expires_ms` is the end of its
//! retention window, and `fence` increases with each new owner. A topic in observe mode reports duplicates without blocking them.

use std::sync::Arc;

use dedup_core::{ClaimToken, Mode, Op, Record, State, StoredResult, Tier};
use dedup_store::{FinishOp, FinishOutcome, Rejection};

use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::telemetry::metrics::VerdictLabel;
use crate::wire::{FinishResponse, time_text};

/// Counts the outcome and builds its response. A topic in observe mode must not stop its callers, so it returns no error.
pub(super) fn response_body(
    service: &Service,
    token: &ClaimToken,
    op: &FinishOp,
    counted_op: Op,
    outcome: Result<FinishOutcome, Rejection>,
) -> Result<FinishResponse, Problem> {
    let observes = || service.store.topics().known(&token.topic).is_some_and(|policy| policy.policies.mode == Mode::Observe);
    enforced_body(service, token, op, counted_op, outcome)
        .or_else(|problem| if observes() { Ok(unenforced_body(op)) } else { Err(problem) })
}

/// Builds the response or error of a topic that is not in observe mode. `counted_op` labels the metrics.
fn enforced_body(
    service: &Service,
    token: &ClaimToken,
    op: &FinishOp,
    counted_op: Op,
    outcome: Result<FinishOutcome, Rejection>,
) -> Result<FinishResponse, Problem> {
    let count = |counted| service.decision_metrics.count(&token.topic, token.home, counted_op, counted, Tier::Warm);
    match outcome {
        Err(rejection) => {
            let problem = service.add_home_name(Problem::from_rejection(rejection), token.home);
            service.count_undecided(&token.topic, token.home, None, counted_op, problem.code);
            Err(problem)
        }
        // An extension with `not_happened` starts the key's next attempt. If no attempt is left, it releases the claim instead.
        Ok(FinishOutcome::Applied { record, .. }) if matches!(op, FinishOp::Extend { .. }) && record.state == State::Released => {
            count(VerdictLabel::Applied);
            let detail = "the work did not happen, but the key has reached max_attempts; it is now exhausted";
            Err(Problem::new(Code::LeaseLost, detail)
                .with("state", "released")
                .with("attempt", record.attempt)
                .with("fence", record.fence.to_string()))
        }
        Ok(FinishOutcome::Applied { record, replayed, at_ms, .. }) => {
            count(if replayed { VerdictLabel::Replayed } else { VerdictLabel::Applied });
            let holds = || service.store.topics().known(&token.topic).is_some_and(|policy| policy.rules().hold);
            Ok(applied_body(op, &record, replayed, at_ms, holds))
        }
        Ok(FinishOutcome::AlreadyCompleted { record }) => {
            count(VerdictLabel::AlreadyCompleted);
            let detail = "the claim was already completed with a different outcome or result; nothing was changed";
            Err(Problem::new(Code::AlreadyCompleted, detail)
                .with("state", "done")
                .with("outcome", record.outcome.as_str())
                .with("fence", record.fence.to_string()))
        }
        // A fallback home granted this claim in place of the key's own home, which has granted the key too.
        Ok(FinishOutcome::LeaseLost { conflict: Some(conflict), .. }) => {
            count(VerdictLabel::LeaseLost);
            let detail = "the key's home region also granted this key, and its grant takes precedence; nothing was changed";
            let home = &service.store.table().get(token.home).name;
            Err(Problem::new(Code::LeaseLost, detail).with("state", "in_conflict").with("conflict_id", format!("{home}-{conflict}")))
        }
        Ok(FinishOutcome::LeaseLost { record, forgotten, conflict: None }) => {
            count(VerdictLabel::LeaseLost);
            Err(lease_lost(token, record.as_deref(), forgotten))
        }
    }
}

/// Builds the response to an operation that succeeded at the home's time `at_ms`. `replayed` is true for a retry that changed nothing.
/// `holds` returns whether the topic has `on_failure: hold`, which leaves a failed key in doubt.
fn applied_body(op: &FinishOp, record: &Record, replayed: bool, at_ms: i64, holds: impl Fn() -> bool) -> FinishResponse {
    let mut body =
        FinishResponse { state: state_name(record.state), replayed, expires_at: time_text(record.expires_ms), ..FinishResponse::default() };
    match op {
        FinishOp::Complete { result, .. } => {
            let window_ended = at_ms >= record.expires_ms;
            body.remembered = window_ended.then_some(false);
            let stored = !window_ended && record.result.as_ref().is_some_and(|r| !r.omitted);
            body.result_stored = Some(stored);
            let reason = |given: &Arc<StoredResult>| match (window_ended, given.omitted) {
                (true, _) => "window-ended",
                (false, true) => "too-large",
                (false, false) => "not-kept",
            };
            body.result_reason = result.as_ref().filter(|_| !stored).map(reason);
        }
        FinishOp::StartVerification(_) => {}
        FinishOp::Extend { lease_ms, .. } => {
            body.lease_expires_at = time_text(record.ends_ms);
            body.lease_ms_left = Some((record.ends_ms - at_ms).max(0));
            body.lease_cut = lease_ms.is_some_and(|ms| record.shortens_lease(ms)).then_some(true);
        }
        FinishOp::Release { .. } if record.is_held_failure() || record.state == State::InDoubt && holds() => {
            (body.state, body.expires_at) = (state_name(State::InDoubt), None);
        }
        FinishOp::Release { .. } => body.state = state_name(State::Released),
    }
    body
}

/// Explains why the token no longer holds the claim, given the key's current record.
fn lease_lost(token: &ClaimToken, record: Option<&Record>, forgotten: bool) -> Problem {
    let detail = match record {
        Some(record) if record.fence == token.fence && record.state == State::Done => {
            "the claim is already completed and cannot be released or extended; nothing was changed"
        }
        Some(record) if record.fence == token.fence && matches!(record.state, State::Released | State::InDoubt) => {
            "the claim was released and cannot be completed or extended; nothing was changed"
        }
        Some(_) => "the claim token is stale: its fence is no longer current; nothing was changed",
        None => "the key has expired or was forgotten; nothing was changed",
    };
    let problem = Problem::new(Code::LeaseLost, detail);
    match record {
        Some(record) => {
            problem.with("state", state_name(record.state)).with("attempt", record.attempt).with("fence", record.fence.to_string())
        }
        None => problem.with("state", if forgotten { "forgotten" } else { "expired" }),
    }
}

/// Builds the response that replaces an error in observe mode: the requested state, with `enforced: false`.
pub(super) fn unenforced_body(op: &FinishOp) -> FinishResponse {
    let state = match op {
        FinishOp::Complete { .. } => State::Done,
        FinishOp::Release { .. } => State::Released,
        FinishOp::Extend { .. } | FinishOp::StartVerification(_) => State::InProgress,
    };
    let lease_ms_left = if let FinishOp::Extend { lease_ms, .. } = op { *lease_ms } else { None };
    FinishResponse { state: state_name(state), enforced: Some(false), lease_ms_left, ..FinishResponse::default() }
}

/// Returns the name of a state in the API.
pub fn state_name(state: State) -> &'static str {
    match state {
        State::InProgress => "in_progress",
        State::InDoubt => "in_doubt",
        State::Done => "done",
        State::Released => "released",
        State::Issued => "issued",
    }
}
