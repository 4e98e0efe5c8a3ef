//! The call for completions in their key's own home: [`COMPLETE`].

use std::sync::Arc;

use dedup_core::decode_time;
use tokio_postgres::types::ToSql;

use super::direct::{COMPLETE, Call, Response};
use super::finish_call::{FinishRequest, ResultColumns, read_reply};
use super::home_state::{HomeState, TopicState};
use super::response_rows::{StoredRows, is_blocked, sparse};
use crate::batch::operation::Reply;
use crate::claims::finish::FinishOutcome;
use crate::postgres::calls::{position_in, record, unreadable};
use crate::postgres::{CallError, CallResult, ReadPosition};

pub async fn complete(call: &Call<'_>, requests: &[&FinishRequest]) -> Result<CallResult<Vec<Reply<FinishOutcome>>>, CallError> {
    let mut topics = Vec::new();
    let topic_of: Vec<i32> = requests.iter().map(|request| position_in(&mut topics, &request.token.topic)).collect();
    let results = ResultColumns::new(requests);
    let params: [&(dyn ToSql + Sync); 17] = [
        &call.identity.home_id,
        &call.identity.secret_id,
        &call.not_after_ms,
        &topics.iter().map(|topic| topic.as_str()).collect::<Vec<_>>(),
        &call.is_shared,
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
    let known = call.state.get(call.identity, topics.iter().copied());
    let (mut keep_results_ms, mut origin_ms) = (Vec::new(), 0);
    let Response { last, rows, is_direct } = match known.and_then(|(home, topics)| Some((home.segment?, home, topics))) {
        None => COMPLETE.send(call, &params, None, requests.len()).await?,
        Some((segment, home, topics)) => {
            (keep_results_ms, origin_ms) = (direct_retentions(requests, &topic_of, &home, &topics), home.origin_ms);
            let more: [&(dyn ToSql + Sync); 5] = [&home.version, &home.server_start(), &home.incarnation, &origin_ms, &keep_results_ms];
            COMPLETE.send(call, &params, Some((segment, &more)), requests.len()).await?
        }
    };
    let replies = |position| {
        let is_blocked = is_blocked(&last)?;
        let (completed, at_ms): (StoredRows<6>, Option<i64>) =
            if is_direct { (StoredRows::read(&last, "records")?, last.try_get("direct_ms")?) } else { Default::default() };
        let reply = |(item, request): (usize, &&FinishRequest)| match (completed.get(item), &rows[item]) {
            (Some(columns), _) => Some(Ok(Reply::Done(applied(request, columns, keep_results_ms[item]?, (at_ms?, origin_ms), position)?))),
            (None, Some(row)) => Some(read_reply(row, request, position)),
            (None, None) => is_blocked.then_some(Ok(Reply::Blocked)),
        };
        requests.iter().enumerate().map_while(reply).collect()
    };
    CallResult::read(&last, replies).map_err(unreadable)
}

/// Returns, for each claim that the direct statement may complete, how long its topic keeps results. It may not if the key must be kept,
/// or if the claim may have been forgotten with its topic or group.
fn direct_retentions(requests: &[&FinishRequest], topic_of: &[i32], home: &HomeState, topics: &[TopicState]) -> Vec<Option<i64>> {
    let retention = |(request, position): (&&FinishRequest, &i32)| {
        let topic = topics.get(usize::try_from(position - 1).ok()?)?;
        (!topic.keeps_keys && request.token.fence.0 >= home.floor_fence).then_some(topic.keep_results_ms)
    };
    requests.iter().zip(topic_of).map(retention).collect()
}

/// Builds the outcome of a claim from its six values in the column `records`. Their times are offsets from the base time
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
