//! The batched SQL call that applies events to the entities (such as orders) that state machines track: `dedup.apply_events_v2` in
//! `functions/api/events.sql`.

use std::sync::Arc;

use deadpool_postgres::Client;
use dedup_core::{Digest, EventVerdict, Fence, Fingerprint, Order, Tier, Topic};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Error, Row};

use crate::batch::operation::{Call, LockHolder, Operation, Reply};
use crate::claims::decide_call::kind;
use crate::claims::request::Grant;
use crate::claims::response_rows::{read_record, sparse};
use crate::machines::types::{Effect, EntityEvents, Event, EventDecision};
use crate::metrics::StoreMetrics;
use crate::postgres::calls::{confirmed, mismatched_response, position_in, prepare, unreadable};
use crate::postgres::{CallError, CallResult, ReadPosition, classify};
use crate::rejection::RejectionKind;

/// Returns a row for each event, or one row if the status is not `ok`. Every row repeats the columns of the whole call, which `CallResult`
/// reads. `r.f` is the event's stored record, if it already had one. A new record returns only its fence, and stores its times as offsets
/// from the base time `origin_ms`.
const APPLY: &str = "
    SELECT a.status, a.as_of, a.incarnation, a.home_ms, a.confirmed, a.origin_ms, a.fences[r.ordinality] AS new_fence,
           r.verdict, r.replayed, r.from_state, r.to_state, r.version, r.at_ms AS applied_ms, r.state, r.compensate,
           r.changes::text, r.previous::text, r.owner, (r.f).*
      FROM dedup.apply_events_v2(
             p_home => $1, p_secret => $2, p_not_after => $3, p_machines => $4, p_revisions => $5,
             p_filters => $6, p_candidates => $7, p_locations => $8,
             p_events => ARRAY(SELECT (
               unnest($9::uuid[]), unnest($10::text[]), unnest($11::int[]), unnest($12::uuid[]), unnest($13::text[]),
               unnest($14::text[]), unnest($15::bigint[]), unnest($16::int[]), unnest($17::bigint[]), unnest($18::bigint[]),
               unnest($19::bigint[]), unnest($20::text[]))::dedup.incoming_event)) a
      LEFT JOIN unnest(a.results) WITH ORDINALITY r ON true /* dedup: events */";

/// For sizing batches. With event-time ordering, each event reads its entity's history, and this many rows cost as much as one new key.
const HISTORY_ROWS_PER_KEY: usize = 32;

type Responses = Vec<Result<EventDecision, RejectionKind>>;

/// Applies the events of one entity per request.
pub struct Apply;

impl Operation for Apply {
    type Request = EntityEvents;
    /// One for each event.
    type Response = Responses;
    type State = ();

    const NAME: &'static str = "events";
    const ALLOWS_EQUAL_KEYS: bool = true;

    fn digest(request: &EntityEvents) -> Digest {
        request.entity
    }

    fn topic(request: &EntityEvents) -> &Topic {
        &request.topic.topic
    }

    fn request_id(request: &EntityEvents) -> i64 {
        request.events.iter().fold(0, |all, event| all.rotate_left(7) ^ event.request.get())
    }

    fn kind(_: &EntityEvents) -> u32 {
        0
    }

    fn size(request: &EntityEvents) -> usize {
        let by_time = request.topic.policies.machine.as_deref().filter(|machine| machine.order == Order::EventTime);
        let history = by_time.map_or(0, |machine| usize::try_from(machine.history).unwrap_or_default());
        request.events.len() * (1 + history / HISTORY_ROWS_PER_KEY)
    }

    async fn prepare(client: &Client) -> Result<(), CallError> {
        prepare(client, APPLY).await.map(drop)
    }

    async fn call(call: &Call<'_, ()>, requests: &[&EntityEvents]) -> Result<CallResult<Vec<Reply<Responses>>>, CallError> {
        let rows = send(call, requests).await?;
        let first = confirmed(rows.first().ok_or_else(mismatched_response)?.clone())?;
        let replies = |read_position| {
            let mut rest = rows.as_slice();
            let reply = |request: &&EntityEvents| Some(read_reply(rest.split_off(..request.events.len())?, request, read_position));
            requests.iter().map_while(reply).collect()
        };
        CallResult::read(&first, replies).map_err(unreadable)
    }

    fn count(responses: &Responses, metrics: &StoreMetrics) {
        let lapsed =
            |response: &&EventDecision| !response.replayed && response.previous.as_ref().is_some_and(|previous| previous.ended == "lapsed");
        responses.iter().flatten().filter(lapsed).for_each(|_| metrics.takeover());
    }
}

async fn send(call: &Call<'_, ()>, requests: &[&EntityEvents]) -> Result<Vec<Row>, CallError> {
    let events: Vec<&Event> = requests.iter().flat_map(|request| &request.events).collect();
    let entities: Vec<&EntityEvents> = requests.iter().flat_map(|request| std::iter::repeat_n(*request, request.events.len())).collect();
    let mut machines = Vec::with_capacity(1);
    let positions: Vec<i32> = entities.iter().map(|e| position_in(&mut machines, (e.topic.topic.as_str(), e.topic.revision))).collect();
    let (names, revisions): (Vec<&str>, Vec<i64>) = machines.into_iter().unzip();
    let hits = call.filters.probe(events.iter().map(|event| &event.record));
    let params: [&(dyn ToSql + Sync); 20] = [
        &call.identity.home_id,
        &call.identity.secret_id,
        &call.not_after_ms,
        &names,
        &revisions,
        &hits.filters,
        &hits.items.iter().map(|item| events[*item].record.0).collect::<Vec<_>>(),
        &hits.locations,
        &entities.iter().map(|e| e.entity.0).collect::<Vec<_>>(),
        &entities.iter().map(|e| e.name.as_str()).collect::<Vec<_>>(),
        &positions,
        &events.iter().map(|e| e.record.0).collect::<Vec<_>>(),
        &events.iter().map(|e| e.event.as_str()).collect::<Vec<_>>(),
        &sparse(&events, |e| Some(e.event_id.as_str())),
        &events.iter().map(|e| e.request.get()).collect::<Vec<_>>(),
        &events.iter().map(|e| Fingerprint::to_stored(Some(e.fingerprint))).collect::<Vec<_>>(),
        &sparse(&events, |e| e.lease_ms),
        &sparse(&events, |e| e.expected_version),
        &sparse(&events, |e| e.occurred_ms),
        &sparse(&events, |e| e.owner.as_deref()),
    ];
    call.client.query(&prepare(call.client, APPLY).await?, &params).await.map_err(classify)
}

/// Reads the rows of one request's events.
fn read_reply(rows: &[Row], request: &EntityEvents, read_position: ReadPosition) -> Result<Reply<Responses>, Error> {
    let mut responses = Vec::with_capacity(rows.len());
    for (row, event) in rows.iter().zip(&request.events) {
        let verdict: &str = row.try_get("verdict")?;
        responses.push(match (EventVerdict::parse(verdict), verdict) {
            (Some(verdict), _) => Ok(read_response(row, verdict, request, event, read_position)?),
            (None, "unreadable") => Err(RejectionKind::StoreUnavailable),
            (None, "ahead") => Err(RejectionKind::EventAhead),
            (None, "contended") => return Ok(Reply::Locked(LockHolder::Service)),
            (None, _) => return Ok(Reply::Locked(LockHolder::Any)),
        });
    }
    Ok(Reply::Done(responses))
}

fn read_response(
    row: &Row,
    verdict: EventVerdict,
    request: &EntityEvents,
    event: &Event,
    read_position: ReadPosition,
) -> Result<EventDecision, Error> {
    let (from, to): (Option<String>, Option<String>) = (row.try_get("from_state")?, row.try_get("to_state")?);
    let (version, applied_ms): (Option<i64>, Option<i64>) = (row.try_get("version")?, row.try_get("applied_ms")?);
    let (record, at_ms, tier) = match (row.try_get("new_fence")?, applied_ms) {
        (Some(fence), Some(now_ms)) => {
            let grant = Grant {
                request_hash: event.request,
                fingerprint: Some(event.fingerprint),
                window: request.topic.window,
                lease_ms: event.lease_ms.filter(|_| verdict == EventVerdict::Applied),
                keep_until_ms: None,
            };
            (Some(Arc::new(grant.record(Fence(fence), now_ms, row.try_get("origin_ms")?))), now_ms, Tier::Warm)
        }
        _ => {
            let tier = if row.try_get::<_, Option<i32>>("kind")? == Some(kind::ARCHIVED) { Tier::Cold } else { Tier::Warm };
            (read_record(row, None)?, row.try_get::<_, Option<i64>>("at_ms")?.unwrap_or_default(), tier)
        }
    };
    // If the stored decision lacks its compensating action, the machine's definition applies.
    let defined = || Some(request.topic.policies.machine.as_ref()?.compensation(from.as_ref()?, &event.event).unwrap_or_default().into());
    let compensate = row.try_get::<_, Option<String>>("compensate")?.or_else(|| (verdict == EventVerdict::Applied).then(defined).flatten());
    Ok(EventDecision {
        verdict,
        replayed: row.try_get::<_, Option<bool>>("replayed")?.unwrap_or_default(),
        tier,
        effect: from.zip(version).zip(applied_ms).map(|((from, version), at_ms)| Effect { from, to, version, at_ms }),
        version,
        state: row.try_get("state")?,
        compensate,
        changes: row.try_get::<_, Option<&str>>("changes")?.and_then(|json| serde_json::from_str(json).ok()),
        record,
        digest: event.record,
        previous: row.try_get::<_, Option<&str>>("previous")?.and_then(|json| serde_json::from_str(json).ok()),
        owner: row.try_get("owner")?,
        at_ms,
        read_position,
    })
}
