//! The request and response types of state machines. An entity, such as one order, is in one of its machine's states, and events move it to
//! the next.
//!
//! A machine can order events by the time at which they occurred. An event is then late if it arrives after one that occurred later.
//! A compensating action, such as `refund`, is a name from the machine's definition. The service returns it and never runs it.

use std::sync::Arc;

use dedup_core::{Digest, EventVerdict, Fingerprint, Fold, Key, Machine, Record, RequestHash, StoredResult, Tier, TopicPolicy};

use crate::claims::decision::Previous;
use crate::claims::request::RequestIdentity;
use crate::postgres::ReadPosition;

/// A parsed request to apply one event.
#[derive(Debug, Clone)]
pub struct EventQuery<'a> {
    /// The entity's key, which selects the home.
    pub entity: Key<'a>,
    /// The event's name.
    pub event: &'a str,
    /// Identifies the event within its entity.
    pub event_id: &'a str,
    /// Request id.
    pub request: RequestIdentity,
    /// When the event occurred, in ms, by its producer's clock.
    pub occurred_ms: Option<i64>,
    /// If set, the event is applied only if the entity has this version.
    pub expected_version: Option<i64>,
    /// If set, the request also claims the event's follow-up work, with a lease of this many ms.
    pub lease_ms: Option<i64>,
    /// The name of the claiming worker.
    pub owner: Option<&'a str>,
}

/// Events of one entity, which are applied in order and in one transaction.
#[derive(Debug, Clone)]
pub struct EntityEvents {
    /// The digest (hash) of the entity's key.
    pub entity: Digest,
    /// The entity's key.
    pub name: Key<'static>,
    /// The home's own copy of the machine's topic.
    pub topic: Arc<TopicPolicy>,
    /// At least one.
    pub events: Vec<Event>,
}

/// An event as it is sent to the home.
#[derive(Debug, Clone)]
pub struct Event {
    /// The digest of the event's record.
    pub record: Digest,
    /// The event's name.
    pub event: String,
    /// The event's id.
    pub event_id: String,
    /// The hash of the request id. The service generates an id if the caller sent none.
    pub request: RequestHash,
    /// The fingerprint of the event's name, which detects an id that is reused for a different event.
    pub fingerprint: Fingerprint,
    /// When the event occurred, in ms.
    pub occurred_ms: Option<i64>,
    /// The version that the entity must have.
    pub expected_version: Option<i64>,
    /// The lease of the follow-up work, in ms.
    pub lease_ms: Option<i64>,
    /// The name of the claiming worker.
    pub owner: Option<String>,
}

/// The effect that an event had when it was recorded. It never changes, so it can be cached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effect {
    /// The entity's state before the event.
    pub from: String,
    /// The state after the event, or `None` if the event was skipped.
    pub to: Option<String>,
    /// The entity's version after the event.
    pub version: i64,
    /// When the event was recorded, in ms of the home's time.
    pub at_ms: i64,
}

/// An event's decision as the caches hold it, in the result of the event's record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedEvent {
    /// The event's effect.
    pub effect: Effect,
    /// The compensating action that the machine defines for the event, or an empty string. `None` if only the home can respond to a replay
    /// or a duplicate: the event has [`Changes`], or an earlier release wrote the entry.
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

/// The result of applying an event.
#[derive(Debug, Clone)]
pub struct EventDecision {
    /// The verdict.
    pub verdict: EventVerdict,
    /// Whether an earlier attempt with the same request id got this verdict.
    pub replayed: bool,
    /// The tier that decided.
    pub tier: Tier,
    /// The event's effect, or `None` if it had none or the effect is no longer stored.
    pub effect: Option<Effect>,
    /// The entity's version, if the event was not recorded.
    pub version: Option<i64>,
    /// The entity's state, if the event's effect does not determine it.
    pub state: Option<String>,
    /// The compensation that was stored with the decision, or an empty string. `None`: the machine's definition applies.
    pub compensate: Option<String>,
    /// How a late event changes the outcomes of later events.
    pub changes: Option<Box<Changes>>,
    /// The event's record, if it has one.
    pub record: Option<Arc<Record>>,
    /// The digest of the event's record.
    pub digest: Digest,
    /// The previous attempt, if the verdict is `applied` after a release or an expired lease.
    pub previous: Option<Box<Previous>>,
    /// The owner of the claim on the follow-up work.
    pub owner: Option<Box<str>>,
    /// The home's time of the decision in ms, or an upper bound if a cache decided.
    pub at_ms: i64,
    /// The point in the home's history at which the record was read.
    pub read_position: ReadPosition,
}

/// How a late event changes the outcomes of events that occurred after it.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Deserialize)]
pub struct Changes {
    /// Events that were applied and are now skipped.
    pub overturned: Vec<ChangedEvent>,
    /// Events that were skipped and are now applied.
    pub now_applied: Vec<ChangedEvent>,
    /// Events that now start from a different state, but are still applied or still skipped.
    #[serde(default)]
    pub changed: Vec<ChangedEvent>,
}

/// An event whose outcome a late event has changed.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
pub struct ChangedEvent {
    /// The event's id.
    pub event_id: String,
    /// The event's name.
    pub event: String,
    /// The compensation that the machine defines for the event in its new starting state.
    pub compensate: Option<String>,
}

/// An entity as stored in its home.
#[derive(Debug, Clone)]
pub struct Entity {
    /// The number of events recorded.
    pub version: i64,
    /// Its state.
    pub state: String,
    /// When the last event was recorded, in ms.
    pub changed_ms: i64,
    /// With event-time ordering, the state before the oldest retained event. `None` if no transition preceded it.
    pub settled_state: Option<String>,
    /// Its latest events, by version.
    pub events: Vec<PastEvent>,
}

/// An event in an entity's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastEvent {
    /// The event's name.
    pub event: String,
    /// The event's id.
    pub event_id: Option<String>,
    /// When the event occurred, in ms.
    pub occurred_ms: Option<i64>,
    /// The event's effect.
    pub effect: Effect,
}

impl Entity {
    /// Sorts the events by event time, and recomputes the effect of each in that order.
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
    fn a_cached_event_decodes_to_the_same_value() {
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
