//! Requests and responses for looking up a key, and for forgetting it: deleting its record, so that it gets `first` again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Names one record of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RecordRef {
    /// The key, as `<region>:<rest>`.
    pub key: String,
    /// The consumer group. `None` uses the group `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The reason for the audit log. Required to forget or force-release a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The fencing token that the record must still have. With it, a repeated or late action changes nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<String>,
    /// Lets a forget with a `fence` remove a key that is in progress, in doubt or exhausted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Makes a forget report what it would do, and change nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl RecordRef {
    /// Creates a reference to the record of `key` in the default group.
    pub fn new(key: impl Into<String>) -> Self {
        Self { key: key.into(), ..Self::default() }
    }
}

/// The stored state of a key, as returned by a lookup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lookup {
    /// The key's state in its home, such as `done` or `in_doubt`.
    pub state: Option<String>,
    /// The full key.
    pub key: Option<String>,
    /// The home that owns it.
    pub home_region: Option<String>,
    /// Other fields of the response: timestamps, fence, owner, result and the state in each storage tier, such as Redis.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

/// The result of forgetting a key.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Forgotten {
    /// Whether there was a record.
    pub removed: bool,
    /// Whether an earlier request with the same fence had already forgotten the key.
    pub replayed: bool,
    /// The status per region: `done`, or `pending` if its caches have not been cleared yet.
    pub regions: BTreeMap<String, String>,
    /// Per region, the instances that are out of contact. They may return `duplicate` from their caches until they reconnect.
    pub unheard: BTreeMap<String, Vec<String>>,
    /// Other fields of the response.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}
