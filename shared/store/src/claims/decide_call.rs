//! The SQL call for checks and claims: `dedup.decide_v3` in `functions/api/instances.sql`.

use std::sync::Arc;

use deadpool_postgres::Client;
use dedup_core::{Digest, Fence, Fingerprint, Record, Tier, Topic, Verdict};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Error, Row};

use super::fast_path::{self, Call, VerifiedTopics};
use super::request::HomeRequest;
use super::response_rows::{query, read_record, read_result, sparse};
use crate::batch::operation::{LockHolder, Operation, Reply};
use crate::claims::decision::Decision;
use crate::home::filter_set::FilterHits;
use crate::metrics::StoreMetrics;
use crate::postgres::calls::{array, position_in, prepare, unreadable};
use crate::postgres::{CallError, CallResult, ReadPosition, Write};
use crate::rejection::RejectionKind;
use crate::tools::sabotage;

/// The statement builds the rows from arrays, because the driver would need five round trips to learn a composite type.
macro_rules! statement {
    ($function:literal, $more:literal) => {
        concat!(
            "SELECT * FROM ",
            $function,
            "(p_home => $1, p_secret => $2, p_not_after => $3, p_topics => $4, p_revisions => $5, p_filters => $6,
              p_candidates => $7, p_locations => $8, p_digests => $9::uuid[], p_requests => ARRAY(SELECT (
                unnest($9::uuid[]), unnest($10::bigint[]), unnest($11::bigint[]), unnest($12::int[]), unnest($13::int[]),
                unnest($14::bigint[]), unnest($15::bigint[]), unnest($16::bigint[]),
                unnest($17::text[]), unnest($18::text[]), unnest($19::text[]))::dedup.request)",
            $more,
            ") /* dedup: decide */"
        )
    };
}
const DECIDE: &str = statement!("dedup.decide_v3", "");
const FALLBACK_DECIDE: &str = statement!("dedup.fallback_decide_v1", ", p_for => $20");

/// The codes of `functions/base/codes.sql`.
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
    type State = VerifiedTopics;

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

    fn kind(request: &HomeRequest) -> u32 {
        request.key_home.as_ref().map_or(0, |home| u32::from(home.id.0) + 1)
    }

    async fn prepare(client: &Client) -> Result<(), CallError> {
        prepare(client, DECIDE).await.map(drop)
    }

    async fn call(call: &Call<'_>, requests: &[&HomeRequest]) -> Result<CallResult<Vec<Reply<Decision>>>, CallError> {
        let hits = call.filters.probe(requests.iter().map(|request| &request.digest));
        if let Some(result) = fast_path::decide(call, requests, &hits).await? {
            return Ok(result);
        }
        let (last, rows) = send(call, requests, &hits).await?;
        let replies = |read_position| {
            let fences: Vec<Option<i64>> = array(&last, "fences")?;
            let (new_keys, is_new) = (fences.iter().flatten().count(), |item: &&usize| matches!(fences.get(**item), Some(Some(_))));
            call.filters.count_new_keys(new_keys, hits.items.iter().filter(is_new).count());
            fast_path::remember(call, &last, requests[0], new_keys == requests.len())?;
            let (now_ms, origin_ms) = (last.try_get("at_ms")?, last.try_get("origin_ms")?);
            let reply = |((request, fence), row): ((&&HomeRequest, &Option<i64>), &Option<Row>)| match fence {
                Some(fence) => Some(Ok(Reply::Done(request.granted(Fence(*fence), now_ms, origin_ms, read_position)))),
                None => row.as_ref().map(|row| read_reply(row, request, read_position)),
            };
            requests.iter().zip(&fences).zip(&rows).map_while(reply).collect()
        };
        CallResult::read(&last, replies).map_err(unreadable)
    }

    fn derive(earlier: &Decision, request: &HomeRequest) -> Option<Decision> {
        if sabotage::is("followers-inherit") && earlier.verdict == Verdict::First {
            return Some(earlier.clone());
        }
        earlier.for_next_request(&request.terms())
    }

    fn is_in_progress(decision: &Decision) -> bool {
        decision.verdict == Verdict::InProgress
    }

    fn write(request: &HomeRequest, decision: &Decision) -> Option<Write> {
        (decision.verdict == Verdict::First && request.key_home.is_none()).then(|| Write::of(request.digest, &decision.record))
    }

    fn count(decision: &Decision, metrics: &StoreMetrics) {
        if !decision.replayed && decision.previous.as_ref().is_some_and(|previous| previous.ended == "lapsed") {
            metrics.takeover();
        }
    }
}

async fn send(call: &Call<'_>, requests: &[&HomeRequest], hits: &FilterHits<'_>) -> Result<(Row, Vec<Option<Row>>), CallError> {
    let mut topics = Vec::new();
    let topic_positions: Vec<i32> = requests.iter().map(|r| position_in(&mut topics, (r.topic.topic.as_str(), r.topic.revision))).collect();
    let (names, revisions): (Vec<&str>, Vec<i64>) = topics.into_iter().unzip();
    let key_home = requests.first().and_then(|request| request.key_home.as_ref()).map(|home| home.name.as_str());
    let params: [&(dyn ToSql + Sync); 20] = [
        &call.identity.home_id,
        &call.identity.secret_id,
        &call.not_after_ms,
        &names,
        &revisions,
        &hits.filters,
        &hits.items.iter().map(|item| requests[*item].digest.0).collect::<Vec<_>>(),
        &hits.locations,
        &requests.iter().map(|r| r.digest.0).collect::<Vec<_>>(),
        &requests.iter().map(|r| r.request_hash.get()).collect::<Vec<_>>(),
        &requests.iter().map(|r| r.window.to_stored()).collect::<Vec<_>>(),
        &requests.iter().map(|r| Fingerprint::to_stored(r.fingerprint)).collect::<Vec<_>>(),
        &topic_positions,
        &sparse(requests, |r| r.lease_ms),
        &sparse(requests, |r| r.limits.first_until_ms),
        &sparse(requests, |r| r.limits.keep_until_ms),
        &sparse(requests, |r| Some(r.texts.as_ref()?.group.as_str())),
        &sparse(requests, |r| Some(r.texts.as_ref()?.key.as_str())),
        &sparse(requests, |r| r.texts.as_ref()?.owner.as_deref()),
        &key_home,
    ];
    let (sql, params) = if key_home.is_some() { (FALLBACK_DECIDE, &params[..]) } else { (DECIDE, &params[..19]) };
    query(call.client, sql, params, requests.len()).await
}

/// Reads the row of a key that was not simply new.
fn read_reply(row: &Row, request: &HomeRequest, read_position: ReadPosition) -> Result<Reply<Decision>, Error> {
    let at_ms = row.try_get::<_, Option<i64>>("at_ms")?.unwrap_or_default();
    let previous = row.try_get::<_, Option<&str>>("previous")?.and_then(|json| serde_json::from_str(json).ok());
    let decision = |verdict, record| Decision::new(verdict, request.digest, record, at_ms, read_position);
    Ok(match (row.try_get("kind")?, read_record(row, read_result(row)?)?) {
        (kind::GRANTED, Some(record)) => Reply::Done(Decision { previous, ..decision(Verdict::First, record) }),
        (kind @ (kind::FOUND | kind::RENEWED | kind::ARCHIVED), Some(record)) => {
            let tier = if kind == kind::ARCHIVED { Tier::Cold } else { Tier::Warm };
            // The home applied the same rule. Should the two ever disagree, a retry is safe.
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
