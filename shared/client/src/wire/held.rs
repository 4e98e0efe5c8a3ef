//! Requests and responses for finding keys, and for resolving held keys in bulk. A key is held while it is in doubt or exhausted (out of
//! attempts), and an operator resolves it by deciding its outcome.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Problem;

/// A request to resolve held keys of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ResolveBatch {
    /// `succeeded`, `failed` or `retry`.
    #[serde(rename = "as")]
    pub outcome: String,
    /// The reason, for the audit log.
    pub reason: String,
    /// The group of the items that name none. `None` uses the group `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Only report what would happen.
    pub dry_run: bool,
    /// At most 1,000 items.
    pub items: Vec<ResolveItem>,
}

/// A key to resolve. Set either `key` or `record`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ResolveItem {
    /// The key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The group of `key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The record's id: the field `record` in the list of open claims. It also identifies a key whose text is not stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record: Option<String>,
    /// The fencing token from the list of open claims. If the key has another one by now, the key is not resolved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<String>,
}

/// What happened to each key of a [`ResolveBatch`].
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ResolvedBatch {
    /// One result per item, in request order.
    pub results: Vec<ResolveResult>,
    /// The number of items per status, and of the items that failed: `invalid`, or `undecided` if they were valid.
    pub counts: BTreeMap<String, u64>,
}

/// What happened to one key. It has either a status or a problem.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ResolveResult {
    /// `resolved`, `would_resolve` (in a dry run), `already_resolved`, `not_held`, or `changed` (the key has another fence).
    pub status: Option<String>,
    /// The key's state before the request.
    pub state: Option<String>,
    /// The full key, if it is known.
    pub key: Option<String>,
    /// Its group, if it is known.
    pub group: Option<String>,
    /// Other homes that may hold the key and did not respond.
    pub incomplete: Vec<String>,
    /// Why the item has no status.
    pub problem: Option<Problem>,
}

/// A search for a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FindKey {
    /// The key, as a consumer sends it.
    pub key: String,
    /// `None` searches all topics that the caller may use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// `None` searches the group `default` and the known groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// The records of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FoundKey {
    /// Sorted by topic and group.
    pub matches: Vec<KeyMatch>,
    /// The number of pairs of topic and group that were searched.
    pub searched: u64,
    /// Whether the search reached its limit.
    pub truncated: bool,
    /// Unreachable homes, whose records are missing.
    pub incomplete: Vec<String>,
}

/// One record of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct KeyMatch {
    /// Its topic.
    pub topic: String,
    /// Its group.
    pub group: String,
    /// The full key.
    pub key: String,
    /// The key's home region.
    pub home_region: String,
    /// The state that a lookup returns.
    pub state: String,
}
