//! Request and response bodies for topics and their policies.
//!
//! A record is a key's stored state. A held key cannot run because it is in doubt (its outcome is unknown) or exhausted (out of attempts),
//! and a change "frees" it if it lets it run again.

use std::collections::BTreeMap;

use dedup_store::{SettingChanges, Unfinished};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::claims::WindowValue;

/// The policy of a topic.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PutTopicRequest {
    /// How long keys are retained, in milliseconds or `"forever"`. Required.
    pub window_ms: WindowValue,
    /// Lease for claims that do not specify one, in milliseconds. Default: 30,000.
    pub lease_ms: Option<u64>,
    /// Longest lease that a claim may request, in milliseconds. Default: 86,400,000.
    pub lease_max_ms: Option<u64>,
    /// Which records also store the key text: `open` (default; open and released claims), `always` or `never`.
    pub keep_key: Option<String>,
    /// Region prefix for keys that have none. Such a key is stored as `<default_region>:<key>`. Fixed when the topic is created.
    pub default_region: Option<String>,
    /// How long a result is kept after completion, in milliseconds; at most the window. 0 stores no results. Default: until the record is
    /// archived or expires.
    pub keep_results_ms: Option<u64>,
    /// `any` (default) accepts every key. `issued` accepts only keys that the service issued for this topic.
    pub keys: Option<String>,
    /// Time within which an issued key must first be used, in milliseconds. Default: 1,800,000.
    pub token_lifetime_ms: Option<u64>,
    /// Maximum number of attempts per key. Default: 0 (unlimited).
    pub max_attempts: Option<u64>,
    /// `enforce` (default) or `observe`. With `observe`, every request gets `first`, and the real verdict is in `would_be`.
    pub mode: Option<String>,
    /// Which region decides. `strong` (default): only the key's home region, so requests fail while it is unreachable. `available`: the
    /// serving region decides while the home region is unreachable. `eventual`: the serving region always decides. `/v1/conflicts` lists
    /// the keys that two regions accepted.
    pub consistency: Option<String>,
    /// Stores every key in this region and treats keys as opaque text, so they need no prefix. Fixed when the topic is created.
    pub pinned_region: Option<String>,
    /// What happens after a release of the kind `failed`, or an expired lease. `retry` (default) lets the next claim run. `hold` returns
    /// `in_doubt` until it is verified or resolved, and needs the consistency `strong`. Required if the topic has `hold`.
    pub on_failure: Option<String>,
}

/// A topic and its policy.
#[derive(Debug, Serialize, ToSchema)]
pub struct TopicResponse {
    /// Topic name.
    pub topic: String,
    /// Version number, which increases with every change. Use it in `If-Match`.
    pub version: i64,
    /// How long keys are retained, in milliseconds or `"forever"`.
    pub window_ms: serde_json::Value,
    /// Default lease, in milliseconds.
    pub lease_ms: i64,
    /// Longest lease that a claim may request, in milliseconds.
    pub lease_max_ms: i64,
    /// Which records also store the key text: `open`, `always` or `never`.
    pub keep_key: &'static str,
    /// Region prefix for keys that have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_region: Option<String>,
    /// How long results are kept, in milliseconds. If absent, until the record is archived or expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_results_ms: Option<i64>,
    /// Which keys are accepted: `any` or `issued`.
    pub keys: &'static str,
    /// Time within which an issued key must first be used, in milliseconds.
    pub token_lifetime_ms: i64,
    /// Maximum number of attempts per key. 0 means unlimited.
    pub max_attempts: i32,
    /// `enforce` or `observe`.
    pub mode: &'static str,
    /// `strong`, `available` or `eventual`.
    pub consistency: &'static str,
    /// Version stored in each home region. 0 if the region does not have it yet.
    pub homes: BTreeMap<String, i64>,
    /// True if the topic was migrated from release 0.1.0-alpha: a key with an unknown prefix also gets the `default_region`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub legacy_keys: Option<bool>,
    /// The region that stores every key, if the topic is pinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pinned_region: Option<String>,
    /// What happens after a release of the kind `failed`, or an expired lease: `retry` or `hold`.
    pub on_failure: &'static str,
}

/// The topics that the caller may use.
#[derive(Debug, Serialize, ToSchema)]
pub struct TopicsResponse {
    /// Topics, sorted by name.
    pub topics: Vec<TopicResponse>,
}

/// The result of creating or updating a topic or state machine.
#[derive(Debug, Serialize, ToSchema)]
pub struct PutTopicResponse {
    /// The new version.
    pub version: i64,
    /// Status per home region: `applied`, or `pending` if the home or an instance that uses it lacks the change. Empty in a dry run.
    pub homes: BTreeMap<String, &'static str>,
    /// The settings that this request changed, by name. For a new topic, all that are set.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub changes: BTreeMap<String, SettingChange>,
    /// The held keys that the change has freed, or would free in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unfinished: Option<UnfinishedCounts>,
}

/// The number of claims that keep their keys from running.
#[derive(Debug, Serialize, ToSchema)]
pub struct UnfinishedCounts {
    /// Claims with an active lease.
    pub in_progress: i64,
    /// Claims that `on_failure: hold` holds.
    pub in_doubt: i64,
    /// Claims without attempts left.
    pub exhausted: i64,
}

impl UnfinishedCounts {
    /// Returns `None` if there are no claims.
    pub fn of(unfinished: Unfinished) -> Option<Self> {
        let Unfinished { in_progress, in_doubt, exhausted } = unfinished;
        (unfinished.total() > 0).then_some(Self { in_progress, in_doubt, exhausted })
    }
}

/// A changed setting.
#[derive(Debug, Serialize, ToSchema)]
pub struct SettingChange {
    /// Its previous value. Null if it was not set.
    pub old: serde_json::Value,
    /// Its new value. Null if it is no longer set.
    pub new: serde_json::Value,
}

impl SettingChange {
    pub fn all(changes: SettingChanges) -> BTreeMap<String, Self> {
        changes.into_iter().map(|(name, change)| (name, Self { old: change.old, new: change.new })).collect()
    }
}

/// The result of deleting a topic or state machine.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeleteTopicResponse {
    /// Version of the tombstone that records the deletion.
    pub version: i64,
    /// Status per home region: `applied`, or `pending` if the service is still retrying there.
    pub homes: BTreeMap<String, &'static str>,
}
