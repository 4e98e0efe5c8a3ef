//! Definitions of state machines.

use std::collections::BTreeMap;

use dedup_core::Table;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::members;
use super::questions::WindowWord;

/// A machine. States, events and what is to be done are names of 1–64 letters, digits, `.`, `_` or `-`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MachinePut {
    /// Where every entity begins.
    #[schema(example = "created")]
    pub initial: String,
    /// States that nothing leads out of.
    #[serde(rename = "final", default)]
    #[schema(example = json!(["shipped", "cancelled"]))]
    pub finals: Vec<String>,
    /// From a state, by an event, to a state.
    #[schema(value_type = Object, example = json!({"created": {"pay": "paid", "cancel": "cancelled"}, "paid": {"ship": "shipped", "cancel": "cancelled"}}))]
    #[serde(deserialize_with = "members::table")]
    pub transitions: Table,
    /// In a state, for an event: what is to be done then (`compensate` of the answer). Told, never acted upon.
    #[serde(default, deserialize_with = "members::table")]
    #[schema(value_type = Object, example = json!({"paid": {"cancel": "refund"}}))]
    pub compensate: Table,
    /// The only events that an entity may begin with; any that leads out of the initial state if absent.
    pub begins_with: Option<Vec<String>>,
    /// `arrival` (default): first come, first served. `event_time`: by `occurred_at`, whenever they arrive.
    pub order: Option<String>,
    /// How long event ids are remembered: milliseconds or `"forever"`. Required, as of a topic.
    pub window_ms: WindowWord,
    /// How long an entity is kept after its last event once its state is final; at least, and if absent, `window_ms`.
    pub keep_final_ms: Option<WindowWord>,
    /// Latest events kept of each entity, 1–256; 64 if absent.
    pub history: Option<u64>,
    /// Given-up states: entities in the one count as in the other.
    #[serde(default, deserialize_with = "members::texts")]
    #[schema(value_type = Object, example = json!({}))]
    pub migrate: BTreeMap<String, String>,
    /// Stores every entity in this region, so entity names need no prefix. Fixed when the machine is created.
    pub pinned_region: Option<String>,
}

/// A machine.
#[derive(Debug, Serialize, ToSchema)]
pub struct MachineBody {
    /// Name.
    pub machine: String,
    /// Rises with every change; for `If-Match`.
    pub version: i64,
    /// Where every entity begins.
    pub initial: String,
    /// States that nothing leads out of.
    #[serde(rename = "final")]
    pub finals: Vec<String>,
    /// From a state, by an event, to a state.
    #[schema(value_type = Object)]
    pub transitions: Table,
    /// In a state, for an event: what is to be done then.
    #[schema(value_type = Object)]
    pub compensate: Table,
    /// The only events that an entity may begin with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub begins_with: Option<Vec<String>>,
    /// `arrival` or `event_time`.
    pub order: &'static str,
    /// Milliseconds or `"forever"`.
    pub window_ms: serde_json::Value,
    /// The same.
    pub keep_final_ms: serde_json::Value,
    /// Latest events kept of each entity.
    pub history: i32,
    /// Given-up states, each with the one that its entities count as.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub migrate: BTreeMap<String, String>,
    /// Version in each home; 0: none yet.
    pub homes: BTreeMap<String, i64>,
    /// The region that stores every entity, if the machine is pinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pinned_region: Option<String>,
}

/// All machines.
#[derive(Debug, Serialize, ToSchema)]
pub struct MachinesBody {
    /// By name.
    pub machines: Vec<MachineBody>,
}
