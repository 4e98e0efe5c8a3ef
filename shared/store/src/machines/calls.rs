//! Events of state machines, and entities.

use std::collections::HashMap;
use std::sync::Arc;

use deadpool_postgres::Client;
use dedup_core::{Digest, EventVerdict, Fingerprint, Order, Tier};
use tokio_postgres::Row;

use crate::batch::operation::LockHolder;
use crate::home::filter_set::{FilterHits, FilterSet};
use crate::machines::types::{Changes, Effect, Entity, EntityEvents, Event, EventAnswer, PastEvent};
use crate::postgres::CallError;
use crate::postgres::calls::rows::{Facts, array};
use crate::postgres::calls::{CallResult, Identity, confirmed, mismatched_response, one, position_in, prepare, unreadable};
use crate::{Previous, ReadPosition, RejectionKind};

const APPLY: &str = "SELECT *, dedup.confirmed_v1() AS confirmed FROM dedup.apply_events_v1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21) /* dedup: events */";

/// What the home said of one event.
#[derive(Debug)]
pub enum Applied {
    /// A verdict.
    Answer(Box<EventAnswer>),
    /// None, for another reason than the next one: an archive cannot be read, or the event is not valid.
    Refused(RejectionKind),
    /// Somebody's open transaction holds the entity.
    Busy(LockHolder),
}

/// Makes the connection know the statement of [`call_apply`].
pub async fn prepare_apply(client: &Client) -> Result<(), CallError> {
    prepare(client, APPLY).await.map(drop)
}

/// An event, and whose it is.
type Of<'a> = (&'a EntityEvents, &'a Event);

/// Applies events of entities, sorted by digest; those of one stand together. Answers in the same order.
pub async fn call_apply(
    client: &Client,
    who: &Identity,
    not_after_ms: i64,
    asks: &[&EntityEvents],
    filters: &FilterSet,
) -> Result<CallResult<Vec<Vec<Applied>>>, CallError> {
    // What is the only event of its entity, where the order of arrival counts, can share a statement with its like.
    let is_alone = |i: usize| {
        let (ask, before, after) = (asks[i], i.checked_sub(1).and_then(|i| asks.get(i)), asks.get(i + 1));
        let order = ask.topic.policies.machine.as_ref().map(|machine| machine.order);
        ask.events.len() == 1
            && order == Some(Order::Arrival)
            && [before, after].into_iter().flatten().all(|other| other.entity != ask.entity)
    };
    let (alone, rest): (Vec<usize>, Vec<usize>) = (0..asks.len()).partition(|i| is_alone(*i));
    let all: Vec<Of<'_>> = alone.iter().chain(&rest).flat_map(|i| asks[*i].events.iter().map(|event| (asks[*i], event))).collect();

    let mut machines: Vec<(&str, i64)> = Vec::with_capacity(1);
    let topic: Vec<i32> = all.iter().map(|(ask, _)| position_in(&mut machines, (ask.topic.topic.as_str(), ask.topic.revision))).collect();
    let (names, revisions): (Vec<&str>, Vec<i64>) = machines.into_iter().unzip();
    let FilterHits { filters: used, items, locations: maybe_place } = filters.probe(all.iter().map(|(_, event)| &event.record));
    let maybe_item: Vec<i32> = items.iter().map(|item| i32::try_from(item + 1).expect("batches are small")).collect();
    let row = one(
        client,
        APPLY,
        &[
            &who.home_id,
            &who.secret_id.as_slice(),
            &not_after_ms,
            &used,
            &names,
            &revisions,
            &i32::try_from(alone.len()).expect("batches are small"),
            &topic,
            &column(&all, |(ask, _)| ask.entity.0),
            &column(&all, |(ask, _)| ask.name.as_str()),
            &column(&all, |(_, event)| event.record.0),
            &column(&all, |(_, event)| event.event.as_str()),
            &column(&all, |(_, event)| event.event_id.as_deref()),
            &column(&all, |(_, event)| event.request.get()),
            &column(&all, |(_, event)| Fingerprint::to_stored(Some(event.fingerprint))),
            &column(&all, |(_, event)| event.lease_ms),
            &column(&all, |(_, event)| event.expected_version),
            &column(&all, |(_, event)| event.occurred_ms),
            &column(&all, |(_, event)| event.owner.as_deref()),
            &maybe_item,
            &maybe_place,
        ],
    )
    .await?;
    let row = confirmed(row)?;
    let called = CallResult::read(&row, |read_position| read_applied(&row, read_position, &all)).map_err(unreadable)?;
    if called.value.iter().flatten().any(Option::is_none) {
        return Err(mismatched_response());
    }
    Ok(called.map(|answers| {
        let mut answers = answers.into_iter().flatten();
        // Back to the order of the asks.
        let mut sorted: Vec<Vec<Applied>> = asks.iter().map(|_| Vec::new()).collect();
        for i in alone.into_iter().chain(rest) {
            sorted[i] = answers.by_ref().take(asks[i].events.len()).collect();
        }
        sorted
    }))
}

fn column<'a, T>(all: &[Of<'a>], of: impl Fn(&Of<'a>) -> T) -> Vec<T> {
    all.iter().map(of).collect()
}

/// What few events have, by their number.
#[derive(Default, serde::Deserialize)]
struct Extras {
    compensate: Option<String>,
    changes: Option<Changes>,
    previous: Option<Previous>,
    owner: Option<Box<str>>,
}

fn read_applied(row: &Row, read_position: ReadPosition, all: &[Of<'_>]) -> Result<Vec<Option<Applied>>, tokio_postgres::Error> {
    let mut extras: HashMap<usize, Extras> =
        row.try_get::<_, Option<&str>>("extras")?.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let facts = Facts::read(row)?;
    let (n, verdict): (Vec<i32>, Vec<Option<&str>>) = (array(row, "n")?, array(row, "verdict")?);
    let replayed: Vec<Option<bool>> = array(row, "replayed")?;
    let (from, to): (Vec<Option<&str>>, Vec<Option<&str>>) = (array(row, "from_state")?, array(row, "to_state")?);
    let (version, at): (Vec<Option<i64>>, Vec<Option<i64>>) = (array(row, "version")?, array(row, "applied_ms")?);
    let (state, kind): (Vec<Option<&str>>, Vec<Option<i32>>) = (array(row, "state")?, array(row, "kind")?);
    let mut answers: Vec<Option<Applied>> = all.iter().map(|_| None).collect();
    for (i, n) in n.iter().enumerate() {
        let n = usize::try_from(*n).unwrap_or_default();
        let (Some(word), Some((ask, event))) = (verdict[i], all.get(n.wrapping_sub(1))) else { continue };
        let Some(verdict) = EventVerdict::parse(word) else {
            answers[n - 1] = Some(match word {
                "unreadable" => Applied::Refused(RejectionKind::StoreUnavailable),
                "ahead" => Applied::Refused(RejectionKind::EventAhead),
                "contended" => Applied::Busy(LockHolder::Service),
                _ => Applied::Busy(LockHolder::Any),
            });
            continue;
        };
        let effect = || Some(Effect { from: from[i]?.to_owned(), to: to[i].map(str::to_owned), version: version[i]?, at_ms: at[i]? });
        let untaken = matches!(verdict, EventVerdict::Rejected | EventVerdict::Conflict | EventVerdict::Stale);
        let Extras { compensate, changes, previous, owner } = extras.remove(&n).unwrap_or_default();
        // The home omits it for most new events, and decided them by this revision of the machine.
        let defined = || Some(ask.topic.policies.machine.as_ref()?.compensation(from[i]?, &event.event).unwrap_or_default().to_owned());
        let compensate = compensate.or_else(|| (verdict == EventVerdict::Applied).then(defined).flatten());
        answers[n - 1] = Some(Applied::Answer(Box::new(EventAnswer {
            verdict,
            replayed: replayed[i].unwrap_or_default(),
            tier: if kind[i] == Some(ARCHIVED) { Tier::Cold } else { Tier::Warm },
            effect: if untaken { None } else { effect() },
            version: version[i],
            state: state[i].map(str::to_owned),
            compensate,
            changes: changes.map(Box::new),
            record: if untaken { None } else { facts.record(i).map(Arc::new) },
            digest: event.record,
            previous: previous.map(Box::new),
            owner,
            at_ms: facts.at_ms(i),
            read_position,
        })));
    }
    Ok(answers)
}

/// Of a fact: found in an archive.
const ARCHIVED: i32 = 6;

/// Reads one entity; `None`: there is none.
pub async fn call_entity(client: &Client, who: &Identity, entity: Digest) -> Result<CallResult<Option<Entity>>, CallError> {
    let sql = "SELECT *, dedup.confirmed_v1() AS confirmed FROM dedup.entity_v1($1, $2, $3) /* dedup: entity */";
    let row = confirmed(one(client, sql, &[&who.home_id, &who.secret_id.as_slice(), &entity.0]).await?)?;
    read_entity(&row).map_err(unreadable)
}

fn read_entity(row: &Row) -> Result<CallResult<Option<Entity>>, tokio_postgres::Error> {
    let status: String = row.try_get("status")?;
    let mut answers = (status == "ok").then_some(None);
    if let Some(entity_version) = row.try_get::<_, Option<i64>>("entity_version")? {
        let (version, event): (Vec<Option<i64>>, Vec<Option<String>>) = (array(row, "version")?, array(row, "event")?);
        let event_id: Vec<Option<String>> = array(row, "event_id")?;
        let (from, to): (Vec<Option<String>>, Vec<Option<String>>) = (array(row, "from_state")?, array(row, "to_state")?);
        let (at, occurred): (Vec<Option<i64>>, Vec<Option<i64>>) = (array(row, "applied_ms")?, array(row, "occurred_ms")?);
        let past = (0..version.len()).filter_map(|i| {
            let effect = Effect { from: from[i].clone()?, to: to[i].clone(), version: version[i]?, at_ms: at[i]? };
            Some(PastEvent { event: event[i].clone()?, event_id: event_id[i].clone(), occurred_ms: occurred[i], effect })
        });
        answers = Some(Some(Entity {
            version: entity_version,
            state: row.try_get("state")?,
            changed_ms: row.try_get("changed_ms")?,
            settled_state: row.try_get("settled_state")?,
            events: past.collect(),
        }));
    }
    Ok(CallResult { value: answers, status, as_of: 0, incarnation: row.try_get("incarnation")?, home_ms: row.try_get("home_ms")? })
}

/// Returns the digest of the event claim that claim lists show with `key`.
pub async fn call_event_claim(client: &Client, machine: &str, key: &str) -> Result<Option<Digest>, CallError> {
    let row = one(client, "SELECT dedup.event_claim_v1($1, $2) /* dedup: event claim */", &[&machine, &key]).await?;
    Ok(row.try_get::<_, Option<_>>(0).map_err(unreadable)?.map(Digest))
}
