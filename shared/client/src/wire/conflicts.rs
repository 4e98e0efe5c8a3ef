//! Requests and responses for listing and acknowledging conflicts. A conflict is a key that two homes each granted (returned `first` for).
//! Only a topic that chooses availability over consistency can have conflicts.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Which conflicts to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConflictFilter {
    /// Only this topic. `None` lists all topics that the caller may access.
    pub topic: Option<String>,
    /// Only conflicts in which this home made one of the grants.
    pub region: Option<String>,
    /// Only conflicts found since this time, in RFC 3339 or as milliseconds since 1970.
    pub since: Option<String>,
    /// Only unacknowledged conflicts.
    pub open: bool,
    /// The page size, 1–1,000 (default 100).
    pub limit: Option<u32>,
    /// The [`Conflicts::next_cursor`] of the previous page.
    pub cursor: Option<String>,
}

/// One of the two grants of a conflict, as it was when the conflict was found.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Granted {
    /// The home that granted the key.
    pub decided_in: String,
    /// `done`, `in_progress` or `released`.
    pub state: String,
    /// `succeeded` or `failed`, if the state is `done`.
    pub outcome: Option<String>,
    /// The owner named in the claim.
    pub owner: Option<String>,
    /// When it was granted, by the clock of `decided_in`.
    pub first_seen_at: Option<String>,
    /// Other fields of the response.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

/// A key that two homes granted independently, so its work may have been done twice.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Conflict {
    /// The conflict's id.
    pub id: String,
    /// The key's home region.
    pub home_region: String,
    /// The key's topic.
    pub topic: String,
    /// The consumer group.
    pub group: String,
    /// The key, or `None` if the topic does not store the text of its keys.
    pub key: Option<String>,
    /// When the conflict was found, by the home's clock.
    pub found_at: Option<String>,
    /// Both grants, the winning one first.
    pub sides: Vec<Granted>,
    /// The caller that acknowledged the conflict.
    pub acknowledged_by: Option<String>,
    /// The note of the acknowledgement.
    pub note: Option<String>,
    /// Other fields of the response.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

/// A page of conflicts, newest first.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Conflicts {
    /// The conflicts.
    pub conflicts: Vec<Conflict>,
    /// The cursor of the next page, or `None` on the last page.
    pub next_cursor: Option<String>,
    /// Unreachable homes, whose entries are missing from this page.
    pub incomplete: Vec<String>,
}

/// A request to acknowledge a conflict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Acknowledge {
    /// A note for other operators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// An acknowledged conflict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Acknowledged {
    /// The conflict's id.
    pub id: String,
    /// Its topic.
    pub topic: String,
}

/// The conflicts to acknowledge: either `ids` or `topic`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AcknowledgeMany {
    /// At most 1,000 conflict ids.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<String>>,
    /// All open conflicts of this topic, at most 10,000 per home and call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// With `topic`: only conflicts found before this time, in RFC 3339 or as milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "text_or_number")]
    pub before: Option<String>,
    /// A note for other operators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The result of acknowledging several conflicts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct AcknowledgedMany {
    /// The number of conflicts acknowledged.
    pub acknowledged: u64,
    /// Whether the topic may have more open conflicts.
    pub more: bool,
    /// The ids that match no conflict in the topics that the caller may access.
    pub not_found: Vec<String>,
    /// The homes that did not respond.
    pub incomplete: Vec<String>,
}

/// The service expects milliseconds as a JSON number.
fn text_or_number<S: serde::Serializer>(time: &Option<String>, serializer: S) -> Result<S::Ok, S::Error> {
    match time.as_deref().map(str::parse) {
        Some(Ok(ms)) => serializer.serialize_u64(ms),
        _ => time.serialize(serializer),
    }
}
