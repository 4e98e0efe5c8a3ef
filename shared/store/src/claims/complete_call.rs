//! The SQL call for completions in their key's own home: `dedup.complete_v1` in `functions/api/complete_batch.sql`.
//!
//! The settings that a completion needs ([`Retention`]) are cached here with the version of the home's state at which they were read
//! (`verified.rs`). The call sends both. If that version is outdated, the home reads the settings again and returns a new version.

use std::sync::Arc;

use dedup_core::{Topic, decode_time};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Error, Row};
use uuid::Uuid;

use super::finish_call::{FinishRequest, ResultColumns, read_reply};
use super::response_rows::{StoredRows, is_blocked, query, sparse};
use super::verified::VerifiedState;
use crate::batch::operation::{self, Reply};
use crate::claims::finish::FinishOutcome;
use crate::postgres::calls::{array, position_in, record, unreadable};
use crate::postgres::{CallError, CallResult, ReadPosition};

pub const COMPLETE: &str = "SELECT * FROM dedup.complete_v1(
    p_home => $1, p_secret => $2, p_not_after => $3, p_version => $4, p_server_start => $5, p_incarnation => $6, p_is_shared => $7,
    p_topics => $8, p_keeps_keys => $9, p_keep_results_ms => $10, p_digests => $11, p_fences => $12, p_topic_of => $13,
    p_groups => $14, p_receipts => $15, p_failed => $16, p_hashes => $17, p_statuses => $18, p_omitted => $19,
    p_media_types => $20, p_headers => $21, p_bodies => $22) /* dedup: finish */";

pub type Call<'a> = operation::Call<'a, VerifiedState<Retention>>;

/// What a topic keeps of a completed claim.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    keeps_keys: bool,
    /// How long results are kept: -1 until the record is archived, and 0 for not at all.
    results_ms: i64,
}

pub async fn complete(call: &Call<'_>, requests: &[&FinishRequest]) -> Result<CallResult<Vec<Reply<FinishOutcome>>>, CallError> {
    let mut topics = Vec::new();
    let topic_of: Vec<i32> = requests.iter().map(|request| position_in(&mut topics, &request.token.topic)).collect();
    let (version, verified) = call.state.get(call.identity, topics.iter().copied()).unzip();
    let (verified, results) = (verified.unwrap_or_default(), ResultColumns::new(requests));
    let params: [&(dyn ToSql + Sync); 22] = [
        &call.identity.home_id,
        &call.identity.secret_id,
        &call.not_after_ms,
        &version.map(|version| version.id),
        &version.map(|version| version.server_start),
        &version.map(|version| version.incarnation),
        &call.is_shared,
        &topics.iter().map(|topic| topic.as_str()).collect::<Vec<_>>(),
        &verified.iter().map(|topic| topic.keeps_keys).collect::<Vec<_>>(),
        &verified.iter().map(|topic| topic.results_ms).collect::<Vec<_>>(),
        &requests.iter().map(|r| r.token.digest.0).collect::<Vec<_>>(),
        &requests.iter().map(|r| r.token.fence.0).collect::<Vec<_>>(),
        &topic_of,
        &sparse(requests, |r| Some(r.token.group.as_ref()?.as_str())),
        &sparse(requests, |r| r.inbox_receipt()),
        &sparse(requests, |r| r.is_failed().then_some(true)),
        &results.hashes,
        &results.statuses,
        &results.omitted,
        &results.media_types,
        &results.headers,
        &results.bodies,
    ];
    let (last, rows) = query(call.client, COMPLETE, &params, requests.len()).await?;
    let replies = |position| {
        let (at_ms, origin_ms, is_blocked) = (last.try_get("at_ms")?, last.try_get("origin_ms")?, is_blocked(&last)?);
        let (completed, retentions) = (StoredRows::read(&last, "records")?, read_retentions(call, &last, &topics)?);
        let reply = |(item, request): (usize, &&FinishRequest)| match (completed.get(item), &rows[item]) {
            (Some(columns), _) => {
                let retention = retentions.get(usize::try_from(topic_of[item] - 1).ok()?)?;
                applied(request, columns, retention.results_ms, (at_ms, origin_ms), position).map(Reply::Done).map(Ok)
            }
            (None, Some(row)) => Some(read_reply(row, request, position)),
            (None, None) => is_blocked.then_some(Ok(Reply::Blocked)),
        };
        requests.iter().enumerate().map_while(reply).collect()
    };
    CallResult::read(&last, replies).map_err(unreadable)
}

/// Returns the settings that the call has used, by topic. If the home has read them again, it returns a version, and they are cached.
fn read_retentions(call: &Call<'_>, last: &Row, topics: &[&Topic]) -> Result<Vec<Retention>, Error> {
    let columns = array(last, "keeps_keys")?.into_iter().zip(array(last, "keep_results_ms")?);
    let retentions: Vec<Retention> = columns.map(|(keeps_keys, results_ms)| Retention { keeps_keys, results_ms }).collect();
    if last.try_get::<_, Option<Uuid>>("version")?.is_some() {
        call.state.remember(call.identity, last, topics.iter().copied().zip(retentions.iter().copied()))?;
    }
    Ok(retentions)
}

/// Builds the outcome of a claim from its six values in `dedup.completion_row.records`. Their times are offsets from the base time
/// `origin_ms`, and `meta` holds the record's state, flags and attempt number.
fn applied(
    request: &FinishRequest,
    [_, request_hash, fingerprint, first_seen, expires, meta]: [i64; 6],
    keep_results_ms: i64,
    (at_ms, origin_ms): (i64, i64),
    read_position: ReadPosition,
) -> Option<FinishOutcome> {
    let [fingerprint, first_seen, expires, meta] = [fingerprint, first_seen, expires, meta].map(|value| i32::try_from(value).ok());
    let (first_seen, expires) = (decode_time(origin_ms, first_seen?), decode_time(origin_ms, expires?));
    // The same rule as in the SQL function `dedup.result_kept`.
    let result = request.result().filter(|result| !result.omitted && keep_results_ms != 0).cloned();
    let result_expires = result.is_some() && keep_results_ms > 0;
    let record = Arc::new(record(request.token.fence.0, request_hash, fingerprint?, first_seen, expires, at_ms, meta?, result)?);
    Some(FinishOutcome::Applied { record, replayed: false, at_ms, read_position, result_expires, verified: None })
}
