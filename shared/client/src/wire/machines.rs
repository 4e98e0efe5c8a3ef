//! State machine definitions, events and entities. An entity, such as one order, has a state that events change as its machine defines.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::request::HasRequestId;
use crate::open_enum::open_enum;
use crate::{Advice, Detail, Previous, Window, broker, new_request_id};

/// A table of the form `{state: {event: value}}`, where the value is the next state or a compensating action.
pub type Transitions = BTreeMap<String, BTreeMap<String, String>>;

/// The definition of a state machine. Unset fields use the service's defaults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// The initial state of every entity.
    pub initial: String,
    /// The final states, which have no outgoing transitions.
    #[serde(rename = "final", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub finals: BTreeSet<String>,
    /// The only events that may create an entity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub begins_with: Option<BTreeSet<String>>,
    /// The order in which events are applied: `arrival` or `event_time`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<String>,
    /// How long event ids are retained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window_ms: Option<Window>,
    /// How long an entity is kept once its state is final.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_final_ms: Option<Window>,
    /// The number of recent events retained per entity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<u64>,
    /// The transitions, as `{state: {event: next_state}}`.
    pub transitions: Transitions,
    /// Compensating actions, as `{state: {event: action}}`. The service returns the action and never runs it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub compensate: Transitions,
    /// Replacements for removed states, as `{old_state: new_state}`. Entities in the old state are treated as being in the new one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub migrate: BTreeMap<String, String>,
    /// Any other setting of the machine.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// A stored state machine.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MachineView {
    /// Its name.
    pub machine: String,
    /// The version, which increases with every change.
    pub version: u64,
    /// The version in each home, or 0 if the home does not have the machine yet.
    #[serde(default)]
    pub homes: BTreeMap<String, u64>,
    /// Its definition.
    #[serde(flatten)]
    pub definition: Machine,
}

/// The state machines that the caller may access.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct Machines {
    /// The machines, sorted by name.
    pub machines: Vec<MachineView>,
}

/// An event to apply to an entity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Event {
    /// The entity's key, as `<region>:<rest>`.
    pub entity: String,
    /// The event's name in the state machine.
    pub event: String,
    /// The id that deduplicates the event within its entity, usually the message id.
    pub event_id: String,
    /// A random id for this attempt. If `None`, the client generates one per call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// When the event happened, in milliseconds since 1970.
    #[serde(rename = "occurred_at", skip_serializing_if = "Option::is_none")]
    pub occurred_at_ms: Option<u64>,
    /// Applies the event only if the entity has this version. 0 means that the entity must not exist yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_version: Option<u64>,
    /// Also claims the work that follows the event, with a lease of this many milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// The owner of that claim. `None` sends `<host>:<process id>`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

impl Event {
    /// Creates an event with an id and defaults for all other fields.
    pub fn new(entity: impl Into<String>, event: impl Into<String>, event_id: impl Into<String>) -> Self {
        Self { entity: entity.into(), event: event.into(), event_id: event_id.into(), ..Self::default() }
    }
}

impl HasRequestId for Event {
    fn with_request_id(&self) -> Cow<'_, Self> {
        match self.request_id {
            Some(_) => Cow::Borrowed(self),
            None => Cow::Owned(Self { request_id: Some(new_request_id()), ..self.clone() }),
        }
    }
}

/// Several events for one state machine. The events of each entity are applied in order and atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct EventBatch {
    /// The owner for items that do not set one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The lease for items that do not set one, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// The level of detail of each result. `None` returns all fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<Detail>,
    /// At most 1,000 items.
    pub items: Vec<Event>,
}

open_enum! {
    /// The service's decision on an event.
    EventVerdict {
        /// The event caused a transition.
        Applied = "applied",
        /// The event was already applied.
        Duplicate = "duplicate",
        /// The event was already applied, and another worker holds the claim on the work that follows it.
        InProgress = "in_progress",
        /// The event id was already used for a different event.
        Mismatch = "mismatch",
        /// The event is not allowed in the entity's state.
        Rejected = "rejected",
        /// The entity's version differs from `expected_version`.
        Conflict = "conflict",
        /// With `order: event_time`: the event is not allowed at its position in the history.
        Skipped = "skipped",
        /// With `order: event_time`: the event is older than the retained history.
        Stale = "stale",
    }
}

/// The response to an event. With `detail: verdict`, only [`EventAnswer::verdict`] is set.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct EventAnswer {
    /// The decision on the event.
    pub verdict: EventVerdict,
    /// Whether this is a replay of the response to an earlier request with the same request id.
    #[serde(default)]
    pub replayed: bool,
    /// The entity's state before the event.
    pub from: Option<String>,
    /// The entity's state after the event.
    pub to: Option<String>,
    /// The entity's version after the event, or its current version if the event was not recorded.
    pub version: Option<u64>,
    /// The entity's current state, if this event did not determine it.
    pub state: Option<String>,
    /// The compensating action that the machine defines for this event in this state. A duplicate returns it too.
    pub compensate: Option<String>,
    /// With `order: event_time`: whether later events were already recorded.
    #[serde(default)]
    pub late: bool,
    /// Later events that were applied but are no longer valid. Undo their effects.
    #[serde(default)]
    pub overturned: Vec<EventName>,
    /// Later events that were skipped but now apply.
    #[serde(default)]
    pub now_applied: Vec<EventName>,
    /// Later events that now occur in a different state, and remain applied or skipped as before.
    #[serde(default)]
    pub changed: Vec<EventName>,
    /// The token that completes, releases or extends the claim on the work that follows the event.
    pub claim_token: Option<String>,
    /// The claim's fencing token, which increases with each new owner and sorts as text.
    pub fence: Option<String>,
    /// The claim's attempt number, starting at 1.
    pub attempt: Option<u64>,
    /// The attempt before this one.
    pub previous: Option<Previous>,
    /// How long to wait before a retry, in milliseconds.
    pub retry_after_ms: Option<u64>,
    /// Other fields of the response.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

impl EventAnswer {
    /// Returns what to do with the message once the work that follows the event is done. `rejected` and `conflict` yield `Hold`, because a
    /// later delivery may succeed. Dead-letter the message yourself if they persist.
    pub fn advice(&self) -> Advice {
        broker::for_event(self)
    }
}

/// A later event that was affected by a late one.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct EventName {
    /// Its id.
    pub event_id: String,
    /// The event's name.
    pub event: String,
    /// The compensating action that the machine defines for the event in the state where it now occurs.
    pub compensate: Option<String>,
}

/// The state and recent history of an entity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entity {
    /// Its name.
    pub entity: String,
    /// The entity's home region.
    pub home_region: Option<String>,
    /// The current state, or `None` if the entity does not exist.
    pub state: Option<String>,
    /// The number of recorded events.
    pub version: u64,
    /// Whether the state is final.
    #[serde(rename = "final", default)]
    pub is_final: bool,
    /// When the last event was recorded.
    pub changed_at: Option<String>,
    /// The latest events, in the machine's `order`.
    #[serde(default)]
    pub events: Vec<PastEvent>,
}

/// An event in an entity's history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastEvent {
    /// The event's name.
    pub event: String,
    /// Its id, if it had one.
    pub event_id: Option<String>,
    /// The entity's version after the event was recorded.
    pub version: u64,
    /// The state before the event.
    pub from: String,
    /// The state after the event, or `None` if it was skipped.
    pub to: Option<String>,
    /// When the event was recorded.
    pub at: Option<String>,
    /// When the event happened, if the request specified it.
    pub occurred_at: Option<String>,
}
