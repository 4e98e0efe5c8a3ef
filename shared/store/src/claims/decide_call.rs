//! The call for checks and claims: [`DECIDE`], or `dedup.fallback_decide_v1` in a home that decides in place of the key's own.
//!
//! A key is sent as its digest (hash). To grant it is to store its record and return `first`.

use std::sync::Arc;

use deadpool_postgres::Client;
use dedup_core::{Digest, Fence, Fingerprint, KeepKey, Record, Tier, Topic, TopicPolicy, Verdict, decode_time};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Error, Row};
use uuid::Uuid;

use super::direct::{Call, DECIDE, Response};
use super::home_state::{HomeState, KnownState, TopicState};
use super::request::HomeRequest;
use super::response_rows::{StoredRows, is_blocked, query, read_record, read_result, sparse};
use crate::batch::operation::{LockHolder, Operation, Reply};
use crate::claims::decision::Decision;
use crate::home::filter_set::FilterHits;
use crate::metrics::StoreMetrics;
use crate::postgres::calls::{array, prepare, record, unreadable};
use crate::postgres::{CallError, CallResult, CommittedWrite, ReadPosition};
use crate::rejection::RejectionKind;
use crate::tools::sabotage;

/// The statement builds the rows from arrays, because the driver would need five round trips to learn a composite type.
const FALLBACK_DECIDE: &str = "SELECT * FROM dedup.fallback_decide_v1(
    p_home => $1, p_secret => $2, p_not_after => $3, p_topics => $4, p_revisions => $5, p_filters => $6, p_candidates => $7,
    p_locations => $8, p_digests => $9::uuid[], p_requests => ARRAY(SELECT (
        unnest($9::uuid[]), unnest($10::bigint[]), unnest($11::bigint[]), unnest($12::int[]), unnest($13::int[]),
        unnest($14::bigint[]), unnest($15::bigint[]), unnest($16::bigint[]),
        unnest($17::text[]), unnest($18::text[]), unnest($19::text[]))::dedup.request),
    p_for => $20) /* dedup: decide */";

/// What the home did with a key. `functions/base/codes.sql` explains each code.
pub mod kind {
    pub const FOUND: i32 = 0;
    pub const GRANTED: i32 = 1;
    pub const RENEWED: i32 = 2;
    pub const CONTENDED: i32 = 4;
    pub const UNREADABLE: i32 = 5;
    pub const ARCHIVED: i32 = 6;
    pub const ABSENT: i32 = 7;
    pub const ELSEWHERE: i32 = 8;
}

pub struct Decide;

impl Operation for Decide {
    type Request = HomeRequest;
    type Response = Decision;
    type State = KnownState;

    const NAME: &'static str = "decide";

    fn digest(request: &HomeRequest) -> Digest {
        request.digest
    }

    fn topic(request: &HomeRequest) -> &Topic {
        &request.topic.topic
    }

    fn request_id(request: &HomeRequest) -> i64 {
        request.request_hash.get()
    }

    /// 0 in the key's own home. In a fallback home, 1 + the id of the key's home.
    fn kind(request: &HomeRequest) -> u32 {
        request.key_home.as_ref().map_or(0, |home| u32::from(home.id.0) + 1)
    }

    fn can_share(request: &HomeRequest) -> bool {
        request.key_home.is_none()
    }

    async fn prepare(client: &Client) -> Result<(), CallError> {
        prepare(client, DECIDE.general).await.map(drop)
    }

    async fn call(call: &Call<'_>, requests: &[&HomeRequest]) -> Result<CallResult<Vec<Reply<Decision>>>, CallError> {
        let hits = call.filters.probe(requests.iter().map(|request| &request.digest));
        let (Response { last, rows, is_direct }, origin_ms) = send(call, requests, &hits).await?;
        let replies = |read_position| {
            let direct = if is_direct { Settled::read(&last, requests.len(), origin_ms)? } else { Settled::default() };
            let general = Settled::read_general(&last)?;
            let (is_blocked, is_new) = (is_blocked(&last)?, |item: &usize| direct.fence(*item).or(general.fence(*item)).is_some());
            call.filters.count_new_keys((0..requests.len()).filter(is_new).count(), hits.items.iter().copied().filter(is_new).count());
            let reply = |(item, request): (usize, &&HomeRequest)| {
                let settled = direct.decision(item, request, read_position).or_else(|| general.decision(item, request, read_position));
                match (settled, &rows[item]) {
                    (Some(decision), _) => Some(Ok(Reply::Done(decision))),
                    (None, Some(row)) => Some(read_reply(row, request, read_position)),
                    (None, None) => is_blocked.then_some(Ok(Reply::Blocked)),
                }
            };
            requests.iter().enumerate().map_while(reply).collect()
        };
        CallResult::read(&last, replies).map_err(unreadable)
    }

    fn derive(earlier: &Decision, request: &HomeRequest) -> Option<Decision> {
        if sabotage::injects_bug("followers-inherit") && earlier.verdict == Verdict::First {
            return Some(earlier.clone());
        }
        earlier.for_next_request(&request.terms())
    }

    fn is_in_progress(decision: &Decision) -> bool {
        decision.verdict == Verdict::InProgress
    }

    fn write(request: &HomeRequest, decision: &Decision) -> Option<CommittedWrite> {
        (decision.verdict == Verdict::First && request.key_home.is_none()).then(|| CommittedWrite::of(request.digest, &decision.record))
    }

    fn count(decision: &Decision, metrics: &StoreMetrics) {
        let is_grant = decision.verdict == Verdict::First && !decision.replayed;
        if is_grant && decision.previous.as_ref().is_some_and(|previous| previous.ended == "lapsed") {
            metrics.takeover();
        }
    }
}

/// The distinct topics of a call.
struct CallTopics<'a> {
    policies: Vec<&'a Arc<TopicPolicy>>,
    /// By request, the index of its topic.
    indexes: Vec<usize>,
}

impl<'a> CallTopics<'a> {
    fn new(requests: &[&'a HomeRequest]) -> Self {
        let mut policies: Vec<&Arc<TopicPolicy>> = Vec::new();
        let index_of = |request: &&'a HomeRequest| {
            policies.iter().position(|policy| Arc::ptr_eq(policy, &request.topic)).unwrap_or_else(|| {
                policies.push(&request.topic);
                policies.len() - 1
            })
        };
        let indexes = requests.iter().map(index_of).collect();
        Self { policies, indexes }
    }

    /// Returns the home's state and its copies of the topics, if the direct statement can use them: the copies are those that the requests
    /// have used, and the probed Bloom filters cover all of the home's older keys.
    fn direct_state(&self, call: &Call<'_>, filters: &[Uuid]) -> Option<(i32, Arc<HomeState>, Vec<TopicState>)> {
        let (home, topics) = call.state.get(call.identity, self.policies.iter().map(|policy| &policy.topic))?;
        let is_current = topics.iter().zip(&self.policies).all(|(topic, policy)| topic.revision == policy.revision && topic.revision > 0);
        let is_covered = home.filter_ids.iter().all(|id| id.is_some_and(|id| filters.contains(&id)));
        Some((home.segment.filter(|_| is_current && is_covered)?, home, topics))
    }
}

/// Returns the response, and the base time of the rows that the direct statement has read or written.
async fn send(call: &Call<'_>, requests: &[&HomeRequest], hits: &FilterHits<'_>) -> Result<(Response, i64), CallError> {
    let topics = CallTopics::new(requests);
    let key_home = requests[0].key_home.as_ref().map(|home| home.name.as_str());
    // A fallback home needs every key for its journal, the list of grants that it must deliver to the key's home.
    let sends_key = |request: &HomeRequest| key_home.is_some() || request.topic.keep_key != KeepKey::Never;
    let params: [&(dyn ToSql + Sync); 20] = [
        &call.identity.home_id,
        &call.identity.secret_id,
        &call.not_after_ms,
        &topics.policies.iter().map(|policy| policy.topic.as_str()).collect::<Vec<_>>(),
        &topics.policies.iter().map(|policy| policy.revision).collect::<Vec<_>>(),
        &(!hits.filters.is_empty()).then_some(hits.filters),
        &sparse(&hits.items, |item| Some(requests[*item].digest.0)),
        &(!hits.locations.is_empty()).then_some(&hits.locations),
        &requests.iter().map(|r| r.digest.0).collect::<Vec<_>>(),
        &requests.iter().map(|r| r.request_hash.get()).collect::<Vec<_>>(),
        &requests.iter().map(|r| r.window.to_stored()).collect::<Vec<_>>(),
        &requests.iter().map(|r| Fingerprint::to_stored(r.fingerprint)).collect::<Vec<_>>(),
        &topics.indexes.iter().map(|index| i32::try_from(index + 1).expect("calls are small")).collect::<Vec<_>>(),
        &sparse(requests, |r| r.lease_ms),
        &sparse(requests, |r| r.limits.first_until_ms),
        &sparse(requests, |r| r.limits.keep_until_ms),
        &sparse(requests, |r| Some(r.readable.as_ref()?.group.as_str())),
        &sparse(requests, |r| Some(r.readable.as_ref().filter(|_| sends_key(r))?.key.as_str())),
        &sparse(requests, |r| r.readable.as_ref()?.owner.as_deref()),
        if key_home.is_some() { &key_home } else { &call.is_shared },
    ];
    if key_home.is_some() {
        let (last, rows) = query(call.client, FALLBACK_DECIDE, &params, requests.len()).await?;
        return Ok((Response { last, rows, is_direct: false }, 0));
    }
    let Some((segment, home, states)) = topics.direct_state(call, hits.filters) else {
        return Ok((DECIDE.send(call, &params, None, requests.len()).await?, 0));
    };
    let with_topics = || requests.iter().zip(topics.indexes.iter().map(|index| states[*index]));
    // The general function stores kept keys, applies minimum expiries, and searches older segments and archives.
    let mut grantable: Vec<_> =
        with_topics().map(|(r, topic)| (!topic.keeps_keys && r.limits.keep_until_ms.is_none()).then_some(r.digest.0)).collect();
    hits.items.iter().for_each(|item| grantable[*item] = None);
    let topic_ids: Vec<_> = with_topics().map(|(r, topic)| r.lease_ms.map(|_| topic.id)).collect();
    let last_grant_ms = with_topics()
        .flat_map(|(r, topic)| [topic.last_grant_ms(r.window), r.limits.first_until_ms.map_or(i64::MAX, |until| until - 1)])
        .fold(call.not_after_ms, i64::min);
    let more: [&(dyn ToSql + Sync); 8] = [
        &home.version,
        &home.server_start(),
        &home.incarnation,
        &home.origin_ms,
        &home.fence_prefix,
        &grantable,
        &topic_ids.iter().any(Option::is_some).then_some(&topic_ids),
        &last_grant_ms,
    ];
    Ok((DECIDE.send(call, &params, Some((segment, &more)), requests.len()).await?, home.origin_ms))
}

/// The keys that have no row in the response, which keeps it small: new keys, and duplicates without a stored result.
#[derive(Default)]
struct Settled {
    /// By request, the fence (fencing token) of a new key.
    fences: Vec<Option<i64>>,
    done: StoredRows<8>,
    now_ms: i64,
    origin_ms: i64,
}

impl Settled {
    fn read(last: &Row, requests: usize, origin_ms: i64) -> Result<Self, Error> {
        let mut fences = vec![None; requests];
        for (position, fence) in array::<i32>(last, "direct_items")?.into_iter().zip(array(last, "direct_fences")?) {
            if let Some(slot) = usize::try_from(position - 1).ok().and_then(|item| fences.get_mut(item)) {
                *slot = Some(fence);
            }
        }
        let now_ms = last.try_get::<_, Option<i64>>("direct_ms")?.unwrap_or_default();
        Ok(Self { fences, done: StoredRows::read(last, "done")?, now_ms, origin_ms })
    }

    fn read_general(last: &Row) -> Result<Self, Error> {
        let fences: Vec<Option<i64>> = array(last, "fences")?;
        if fences.is_empty() {
            return Ok(Self::default());
        }
        Ok(Self { fences, done: StoredRows::default(), now_ms: last.try_get("at_ms")?, origin_ms: last.try_get("origin_ms")? })
    }

    fn fence(&self, item: usize) -> Option<Fence> {
        self.fences.get(item).copied().flatten().map(Fence)
    }

    fn decision(&self, item: usize, request: &HomeRequest, read_position: ReadPosition) -> Option<Decision> {
        if let Some(fence) = self.fence(item) {
            return Some(request.granted(fence, self.now_ms, self.origin_ms, read_position));
        }
        let record = Arc::new(done_record(self.done.get(item)?, self.origin_ms)?);
        Decision::unchanged(request.digest, &record, &request.terms(), self.now_ms, Tier::Warm, read_position)
    }
}

/// Decodes a completed record from the column `done`. Its times are offsets from the base time `origin_ms`. `expires` is the end of its
/// window, `ends` the time of completion, and `meta` holds its state, flags and attempt number.
fn done_record([_, fence, request_hash, fingerprint, first_seen, expires, ends, meta]: [i64; 8], origin_ms: i64) -> Option<Record> {
    let time = |stored: i64| Some(decode_time(origin_ms, stored.try_into().ok()?));
    record(fence, request_hash, fingerprint.try_into().ok()?, time(first_seen)?, time(expires)?, time(ends)?, meta.try_into().ok()?, None)
}

/// Reads the row of a key that is neither new nor a duplicate in `done`.
fn read_reply(row: &Row, request: &HomeRequest, read_position: ReadPosition) -> Result<Reply<Decision>, Error> {
    let at_ms = row.try_get::<_, Option<i64>>("at_ms")?.unwrap_or_default();
    let previous = row.try_get::<_, Option<&str>>("previous")?.and_then(|json| serde_json::from_str(json).ok());
    let decision = |verdict, record| Decision::new(verdict, request.digest, record, at_ms, read_position);
    Ok(match (row.try_get("kind")?, read_record(row, read_result(row)?)?) {
        (kind::GRANTED, Some(record)) => Reply::Done(Decision { previous, ..decision(Verdict::First, record) }),
        (kind @ (kind::FOUND | kind::RENEWED | kind::ARCHIVED), Some(record)) => {
            let tier = if kind == kind::ARCHIVED { Tier::Cold } else { Tier::Warm };
            // The row has no verdict, so the instance applies the home's rules to the record. If they say that the record must change,
            // although the home has left it alone, `Locked` causes a retry, which is safe.
            let Some(mut found) = Decision::unchanged(request.digest, &record, &request.terms(), at_ms, tier, read_position) else {
                return Ok(Reply::Locked(LockHolder::Any));
            };
            match found.verdict {
                Verdict::First => (found.owner, found.previous) = (row.try_get("owner")?, previous),
                Verdict::InProgress => found.owner = row.try_get("owner")?,
                Verdict::InDoubt | Verdict::Exhausted => found.previous = previous,
                _ => {}
            }
            Reply::Done(found)
        }
        (kind::ABSENT, _) => {
            let first_until_ms = request.limits.first_until_ms;
            Reply::Done(Decision { first_until_ms, ..decision(Verdict::OutsideWindow, Arc::new(Record::absent())) })
        }
        (kind::UNREADABLE, _) => Reply::Rejected(RejectionKind::StoreUnavailable),
        (kind::ELSEWHERE, _) => Reply::Rejected(RejectionKind::NotHere),
        (kind::CONTENDED, _) => Reply::Locked(LockHolder::Service),
        _ => Reply::Locked(LockHolder::Any),
    })
}
