//! The SQL call for checks and claims: `dedup.decide_v4` in `functions/api/decide_batch.sql`, or `dedup.fallback_decide_v1` in a home that
//! decides in place of the key's own.
//!
//! A key is sent as its digest (hash). To grant it is to store its record and return `first`.
//!
//! A topic is "verified" once the home has checked that this instance has its current settings. The home then returns a version of its own
//! state, and skips that check for later calls that send the same version (`verified.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use deadpool_postgres::Client;
use dedup_core::{Digest, Fence, Fingerprint, KeepKey, Record, Tier, Topic, TopicPolicy, Verdict, Window, decode_time};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Error, Row};

use super::request::HomeRequest;
use super::response_rows::{StoredRows, is_blocked, query, read_record, read_result, sparse};
use super::verified::{VerifiedState, Version};
use crate::batch::operation::{self, LockHolder, Operation, Reply};
use crate::claims::decision::Decision;
use crate::home::filter_set::FilterHits;
use crate::metrics::StoreMetrics;
use crate::postgres::calls::{array, prepare, record, unreadable};
use crate::postgres::{CallError, CallResult, CommittedWrite, ReadPosition};
use crate::rejection::RejectionKind;
use crate::tools::sabotage;

const DECIDE: &str = "SELECT * FROM dedup.decide_v4(
    p_home => $1, p_secret => $2, p_not_after => $3, p_topics => $4, p_revisions => $5, p_filters => $6, p_candidates => $7,
    p_locations => $8, p_digests => $9, p_request_hashes => $10, p_windows => $11, p_fingerprints => $12, p_topic_of => $13,
    p_leases => $14, p_first_until => $15, p_keep_until => $16, p_groups => $17, p_keys => $18, p_owners => $19,
    p_version => $20, p_server_start => $21, p_incarnation => $22, p_topic_ids => $23, p_last_grant => $24, p_keeps_keys => $25,
    p_is_shared => $26, p_expects_new => $27) /* dedup: decide */";
/// The statement builds the rows from arrays, because the driver would need five round trips to learn a composite type.
const FALLBACK_DECIDE: &str = "SELECT * FROM dedup.fallback_decide_v1(
    p_home => $1, p_secret => $2, p_not_after => $3, p_topics => $4, p_revisions => $5, p_filters => $6, p_candidates => $7,
    p_locations => $8, p_digests => $9::uuid[], p_requests => ARRAY(SELECT (
        unnest($9::uuid[]), unnest($10::bigint[]), unnest($11::bigint[]), unnest($12::int[]), unnest($13::int[]),
        unnest($14::bigint[]), unnest($15::bigint[]), unnest($16::bigint[]),
        unnest($17::text[]), unnest($18::text[]), unnest($19::text[]))::dedup.request),
    p_for => $20) /* dedup: decide */";

/// A call skips the search for existing records once the last `PROBE_UNTIL_CALLS` × (its size) keys were all new. The search costs a
/// quarter as much as the insert. If the call has a duplicate after all, the home repeats the insert, and the count restarts.
const PROBE_UNTIL_CALLS: usize = 16;
/// A caller's batch of this many claims gets its own call. That costs less than the later clean-up that it avoids (`prefers_own_calls`).
const OWN_CALL_FROM: usize = 64;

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

type Call<'a> = operation::Call<'a, State>;

/// What earlier calls have shown about a home.
#[derive(Default)]
pub struct State {
    verified: VerifiedState<VerifiedTopic>,
    new_keys_in_a_row: AtomicUsize,
}

impl State {
    fn count_new_keys(&self, new: usize, all: usize) {
        if new == all {
            self.new_keys_in_a_row.fetch_add(new, Ordering::Relaxed);
        } else {
            self.new_keys_in_a_row.store(0, Ordering::Relaxed);
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct VerifiedTopic {
    /// Changes with every change of the home's copy of the topic.
    revision: i64,
    id: i32,
    /// No record of the topic expires after this time. The home keeps this bound in `dedup.topic_use`, to know if the topic can be deleted.
    used_until_ms: i64,
}

impl VerifiedTopic {
    /// Returns the last time at which a key with this window can be granted and still expire by `used_until_ms`. After that, the home must
    /// raise the bound.
    fn last_grant_ms(self, window: Window) -> i64 {
        if self.used_until_ms == i64::MAX { i64::MAX } else { self.used_until_ms - window.to_stored() }
    }
}

pub struct Decide;

impl Operation for Decide {
    type Request = HomeRequest;
    type Response = Decision;
    type State = State;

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

    /// The home stores the groups, keys and owners of a call's claims together, several to a row. Such a row is deleted at once only if one
    /// call completes all its claims. Otherwise `text_sweep.rs` deletes it later, which costs about as much as the claims did.
    fn prefers_own_calls(requests: &[HomeRequest]) -> bool {
        requests.len() >= OWN_CALL_FROM && requests[0].lease_ms.is_some()
    }

    async fn prepare(client: &Client) -> Result<(), CallError> {
        prepare(client, DECIDE).await.map(drop)
    }

    async fn call(call: &Call<'_>, requests: &[&HomeRequest]) -> Result<CallResult<Vec<Reply<Decision>>>, CallError> {
        let hits = call.filters.probe(requests.iter().map(|request| &request.digest));
        let topics = CallTopics::new(requests);
        let (last, rows) = send(call, requests, &topics, &hits).await?;
        let replies = |read_position| {
            if is_blocked(&last)? {
                return Ok(requests.iter().map(|_| Reply::Blocked).collect());
            }
            let fences: Vec<Option<i64>> = array(&last, "fences")?;
            let (new_keys, is_new) = (fences.iter().flatten().count(), |item: &&usize| matches!(fences.get(**item), Some(Some(_))));
            call.filters.count_new_keys(new_keys, hits.items.iter().filter(is_new).count());
            let mut done = StoredRows::default();
            if requests[0].key_home.is_none() {
                topics.remember(call, &last)?;
                call.state.count_new_keys(new_keys, requests.len());
                done = StoredRows::read(&last, "done")?;
            }
            let (now_ms, origin_ms) = (last.try_get("at_ms")?, last.try_get("origin_ms")?);
            // To keep the response small, a new key has only a fence (fencing token), and a duplicate without a stored result has only an
            // entry in `done`. Every other key has a row.
            let reply = |(item, request): (usize, &&HomeRequest)| match (fences.get(item)?, &rows[item]) {
                (Some(fence), _) => Some(Ok(Reply::Done(request.granted(Fence(*fence), now_ms, origin_ms, read_position)))),
                (None, Some(row)) => Some(read_reply(row, request, read_position)),
                (None, None) => {
                    let record = Arc::new(done_record(done.get(item)?, origin_ms)?);
                    Decision::unchanged(request.digest, &record, &request.terms(), now_ms, Tier::Warm, read_position)
                        .map(Reply::Done)
                        .map(Ok)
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

    /// Returns what the home has verified, if that includes the revision of every topic.
    fn verified(&self, call: &Call<'_>) -> Option<(Version, Vec<VerifiedTopic>)> {
        let (version, topics) = call.state.verified.get(call.identity, self.policies.iter().map(|policy| &policy.topic))?;
        topics.iter().zip(&self.policies).all(|(topic, policy)| topic.revision == policy.revision).then_some((version, topics))
    }

    /// Remembers the topics if the call's last row says that it has verified them.
    fn remember(&self, call: &Call<'_>, last: &Row) -> Result<(), Error> {
        let Some(used_until) = last.try_get::<_, Option<Vec<i64>>>("used_until")? else { return Ok(()) };
        let topics = self.policies.iter().zip(array(last, "topic_ids")?).zip(used_until);
        let topics =
            topics.map(|((policy, id), used_until_ms)| (&policy.topic, VerifiedTopic { revision: policy.revision, id, used_until_ms }));
        call.state.verified.remember(call.identity, last, topics)
    }
}

async fn send(
    call: &Call<'_>,
    requests: &[&HomeRequest],
    topics: &CallTopics<'_>,
    hits: &FilterHits<'_>,
) -> Result<(Row, Vec<Option<Row>>), CallError> {
    let key_home = requests[0].key_home.as_ref().map(|home| home.name.as_str());
    // A fallback home needs every key for its journal, the list of grants that it must deliver to the key's home.
    let sends_key = |request: &HomeRequest| key_home.is_some() || request.topic.keep_key != KeepKey::Never;
    let common: [&(dyn ToSql + Sync); 19] = [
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
    ];
    if key_home.is_some() {
        return query(call.client, FALLBACK_DECIDE, &[&common[..], &[&key_home]].concat(), requests.len()).await;
    }
    let (version, verified) = topics.verified(call).unzip();
    let last_grant_ms = |verified: &Vec<VerifiedTopic>| {
        requests.iter().zip(&topics.indexes).map(|(request, index)| verified[*index].last_grant_ms(request.window)).min()
    };
    let own: [&(dyn ToSql + Sync); 8] = [
        &version.map(|version| version.id),
        &version.map(|version| version.server_start),
        &version.map(|version| version.incarnation),
        &verified.as_ref().map(|verified| verified.iter().map(|topic| topic.id).collect::<Vec<_>>()),
        &verified.as_ref().and_then(last_grant_ms),
        &sparse(&topics.policies, |policy| (policy.keep_key == KeepKey::Always).then_some(true)),
        &call.is_shared,
        &(call.state.new_keys_in_a_row.load(Ordering::Relaxed) >= requests.len() * PROBE_UNTIL_CALLS),
    ];
    query(call.client, DECIDE, &[&common[..], &own].concat(), requests.len()).await
}

/// Decodes a completed record from `dedup.batch_decision_row.done`. Its times are offsets from the base time `origin_ms`. `expires` is the
/// end of its window, `ends` the time of completion, and `meta` holds its state, flags and attempt number.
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
