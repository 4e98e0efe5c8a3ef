//! Keys that were granted in two places while a home was away.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Which conflicts to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConflictFilter {
    /// Of this topic; of all granted ones if absent.
    pub topic: Option<String>,
    /// One side was decided in this home.
    pub region: Option<String>,
    /// Found since: RFC 3339, or milliseconds since 1970.
    pub since: Option<String>,
    /// Only those that nobody has acknowledged.
    pub open: bool,
    /// Most entries of one page, 1–1,000; 100 if absent.
    pub limit: Option<u32>,
    /// [`Conflicts::next_cursor`] of the page before.
    pub cursor: Option<String>,
}

/// One of two grants, as of when the conflict was found.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Granted {
    /// The home that granted the key.
    pub decided_in: String,
    /// `done`, `in_progress` or `released`.
    pub state: String,
    /// Of one that is done: `succeeded` or `failed`.
    pub outcome: Option<String>,
    /// Who had it.
    pub owner: Option<String>,
    /// When it was granted, by the clock of `decided_in`.
    pub first_seen_at: Option<String>,
    /// Whatever else came.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

/// Two grants of one key, none of which had ended when the other was given: its work may have been done twice.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Conflict {
    /// Names it.
    pub id: String,
    /// Home of the key.
    pub home_region: String,
    /// Topic.
    pub topic: String,
    /// Group.
    pub group: String,
    /// The key; absent where the topic keeps none.
    pub key: Option<String>,
    /// When it was found, home time.
    pub found_at: Option<String>,
    /// Both grants, first the one that counts.
    pub sides: Vec<Granted>,
    /// Who acknowledged it.
    pub acknowledged_by: Option<String>,
    /// What they said.
    pub note: Option<String>,
    /// Whatever else came.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

/// A page of conflicts, newest first.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Conflicts {
    /// The conflicts.
    pub conflicts: Vec<Conflict>,
    /// For the next page; absent: that was all.
    pub next_cursor: Option<String>,
    /// Homes that could not be asked: what they hold is missing.
    pub incomplete: Vec<String>,
}

/// What was done about a conflict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Acknowledge {
    /// For others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A conflict that somebody has seen to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Acknowledged {
    /// Names it.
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
    /// The topic may have more open conflicts.
    pub more: bool,
    /// The ids that name no conflict of a granted topic.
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
