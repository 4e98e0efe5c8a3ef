//! Topics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::questions::WindowWord;

/// A topic's policy.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicPut {
    /// How long keys are remembered: milliseconds or `"forever"`. Required: nobody should get one by accident.
    pub window_ms: WindowWord,
    /// Lease of a claim that names none; 30,000 if absent.
    pub lease_ms: Option<u64>,
    /// Longest lease a claim may ask for; 86,400,000 if absent.
    pub lease_max_ms: Option<u64>,
    /// Whether key texts are kept beside records: `open` (default), `always`, `never`.
    pub keep_key: Option<String>,
    /// A key without a known prefix is taken as `<default_region>:<key>`.
    pub default_region: Option<String>,
    /// How long a stored result is kept after its completion, ms; at most the window, 0: never. Absent: as long as the record is warm.
    pub keep_results_ms: Option<u64>,
    /// `any` (default), or `issued`: only keys that the service issued for this topic are taken.
    pub keys: Option<String>,
    /// How long an issued key can be used for the first time, ms; 1,800,000 if absent.
    pub token_lifetime_ms: Option<u64>,
    /// Attempts of one key that are granted; 0 (default): any number.
    pub max_attempts: Option<u64>,
    /// What becomes of a claim whose lease lapsed: `takeover` (default), or `hold`: it is `in_doubt` until somebody resolves it.
    pub on_lapse: Option<String>,
    /// `enforce` (default), or `observe`: callers are told `first`, and what they would have been told.
    pub mode: Option<String>,
    /// Who decides. `strong` (default): the home of the key, and while that is away nobody; `available`: while it is away the region that is asked; `eventual`: always the region that is
    /// asked. `/v1/conflicts` says where two said `first`.
    pub consistency: Option<String>,
    /// Stores every key in this region and treats keys as opaque text, so they need no prefix. Fixed when the topic is created.
    pub pinned_region: Option<String>,
}

/// A topic.
#[derive(Debug, Serialize, ToSchema)]
pub struct TopicBody {
    /// Name.
    pub topic: String,
    /// Rises with every change; for `If-Match`.
    pub version: i64,
    /// Milliseconds or `"forever"`.
    pub window_ms: serde_json::Value,
    /// Default lease.
    pub lease_ms: i64,
    /// Longest lease.
    pub lease_max_ms: i64,
    /// `open`, `always` or `never`.
    pub keep_key: &'static str,
    /// Prefix of keys without a known one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_region: Option<String>,
    /// How long results are kept, ms; absent: as long as the record is warm.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_results_ms: Option<i64>,
    /// `any` or `issued`.
    pub keys: &'static str,
    /// How long an issued key can be used for the first time.
    pub token_lifetime_ms: i64,
    /// Attempts of one key that are granted; 0: any number.
    pub max_attempts: i32,
    /// `takeover` or `hold`.
    pub on_lapse: &'static str,
    /// `enforce` or `observe`.
    pub mode: &'static str,
    /// `strong`, `available` or `eventual`.
    pub consistency: &'static str,
    /// Version in each home; 0: none yet.
    pub homes: BTreeMap<String, i64>,
    /// True if the topic was migrated from release 21d8ba1: a key with an unknown prefix also gets the `default_region`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub legacy_keys: Option<bool>,
    /// The region that stores every key, if the topic is pinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pinned_region: Option<String>,
}

/// All topics.
#[derive(Debug, Serialize, ToSchema)]
pub struct TopicsBody {
    /// By name.
    pub topics: Vec<TopicBody>,
}

/// What a PUT did.
#[derive(Debug, Serialize, ToSchema)]
pub struct TopicPutBody {
    /// The new version.
    pub version: i64,
    /// Per home `applied`, or `pending`: kept trying.
    pub homes: BTreeMap<String, &'static str>,
}

/// What a DELETE did.
#[derive(Debug, Serialize, ToSchema)]
pub struct TopicDeletedBody {
    /// Version of the tombstone.
    pub version: i64,
    /// Per home `applied`, or `pending`: kept trying.
    pub homes: BTreeMap<String, &'static str>,
}
