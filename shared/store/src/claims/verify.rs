//! Lets a claim verify a key in doubt: its worker gets a lease to find out whether the earlier attempt's work happened.
//! `functions/claims/verify.sql` has the rules, and `finish` ends the verification.

use std::sync::Arc;
use std::time::Instant;

use dedup_core::{ClaimToken, RequestHash, TopicPolicy, Verdict};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::Claims;
use super::decision::Decision;
use super::direct::Call;
use super::finish::{FinishOp, FinishOutcome};
use super::finish_call::FinishRequest;
use super::request::Request;
use super::response_rows::query;
use crate::postgres::CallError;
use crate::rejection::Rejection;

const START: &str = "SELECT * FROM unnest(dedup.start_verifications_v1(
    p_home => $1, p_secret => $2, p_not_after => $3, p_digests => $4, p_topics => $5, p_groups => $6, p_requests => $7,
    p_after_ms => $8, p_leases => $9, p_callers => $10, p_owners => $11)) /* dedup: verify */";

/// The terms on which a verification starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verifier {
    pub(super) request: RequestHash,
    /// The time that must have passed since the key's last attempt or verification ended.
    after_ms: i64,
    lease_ms: i64,
    /// For the audit log.
    caller: String,
    owner: Option<String>,
}

/// What a claim that offers to verify its key must do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verification {
    /// Verify now. The decision's record has the fence and the lease.
    Granted,
    /// Claim again after this many milliseconds.
    DueIn(i64),
}

impl Claims {
    /// Starts a verification if `decision` found the request's key in doubt, and `after_ms` has passed since its last attempt or
    /// verification ended. `caller` is for the audit log.
    ///
    /// # Errors
    /// The home did not respond. A retry with the same request id gets the verification if it has started.
    pub async fn verify(
        &self,
        policy: &TopicPolicy,
        request: &Request<'_>,
        decision: Decision,
        (after_ms, caller): (i64, &str),
        deadline: Instant,
    ) -> Result<Decision, Rejection> {
        if decision.verdict != Verdict::InDoubt {
            return Ok(decision);
        }
        let hash = request.request.hash(&self.tiers.secret);
        let last = decision.previous.as_ref().and_then(|previous| previous.verification);
        let due_in_ms = decision.record.ends_ms.max(last.map_or(0, |last| last.ends_ms)) + after_ms - decision.at_ms;
        let later = |decision| Decision { verification: Some(Verification::DueIn(due_in_ms.max(1))), ..decision };
        let is_retry = last.is_some_and(|last| last.request == hash.get() && decision.at_ms < last.ends_ms);
        if due_in_ms > 0 && !is_retry {
            return Ok(later(decision));
        }
        let (topic, group) = (policy.topic.clone(), Some(request.group.clone().into_owned()));
        let token =
            ClaimToken { home: request.key.home(), topic, group, digest: decision.digest, fence: decision.record.fence, decided_in: None };
        let lease_ms = request.lease_ms.unwrap_or(policy.lease_ms);
        let verifier = Verifier { request: hash, after_ms, lease_ms, caller: caller.to_owned(), owner: request.owner.clone() };
        let operation = (token, FinishOp::StartVerification(Arc::new(verifier)));
        Ok(match self.finish_by_home(&[operation], deadline).await.pop().expect("one result per operation")? {
            FinishOutcome::Applied { record, replayed, at_ms, .. } => {
                Decision { record, replayed, at_ms, verification: Some(Verification::Granted), ..decision }
            }
            // The key has changed since the decision, and the next claim sees how.
            FinishOutcome::AlreadyCompleted { .. } | FinishOutcome::LeaseLost { .. } => later(decision),
        })
    }
}

/// Makes the SQL call. All requests are [`FinishOp::StartVerification`].
pub(super) async fn start(call: &Call<'_>, requests: &[&FinishRequest]) -> Result<(Row, Vec<Option<Row>>), CallError> {
    let verifiers: Vec<&Verifier> = requests.iter().filter_map(|request| request.verifier()).collect();
    let params: [&(dyn ToSql + Sync); 11] = [
        &call.identity.home_id,
        &call.identity.secret_id,
        &call.not_after_ms,
        &requests.iter().map(|r| r.token.digest.0).collect::<Vec<_>>(),
        &requests.iter().map(|r| r.token.topic.as_str()).collect::<Vec<_>>(),
        &requests.iter().map(|r| Some(r.token.group.as_ref()?.as_str())).collect::<Vec<_>>(),
        &verifiers.iter().map(|v| v.request.get()).collect::<Vec<_>>(),
        &verifiers.iter().map(|v| v.after_ms).collect::<Vec<_>>(),
        &verifiers.iter().map(|v| v.lease_ms).collect::<Vec<_>>(),
        &verifiers.iter().map(|v| v.caller.as_str()).collect::<Vec<_>>(),
        &verifiers.iter().map(|v| v.owner.as_deref()).collect::<Vec<_>>(),
    ];
    query(call.client, START, &params, requests.len()).await
}
