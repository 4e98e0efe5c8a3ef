//! The SQL call for releases and extensions, `dedup.finish_v3` in `functions/api/instances.sql`, and the choice among the calls that finish
//! a claim. In a fallback home, which decides in place of the key's own, `dedup.fallback_finish_v2` also completes claims.

use std::sync::Arc;

use deadpool_postgres::Client;
use dedup_core::{ClaimToken, Digest, Outcome, ReleaseKind, StoredResult, Topic, VerificationResult};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Error, Row};
use uuid::Uuid;

use super::complete_call::complete;
use super::direct::{COMPLETE, Call};
use super::home_state::KnownState;
use super::response_rows::{query, read_record, sparse};
use super::verify::{self, Verifier};
use crate::batch::operation::{LockHolder, Operation, Reply};
use crate::claims::finish::{FinishOp, FinishOutcome};
use crate::metrics::StoreMetrics;
use crate::postgres::calls::{prepare, unreadable};
use crate::postgres::{CallError, CallResult, CommittedWrite, ReadPosition};
use crate::rejection::RejectionKind;

macro_rules! statement {
    ($function:literal) => {
        concat!(
            "SELECT * FROM unnest(",
            $function,
            "(p_home => $1, p_secret => $2, p_not_after => $3, p_operation => $4, p_requests => ARRAY(SELECT (
                unnest($5::uuid[]), unnest($6::bigint[]), unnest($7::boolean[]), unnest($8::text[]), unnest($9::text[]),
                unnest($10::bigint[]), unnest($11::bigint[]), unnest($12::text[]), unnest($13::uuid[]), unnest($14::int[]),
                unnest($15::boolean[]), unnest($16::text[]), unnest($17::text[]), unnest($18::bytea[]))::dedup.finish_item))) /* dedup: finish */"
        )
    };
}
const FINISH: &str = statement!("dedup.finish_v3");
const FALLBACK_FINISH: &str = statement!("dedup.fallback_finish_v2");

pub struct FinishRequest {
    pub token: ClaimToken,
    /// The `lease_ms` of an extension is always set.
    pub op: FinishOp,
}

impl FinishRequest {
    /// Returns a three-bit code for the operation, and its name in SQL.
    fn operation(&self) -> (u32, &'static str) {
        match self.op {
            FinishOp::Complete { .. } => (0, "complete"),
            FinishOp::Extend { not_happened: false, .. } => (1, "extend"),
            FinishOp::Release { kind: ReleaseKind::Failed, .. } => (2, "release"),
            FinishOp::Release { kind: ReleaseKind::NoEffect, .. } => (3, "no_effect"),
            FinishOp::Release { kind: ReleaseKind::NotStarted, .. } => (4, "not_started"),
            FinishOp::Extend { not_happened: true, .. } => (5, "not_happened"),
            FinishOp::StartVerification(_) => (6, "verify"),
        }
    }

    /// Whether it is a completion in the key's own home.
    fn is_own_completion(&self) -> bool {
        matches!(self.op, FinishOp::Complete { .. }) && self.token.decided_in.is_none()
    }

    pub fn result(&self) -> Option<&Arc<StoredResult>> {
        if let FinishOp::Complete { result, .. } = &self.op { result.as_ref() } else { None }
    }

    pub fn is_failed(&self) -> bool {
        matches!(self.op, FinishOp::Complete { outcome: Outcome::Failed, .. })
    }

    pub fn inbox_receipt(&self) -> Option<i64> {
        if let FinishOp::Complete { inbox_receipt, .. } = self.op { inbox_receipt.map(|receipt| receipt.0) } else { None }
    }

    pub fn verifier(&self) -> Option<&Verifier> {
        if let FinishOp::StartVerification(verifier) = &self.op { Some(verifier) } else { None }
    }

    fn note(&self) -> Option<&str> {
        if let FinishOp::Release { note, .. } | FinishOp::Extend { note, .. } = &self.op { note.as_deref() } else { None }
    }
}

/// The results of completions, as the arrays of `dedup.insert_results`.
pub struct ResultColumns<'a> {
    pub hashes: Option<Vec<Option<Uuid>>>,
    pub statuses: Option<Vec<Option<i32>>>,
    pub omitted: Option<Vec<Option<bool>>>,
    pub media_types: Option<Vec<Option<&'a str>>>,
    pub headers: Option<Vec<Option<&'a str>>>,
    pub bodies: Option<Vec<Option<&'a [u8]>>>,
}

impl<'a> ResultColumns<'a> {
    pub fn new(requests: &'a [&'a FinishRequest]) -> Self {
        Self {
            hashes: sparse(requests, |r| if let FinishOp::Complete { result_hash, .. } = r.op { result_hash } else { None }),
            statuses: sparse(requests, |r| r.result()?.status.map(i32::from)),
            omitted: sparse(requests, |r| Some(r.result()?.omitted)),
            media_types: sparse(requests, |r| r.result()?.media_type.as_deref()),
            headers: sparse(requests, |r| Some(r.result()?.headers.as_str())),
            bodies: sparse(requests, |r| r.result().filter(|result| !result.omitted)?.body.as_deref()),
        }
    }
}

pub struct Finish;

impl Operation for Finish {
    type Request = FinishRequest;
    type Response = FinishOutcome;
    type State = KnownState;

    const NAME: &'static str = "finish";

    fn digest(request: &FinishRequest) -> Digest {
        request.token.digest
    }

    fn topic(request: &FinishRequest) -> &Topic {
        &request.token.topic
    }

    fn request_id(request: &FinishRequest) -> i64 {
        let id = request.verifier().map_or(request.token.fence.0, |verifier| verifier.request.get());
        (id << 3) | i64::from(request.operation().0)
    }

    /// The operation's code, plus 8 in a fallback home.
    fn kind(request: &FinishRequest) -> u32 {
        (u32::from(request.token.decided_in.is_some()) << 3) | request.operation().0
    }

    fn can_share(request: &FinishRequest) -> bool {
        request.is_own_completion()
    }

    async fn prepare(client: &Client) -> Result<(), CallError> {
        tokio::try_join!(prepare(client, COMPLETE.general), prepare(client, FINISH)).map(drop)
    }

    async fn call(call: &Call<'_>, requests: &[&FinishRequest]) -> Result<CallResult<Vec<Reply<FinishOutcome>>>, CallError> {
        if requests[0].is_own_completion() {
            return complete(call, requests).await;
        }
        let (last, rows) =
            if requests[0].verifier().is_some() { verify::start(call, requests).await? } else { finish(call, requests).await? };
        let replies =
            |position| requests.iter().zip(&rows).map_while(|(request, row)| Some(read_reply(row.as_ref()?, request, position))).collect();
        CallResult::read(&last, replies).map_err(unreadable)
    }

    fn denies_any_effect(outcome: &FinishOutcome) -> bool {
        matches!(outcome, FinishOutcome::LeaseLost { .. })
    }

    fn write(request: &FinishRequest, outcome: &FinishOutcome) -> Option<CommittedWrite> {
        let FinishOutcome::Applied { record, replayed: false, .. } = outcome else { return None };
        // An archived record has fence 0, because archives do not store fences.
        (request.token.decided_in.is_none() && record.fence.0 > 0).then(|| CommittedWrite::of(request.token.digest, record))
    }

    fn count(outcome: &FinishOutcome, metrics: &StoreMetrics) {
        match outcome {
            FinishOutcome::LeaseLost { .. } => metrics.lease_lost(),
            FinishOutcome::Applied { verified: Some(result), .. } => metrics.verification(*result),
            _ => {}
        }
    }
}

async fn finish(call: &Call<'_>, requests: &[&FinishRequest]) -> Result<(Row, Vec<Option<Row>>), CallError> {
    let (first, results) = (requests[0], ResultColumns::new(requests));
    let params: [&(dyn ToSql + Sync); 18] = [
        &call.identity.home_id,
        &call.identity.secret_id,
        &call.not_after_ms,
        &first.operation().1,
        &requests.iter().map(|r| r.token.digest.0).collect::<Vec<_>>(),
        &requests.iter().map(|r| r.token.fence.0).collect::<Vec<_>>(),
        &requests.iter().map(|r| r.is_failed()).collect::<Vec<_>>(),
        &requests.iter().map(|r| r.token.topic.as_str()).collect::<Vec<_>>(),
        &sparse(requests, |r| Some(r.token.group.as_ref()?.as_str())),
        &sparse(requests, |r| if let FinishOp::Extend { lease_ms, .. } = r.op { lease_ms } else { None }),
        &sparse(requests, |r| r.inbox_receipt()),
        &sparse(requests, |r| r.note()),
        &results.hashes,
        &results.statuses,
        &results.omitted,
        &results.media_types,
        &results.headers,
        &results.bodies,
    ];
    let sql = if first.token.decided_in.is_some() { FALLBACK_FINISH } else { FINISH };
    query(call.client, sql, &params, requests.len()).await
}

pub fn read_reply(row: &Row, request: &FinishRequest, read_position: ReadPosition) -> Result<Reply<FinishOutcome>, Error> {
    let (status, result_kept): (&str, Option<&str>) = (row.try_get("status")?, row.try_get("result_kept")?);
    // A successful completion has stored the request's own result, so the home does not send it back.
    let record = read_record(row, request.result().filter(|_| result_kept != Some("no")).cloned())?;
    // These statuses end a verification: a worker's check whether the work of a key in doubt happened (`verify.rs`). It has failed if the
    // worker released it (`unverified`), or if its lease expired and this request starts another (`reverifying`).
    let verified = match status {
        "happened" => Some(VerificationResult::Happened),
        "not-happened" => Some(VerificationResult::NotHappened),
        "unverified" | "reverifying" => Some(VerificationResult::Failed),
        _ => None,
    };
    let is_applied = verified.is_some() || matches!(status, "done" | "released" | "extended" | "verifying" | "replayed");
    Ok(match (status, record) {
        (_, Some(record)) if is_applied => Reply::Done(FinishOutcome::Applied {
            record,
            replayed: status == "replayed",
            at_ms: row.try_get("at_ms")?,
            read_position,
            result_expires: result_kept == Some("limited"),
            verified,
        }),
        ("already-completed", Some(record)) => Reply::Done(FinishOutcome::AlreadyCompleted { record }),
        ("lease-lost" | "forgotten", record) => {
            Reply::Done(FinishOutcome::LeaseLost { record, forgotten: status == "forgotten", conflict: None })
        }
        ("elsewhere", _) => Reply::Rejected(RejectionKind::NotHere),
        ("contended", _) => Reply::Locked(LockHolder::Service),
        _ => Reply::Locked(LockHolder::Any),
    })
}
