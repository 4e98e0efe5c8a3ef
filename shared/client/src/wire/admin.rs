//! Topic policies and instance readiness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{Unfinished, Window};

/// A topic's policy. Unset fields use the service's defaults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicPolicy {
    /// How long keys are retained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window_ms: Option<Window>,
    /// The default lease of a claim, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// The longest lease that a claim may request, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_max_ms: Option<u64>,
    /// The region for keys that have no region prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_region: Option<String>,
    /// When the text of a key is stored with its record: `open` (only for uncompleted claims), `always` or `never`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_key: Option<String>,
    /// How long a stored result is kept after the completion, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_results_ms: Option<u64>,
    /// Which keys the topic accepts: `any`, or `issued` (only those that the service has issued for it).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<String>,
    /// The time within which an issued key must first be used, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_lifetime_ms: Option<u64>,
    /// The maximum number of attempts per key. 0 means unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_attempts: Option<u64>,
    /// `enforce`, or `observe`, in which every request gets `first` and the real verdict is in `would_be`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// The consistency mode. With `strong`, only the key's home decides. With `available`, the serving region decides while that home is
    /// unreachable. With `eventual`, the serving region always decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistency: Option<String>,
    /// Any other setting of the topic.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

// Kept in `other`: a new public field would break callers that list every field of the struct.
const PINNED_REGION: &str = "pinned_region";
const ON_FAILURE: &str = "on_failure";
const RETRY: &str = "retry";

impl TopicPolicy {
    /// Returns what happens after a failure that may have had an effect, or an expired lease: `retry` or `hold`.
    #[must_use]
    pub fn on_failure(&self) -> &str {
        self.other.get(ON_FAILURE).and_then(Value::as_str).unwrap_or(RETRY)
    }

    /// Sets `on_failure` to `retry` or `hold`. An update of a topic with `hold` must set it.
    #[must_use]
    pub fn with_on_failure(mut self, policy: &str) -> Self {
        self.other.insert(ON_FAILURE.to_owned(), policy.into());
        self
    }

    /// Returns the region that stores every key, if the topic is pinned.
    #[must_use]
    pub fn pinned_region(&self) -> Option<&str> {
        self.other.get(PINNED_REGION)?.as_str()
    }

    /// Pins a new topic to `region`, so that its keys need no prefix. `None` changes nothing.
    #[must_use]
    pub fn with_pinned_region(mut self, region: Option<&str>) -> Self {
        self.other.extend(region.map(|region| (PINNED_REGION.to_owned(), region.into())));
        self
    }
}

/// The options of [`Client::put_topic_with`](crate::Client::put_topic_with).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutOptions {
    /// The `ETag` that the topic must still have.
    pub if_match: Option<String>,
    /// How many held keys (in doubt, or out of attempts) the change may allow to run again.
    pub free_unfinished: u32,
    /// Confirms that a topic with `on_failure: hold` may change to observe mode, in which all of its work can run again.
    pub stop_enforcing: bool,
    /// Reports the changes without applying them.
    pub dry_run: bool,
}

/// A stored topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicView {
    /// Its name.
    #[serde(alias = "name")]
    pub topic: Option<String>,
    /// The policy's version. If homes differ, the highest version wins.
    pub version: Option<u64>,
    /// The policy, including any other fields of the response.
    #[serde(flatten)]
    pub policy: TopicPolicy,
}

/// The topics that the caller may access.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct Topics {
    /// The topics.
    pub topics: Vec<TopicView>,
}

/// The result of writing a topic or state machine, with its status in each home.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct PutTopic {
    /// The new version.
    pub version: u64,
    /// The status per home: `applied`, or `pending` if the home or one of the instances lacks the change. Empty after a dry run.
    pub homes: BTreeMap<String, String>,
    /// The keys in doubt or out of attempts that the change allows to run again, or would allow in a dry run.
    pub unfinished: Unfinished,
    /// Other fields of the response.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

impl PutTopic {
    /// Returns the name, the old value and the new value of each setting that changed. Null means that it is not set.
    pub fn changes(&self) -> impl Iterator<Item = (&str, &Value, &Value)> {
        let changes = self.extra.get("changes").and_then(Value::as_object).into_iter().flatten();
        changes.map(|(name, change)| (name.as_str(), &change["old"], &change["new"]))
    }

    /// Whether every home has applied the change.
    #[must_use]
    pub fn is_everywhere(&self) -> bool {
        self.homes.values().all(|state| state == "applied")
    }
}

/// Whether an instance is ready to serve requests.
#[derive(Clone, Debug, PartialEq)]
pub struct Readiness {
    /// Whether the response had a 2xx status. False while the instance starts or drains.
    pub ready: bool,
    /// The status of each home and storage tier (up or degraded), with its cause and start time.
    pub report: Value,
}
