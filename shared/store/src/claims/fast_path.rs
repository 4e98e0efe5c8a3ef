//! The usual calls to a nearby home: `functions/api/fast_path.sql`.
//!
//! Each applies all of its requests or none. `None` means that the general call must follow. A remote home always gets the general
//! call, so that it never costs a second round trip.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use dedup_core::{Fence, Fingerprint, KeepKey, Topic, TopicPolicy, Window, decode_time};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Error, Row};
use uuid::Uuid;

use super::finish_call::{FinishRequest, ResultColumns};
use super::request::HomeRequest;
use super::response_rows::sparse;
use crate::batch::operation::{self, Reply};
use crate::claims::decision::Decision;
use crate::claims::finish::{FinishOp, FinishOutcome};
use crate::home::filter_set::FilterHits;
use crate::postgres::calls::{mismatched_response, one, record, unreadable};
use crate::postgres::{CallError, CallResult, Identity, ReadPosition};

const DECIDE_NEW: &str = "SELECT dedup.decide_new_v2(
    p_version => $1, p_server_start => $2, p_not_after => $3, p_fence_prefix => $4, p_topic => $5, p_window => $6, p_lease => $7,
    p_filters => $8, p_candidates => $9, p_locations => $10, p_digests => $11, p_request_hashes => $12, p_fingerprints => $13,
    p_groups => $14, p_keys => $15, p_owners => $16, p_keeps_texts => $17) /* dedup: decide */";
const FINISH_OPEN: &str = "SELECT dedup.finish_open_v3(
    p_version => $1, p_server_start => $2, p_not_after => $3, p_digests => $4, p_fences => $5, p_keeps_texts => $6,
    p_keep_results_ms => $7, p_receipts => $8, p_failed => $9, p_hashes => $10, p_statuses => $11, p_omitted => $12,
    p_media_types => $13, p_headers => $14, p_bodies => $15) /* dedup: finish */";
/// A fence is the incarnation followed by a counter.
const FENCE_COUNTER_BITS: u32 = 44;

pub type Call<'a> = operation::Call<'a, VerifiedTopics>;
type Replies<R> = Result<Option<CallResult<Vec<Reply<R>>>>, CallError>;

/// What a general call has verified. It holds as long as the same server has the same version.
#[derive(Clone)]
struct Verified {
    version: Uuid,
    server_start: SystemTime,
    identity: Identity,
    incarnation: i32,
    policy: Arc<TopicPolicy>,
    topic_id: i32,
    /// The home knows that records of the topic may live until this time.
    used_until_ms: i64,
    /// Whether that call had only new keys. A duplicate would waste the fast path's insert.
    expects_new_keys: bool,
}

/// The verified state of one home, by topic.
#[derive(Default)]
pub struct VerifiedTopics(Mutex<HashMap<Topic, Verified>>);

impl VerifiedTopics {
    fn lock(&self) -> MutexGuard<'_, HashMap<Topic, Verified>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A remote home has no fast path, because a miss would cost a further round trip.
fn verified_topics<'a>(call: &Call<'a>) -> Option<&'a VerifiedTopics> {
    (!call.is_remote).then_some(call.state)
}

/// Remembers the last row of a successful `dedup.decide_v3`, whose first request was `first`.
pub fn remember(call: &Call<'_>, row: &Row, first: &HomeRequest, all_were_new: bool) -> Result<(), Error> {
    let (Some(topics), Some(version), None) = (verified_topics(call), row.try_get("version")?, &first.key_home) else { return Ok(()) };
    let used_until_ms = row.try_get::<_, Option<i64>>("used_until")?.unwrap_or(0);
    let verified = Verified {
        version,
        server_start: row.try_get("server_start")?,
        identity: call.identity.clone(),
        incarnation: row.try_get("incarnation")?,
        policy: Arc::clone(&first.topic),
        topic_id: row.try_get("topic_id")?,
        used_until_ms,
        expects_new_keys: all_were_new && row.try_get::<_, i64>("home_ms")? < last_grant_ms(used_until_ms, first.window),
    };
    topics.lock().insert(first.topic.topic.clone(), verified);
    Ok(())
}

/// Returns the last time at which a grant needs no new row in `dedup.topic_use`.
fn last_grant_ms(used_until_ms: i64, window: Window) -> i64 {
    if used_until_ms == i64::MAX { i64::MAX } else { used_until_ms - window.to_stored() }
}

fn verified(call: &Call<'_>, topic: &Topic) -> Option<Verified> {
    verified_topics(call)?.lock().get(topic).filter(|verified| verified.identity == *call.identity).cloned()
}

/// Grants requests that have the same topic, window and lease, if all their keys are new.
pub async fn decide(call: &Call<'_>, requests: &[&HomeRequest], hits: &FilterHits<'_>) -> Replies<Decision> {
    let first = requests[0];
    let Some(verified) = verified(call, &first.topic.topic).filter(|verified| verified.expects_new_keys) else { return Ok(None) };
    let is_usual = |request: &&HomeRequest| {
        (&request.topic.topic, request.topic.revision) == (&verified.policy.topic, verified.policy.revision)
            && (request.window, request.lease_ms, request.limits.keep_until_ms) == (first.window, first.lease_ms, None)
            && request.key_home.is_none()
    };
    if !requests.iter().all(is_usual) {
        return Ok(None);
    }
    let deadlines = requests.iter().filter_map(|request| Some(request.limits.first_until_ms?.saturating_sub(1)));
    let not_after_ms = deadlines.fold(call.not_after_ms.min(last_grant_ms(verified.used_until_ms, first.window)), i64::min);
    let keeps_keys = verified.policy.keep_key != KeepKey::Never;
    let params: [&(dyn ToSql + Sync); 17] = [
        &verified.version,
        &verified.server_start,
        &not_after_ms,
        &(i64::from(verified.incarnation) << FENCE_COUNTER_BITS),
        &verified.topic_id,
        &first.window.to_stored(),
        &first.lease_ms,
        &hits.filters,
        &sparse(&hits.items.iter().collect::<Vec<_>>(), |item| Some(requests[*item].digest.0)),
        &(!hits.locations.is_empty()).then_some(&hits.locations),
        &requests.iter().map(|r| r.digest.0).collect::<Vec<_>>(),
        &requests.iter().map(|r| r.request_hash.get()).collect::<Vec<_>>(),
        &requests.iter().map(|r| Fingerprint::to_stored(r.fingerprint)).collect::<Vec<_>>(),
        &sparse(requests, |r| Some(r.texts.as_ref()?.group.as_str())),
        &sparse(requests, |r| Some(r.texts.as_ref().filter(|_| keeps_keys)?.key.as_str())),
        &sparse(requests, |r| r.texts.as_ref()?.owner.as_deref()),
        &(verified.policy.keep_key == KeepKey::Always),
    ];
    send(call, &verified, DECIDE_NEW, &params, |fences, now_ms, origin_ms, position| {
        call.filters.count_new_keys(requests.len(), hits.items.len());
        requests
            .iter()
            .zip(fences)
            .map(|(request, fence)| Reply::Done(request.granted(Fence(*fence), now_ms, origin_ms, position)))
            .collect()
    })
    .await
}

/// Completes claims of one topic, if all are running in the current segment.
pub async fn finish(call: &Call<'_>, requests: &[&FinishRequest]) -> Replies<FinishOutcome> {
    let topic = &requests[0].token.topic;
    let is_usual = |request: &&FinishRequest| {
        matches!(request.op, FinishOp::Complete { .. }) && request.token.topic == *topic && request.token.decided_in.is_none()
    };
    let Some(verified) = verified(call, topic).filter(|_| requests.iter().all(is_usual)) else { return Ok(None) };
    let (keep_results_ms, results) = (verified.policy.keep_results_ms, ResultColumns::new(requests));
    let params: [&(dyn ToSql + Sync); 15] = [
        &verified.version,
        &verified.server_start,
        &call.not_after_ms,
        &requests.iter().map(|r| r.token.digest.0).collect::<Vec<_>>(),
        &requests.iter().map(|r| r.token.fence.0).collect::<Vec<_>>(),
        &(verified.policy.keep_key == KeepKey::Always),
        &keep_results_ms,
        &sparse(requests, FinishRequest::inbox_receipt),
        &sparse(requests, |r| r.is_failed().then_some(true)),
        &results.hashes,
        &results.statuses,
        &results.omitted,
        &results.media_types,
        &results.headers,
        &results.bodies,
    ];
    send(call, &verified, FINISH_OPEN, &params, |columns, at_ms, origin_ms, read_position| {
        let mut rows = columns.as_chunks().0.to_vec();
        rows.sort_unstable();
        let reply = |(request, [_, request_hash, fingerprint, first_seen, expires, meta]): (&&FinishRequest, [i64; 6])| {
            let [fingerprint, first_seen, expires, meta] = [fingerprint, first_seen, expires, meta].map(|value| i32::try_from(value).ok());
            let (first_seen, expires) = (decode_time(origin_ms, first_seen?), decode_time(origin_ms, expires?));
            // As `dedup.result_kept` decides it.
            let result = request.result().filter(|result| !result.omitted && keep_results_ms != Some(0)).cloned();
            let bounded = result.is_some() && keep_results_ms.is_some();
            let record = Arc::new(record(request.token.fence.0, request_hash, fingerprint?, first_seen, expires, at_ms, meta?, result)?);
            Some(Reply::Done(FinishOutcome::Applied { record, replayed: false, at_ms, read_position, bounded }))
        };
        requests.iter().zip(rows).map_while(reply).collect()
    })
    .await
}

/// `read` gets the call's data, the home's time, the segment's origin and the read position.
async fn send<R>(
    call: &Call<'_>,
    verified: &Verified,
    sql: &str,
    params: &[&(dyn ToSql + Sync)],
    read: impl FnOnce(&[i64], i64, i64, ReadPosition) -> Vec<Reply<R>>,
) -> Replies<R> {
    let Some(values) = one(call.client, sql, params).await?.try_get::<_, Option<Vec<i64>>>(0).map_err(unreadable)? else {
        if let Some(topics) = verified_topics(call) {
            topics.lock().remove(&verified.policy.topic);
        }
        return Ok(None);
    };
    let (&[home_ms, origin_ms, as_of], data) = values.split_first_chunk().ok_or_else(mismatched_response)?;
    let incarnation = verified.incarnation;
    let replies = read(data, home_ms, origin_ms, ReadPosition { as_of, incarnation });
    Ok(Some(CallResult { value: Some(replies), status: "ok".into(), incarnation, home_ms }))
}
