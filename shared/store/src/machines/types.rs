//! Events of state machines on their way to the home, and what became of them.

use std::sync::Arc;

use dedup_core::{Digest, EventVerdict, Fingerprint, Fold, Key, Machine, Record, RequestHash, StoredResult, Tier, TopicPolicy};

use crate::claims::decision::Previous;
use crate::claims::request::RequestIdentity;
use crate::postgres::ReadPosition;

/// One event, parsed.
#[derive(Debug, Clone)]
pub struct EventQuery<'a> {
    /// What it happened to; names the home.
    pub entity: Key<'a>,
    /// What happened.
    pub event: &'a str,
    /// Names this event of this entity.
    pub event_id: &'a str,
    /// Request id.
    pub request: RequestIdentity,
    /// When it happened, by its producer, ms.
    pub occurred_ms: Option<i64>,
    /// Apply it only if this is the entity's version.
    pub expected_version: Option<i64>,
    /// Claims the work after it for so many ms.
    pub lease_ms: Option<i64>,
    /// Who does.
    pub owner: Option<&'a str>,
}

/// Events of one entity, in their order: applied in one transaction, or none of them.
#[derive(Debug, Clone)]
pub struct EntityEvents {
    /// Identity of the entity.
    pub entity: Digest,
    /// Its name.
    pub name: Key<'static>,
    /// The home's own copy of the machine's topic.
    pub topic: Arc<TopicPolicy>,
    /// At least one.
    pub events: Vec<Event>,
}

/// One event.
#[derive(Debug, Clone)]
pub struct Event {
    /// Identity of its record.
    pub record: Digest,
    /// What happened.
    pub event: String,
    /// Its id.
    pub event_id: String,
    /// The request; made by the service where the caller gave none.
    pub request: RequestHash,
    /// Of what happened: under one id no other event may come.
    pub fingerprint: Fingerprint,
    /// When it happened, ms.
    pub occurred_ms: Option<i64>,
    /// Version to be met.
    pub expected_version: Option<i64>,
    /// Lease of the work after it, ms.
    pub lease_ms: Option<i64>,
    /// Who claims that.
    pub owner: Option<String>,
}

/// What an event did when it was taken in. It never changes, so caches may hold it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effect {
    /// The state in which it met its entity.
    pub from: String,
    /// Where it led; `None`: nowhere, it was skipped.
    pub to: Option<String>,
    /// The entity's version by it.
    pub version: i64,
    /// Home time, ms.
    pub at_ms: i64,
}

/// An event's decision as the caches hold it, in the result of the event's record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedEvent {
    /// What the event did.
    pub effect: Effect,
    /// The event's compensation, or an empty string. `None` if only the home can answer a replay or a duplicate: the event has
    /// lists, or the entry stems from an earlier version.
    pub replay: Option<String>,
}

impl CachedEvent {
    /// Encodes it with one field per line.
    pub fn to_result(&self) -> StoredResult {
        let Effect { from, to, version, at_ms } = &self.effect;
        let mut body = format!("{version}\n{at_ms}\n{from}\n{}", to.as_deref().unwrap_or_default());
        body.extend(self.replay.iter().flat_map(|compensate| ["\n", compensate]));
        StoredResult {
            status: None,
            media_type: None,
            headers: String::new(),
            body: Some(body.into_bytes()),
            omitted: false,
            keep_until_ms: None,
        }
    }

    /// Decodes the result of [`CachedEvent::to_result`].
    pub fn from_result(result: &StoredResult) -> Option<Self> {
        let mut lines = std::str::from_utf8(result.body.as_deref()?).ok()?.split('\n');
        let (version, at_ms, from, to) = (lines.next()?, lines.next()?, lines.next()?, lines.next()?);
        let to = Some(to).filter(|to| !to.is_empty()).map(str::to_owned);
        let effect = Effect { version: version.parse().ok()?, at_ms: at_ms.parse().ok()?, from: from.to_owned(), to };
        Some(Self { effect, replay: lines.next().map(str::to_owned) })
    }
}

/// What became of an event.
#[derive(Debug, Clone)]
pub struct EventAnswer {
    /// The verdict.
    pub verdict: EventVerdict,
    /// The same request was told so before.
    pub replayed: bool,
    /// Where it was found.
    pub tier: Tier,
    /// What the event did; `None`: nothing, or its entity knows it no more.
    pub effect: Option<Effect>,
    /// Version of the entity, where the event was not taken in.
    pub version: Option<i64>,
    /// State of the entity, where the event did not decide it.
    pub state: Option<String>,
    /// The compensation that was stored with the decision, or an empty string. `None`: the machine's definition applies.
    pub compensate: Option<String>,
    /// What a late event changes for later ones.
    pub changes: Option<Box<Changes>>,
    /// The event's record, if it has one.
    pub record: Option<Arc<Record>>,
    /// Identity of that.
    pub digest: Digest,
    /// With `applied` after a release or lapse.
    pub previous: Option<Box<Previous>>,
    /// Who is at the work after the event.
    pub owner: Option<Box<str>>,
    /// Home time of the judgement, ms (an upper bound in the cached tiers).
    pub at_ms: i64,
    /// When the record was read.
    pub read_position: ReadPosition,
}

/// What a late event changes for events that happened after it.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Deserialize)]
pub struct Changes {
    /// Were applied, and are not any more.
    pub overturned: Vec<TimedId>,
    /// Were skipped, and are applied now.
    pub now_applied: Vec<TimedId>,
    /// Meet another state now, and are applied, or skipped, as before.
    #[serde(default)]
    pub changed: Vec<TimedId>,
}

/// An event by its names.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
pub struct TimedId {
    /// Its id.
    pub event_id: String,
    /// What happened.
    pub event: String,
    /// What the machine wants to be done about it in the state that it meets now.
    pub compensate: Option<String>,
}

/// An entity, as its home has it.
#[derive(Debug, Clone)]
pub struct Entity {
    /// Events taken in.
    pub version: i64,
    /// Its state.
    pub state: String,
    /// When the last event was taken in, ms.
    pub changed_ms: i64,
    /// By event time: the state before all events that are kept; `None`: nothing had led anywhere.
    pub settled_state: Option<String>,
    /// Its latest events, by version.
    pub events: Vec<PastEvent>,
}

/// An event that was taken in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastEvent {
    /// What happened.
    pub event: String,
    /// Its id.
    pub event_id: Option<String>,
    /// When it happened, ms.
    pub occurred_ms: Option<i64>,
    /// What it did.
    pub effect: Effect,
}

impl Entity {
    /// By event time: puts the events in their order, and says of each what it does now.
    #[must_use]
    pub fn in_event_time(mut self, machine: &Machine) -> Self {
        self.events.sort_by(|a, b| (a.occurred_ms, &a.event_id).cmp(&(b.occurred_ms, &b.event_id)));
        let Fold { steps, .. } = machine.fold(self.settled_state.as_deref(), self.events.iter().map(|event| event.event.as_str()));
        let steps: Vec<_> = steps.into_iter().map(|(from, to)| (from.to_owned(), to.map(str::to_owned))).collect();
        for (event, (from, to)) in self.events.iter_mut().zip(steps) {
            event.effect = Effect { from, to, ..event.effect.clone() };
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_event_did_survives_its_cache() {
        for to in [Some("paid".to_owned()), None] {
            let effect = Effect { from: "created".into(), to, version: 4, at_ms: 1_797_000_000_123 };
            for replay in [None, Some(String::new()), Some("refund".to_owned())] {
                let cached = CachedEvent { effect: effect.clone(), replay };
                assert_eq!(CachedEvent::from_result(&cached.to_result()), Some(cached));
            }
        }
        let other = StoredResult {
            status: None,
            media_type: None,
            headers: "{}".into(),
            body: Some(b"{}".to_vec()),
            omitted: false,
            keep_until_ms: None,
        };
        assert_eq!(CachedEvent::from_result(&other), None);
    }
}
