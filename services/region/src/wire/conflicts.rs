//! Keys that were granted in two places.

use dedup_store::{Conflict, Granted};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time_text;

/// One of two grants, as of when the conflict was found.
#[derive(Debug, Serialize, ToSchema)]
pub struct GrantedBody {
    /// The home that granted the key.
    pub decided_in: String,
    /// `done`, `in_progress` (its lease may have lapsed since) or `released`.
    pub state: String,
    /// Of one that is done: `succeeded` or `failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<&'static str>,
    /// Fence of the grant.
    pub fence: String,
    /// Who had it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// When it was granted, by the clock of `decided_in`.
    pub first_seen_at: Option<String>,
    /// End of the lease, completion or release, by state.
    pub ends_at: Option<String>,
}

impl From<Granted> for GrantedBody {
    fn from(side: Granted) -> Self {
        Self {
            outcome: (side.state == "done").then_some(if side.failed { "failed" } else { "succeeded" }),
            decided_in: side.decided_in,
            state: side.state,
            fence: side.fence.to_string(),
            owner: side.owner,
            first_seen_at: time_text(side.first_seen_ms),
            ends_at: time_text(side.ends_ms),
        }
    }
}

/// Two grants of one key, none of which had ended when the other was given: its work may have been done twice.
#[derive(Debug, Serialize, ToSchema)]
pub struct ConflictBody {
    /// Names it.
    #[schema(example = "eu-17")]
    pub id: String,
    /// Home of the key.
    pub home_region: String,
    /// Topic.
    pub topic: String,
    /// Group.
    pub group: String,
    /// The full key; absent where the topic keeps none (`keep_key: never`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// When it was found, home time.
    pub found_at: Option<String>,
    /// Both grants, first the one that counts.
    pub sides: Vec<GrantedBody>,
    /// When somebody acknowledged it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledged_at: Option<String>,
    /// Who did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledged_by: Option<String>,
    /// What they said.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

impl ConflictBody {
    /// Shapes one.
    pub fn new(home: &str, conflict: Conflict) -> Self {
        let (at, by) = conflict.acknowledged.unzip();
        Self {
            id: format!("{home}-{}", conflict.id),
            home_region: home.to_owned(),
            topic: conflict.topic,
            group: conflict.group,
            key: conflict.key,
            found_at: time_text(conflict.found_ms),
            sides: conflict.sides.into_iter().map(GrantedBody::from).collect(),
            acknowledged_at: at.and_then(time_text),
            acknowledged_by: by,
            note: conflict.note,
        }
    }
}

/// Some conflicts of all homes, newest first.
#[derive(Debug, Serialize, ToSchema)]
pub struct ConflictsBody {
    /// At most `limit`; may be fewer, even none, while there is a `next_cursor`.
    pub conflicts: Vec<ConflictBody>,
    /// For the next page; absent: that was all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Homes that could not be asked, on this page or an earlier one of this list: what they hold is missing.
    pub incomplete: Vec<String>,
}

/// What was done about a conflict.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcknowledgeRequest {
    /// For others, at most 1,024 bytes.
    pub note: Option<String>,
}

/// A conflict that somebody has seen to.
#[derive(Debug, Serialize, ToSchema)]
pub struct AcknowledgedBody {
    /// Names it.
    pub id: String,
    /// Its topic.
    pub topic: String,
}

/// The conflicts to acknowledge: either `ids` or `topic`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcknowledgeManyRequest {
    /// At most 1,000 conflict ids.
    pub ids: Option<Vec<String>>,
    /// Acknowledges the open conflicts of this topic, at most 10,000 per home and request.
    pub topic: Option<String>,
    /// With `topic`: only conflicts found before this time, as RFC 3339 or milliseconds since 1970.
    pub before: Option<super::Moment>,
    /// A note for other operators, at most 1,024 bytes.
    pub note: Option<String>,
}

/// The result of acknowledging several conflicts.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct AcknowledgedManyBody {
    /// The number of conflicts acknowledged.
    pub acknowledged: u64,
    /// The topic may have more open conflicts: repeat the request.
    pub more: bool,
    /// The ids that name no conflict of a granted topic.
    pub not_found: Vec<String>,
    /// The homes that did not respond: repeat the request later.
    pub incomplete: Vec<String>,
}
