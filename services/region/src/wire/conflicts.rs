//! Request and response bodies for conflicts: keys that two homes granted independently, which a topic allows unless its `consistency`
//! is `strong`.

use dedup_store::{Conflict, Granted};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time_text;
use crate::http::counted::CountedArray;

/// One of the two conflicting grants, as it was when the conflict was detected.
#[derive(Debug, Serialize, ToSchema)]
pub struct ConflictGrant {
    /// Home region that granted the key.
    pub decided_in: String,
    /// `done`, `in_progress` (the lease may have expired since) or `released`.
    pub state: String,
    /// If `state` is `done`: `succeeded` or `failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<&'static str>,
    /// Fencing token of the grant.
    pub fence: String,
    /// Owner of the claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// When the key was granted, by the clock of the region in `decided_in`.
    pub first_seen_at: Option<String>,
    /// Time of the lease expiry, completion or release, depending on `state`.
    pub ends_at: Option<String>,
}

impl From<Granted> for ConflictGrant {
    fn from(grant: Granted) -> Self {
        Self {
            outcome: (grant.state == "done").then_some(if grant.failed { "failed" } else { "succeeded" }),
            decided_in: grant.decided_in,
            state: grant.state,
            fence: grant.fence.to_string(),
            owner: grant.owner,
            first_seen_at: time_text(grant.first_seen_ms),
            ends_at: time_text(grant.ends_ms),
        }
    }
}

/// Two overlapping grants of the same key. The work may have been done twice.
#[derive(Debug, Serialize, ToSchema)]
pub struct ConflictDetails {
    /// Conflict id.
    #[schema(example = "eu-17")]
    pub id: String,
    /// Home region of the key.
    pub home_region: String,
    /// Topic name.
    pub topic: String,
    /// Consumer group.
    pub group: String,
    /// The full key. Absent if the topic has `keep_key: never`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// When the conflict was detected, by the home region's clock.
    pub found_at: Option<String>,
    /// The two grants. The winning grant comes first.
    pub sides: Vec<ConflictGrant>,
    /// When the conflict was acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledged_at: Option<String>,
    /// Name of the caller that acknowledged the conflict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledged_by: Option<String>,
    /// Note from the acknowledgement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

impl ConflictDetails {
    /// Converts a conflict that is stored in `home`.
    pub fn new(home: &str, conflict: Conflict) -> Self {
        let (at, by) = conflict.acknowledged.unzip();
        Self {
            id: format!("{home}-{}", conflict.id),
            home_region: home.to_owned(),
            topic: conflict.topic,
            group: conflict.group,
            key: conflict.key,
            found_at: time_text(conflict.found_ms),
            sides: conflict.sides.into_iter().map(ConflictGrant::from).collect(),
            acknowledged_at: at.and_then(time_text),
            acknowledged_by: by,
            note: conflict.note,
        }
    }
}

/// A page of conflicts from all home regions, newest first.
#[derive(Debug, Serialize, ToSchema)]
pub struct ConflictsResponse {
    /// At most `limit` entries. A page can be shorter, or even empty, and still have a `next_cursor`.
    pub conflicts: Vec<ConflictDetails>,
    /// Pass this as `cursor` to get the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Home regions that did not respond for this page or an earlier one. Their entries are missing from the list.
    pub incomplete: Vec<String>,
}

/// The acknowledgement of a conflict.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcknowledgeRequest {
    /// A note for other operators, at most 1,024 bytes.
    pub note: Option<String>,
}

/// A conflict that was acknowledged.
#[derive(Debug, Serialize, ToSchema)]
pub struct AcknowledgeResponse {
    /// Conflict id.
    pub id: String,
    /// Topic name.
    pub topic: String,
}

/// The conflicts to acknowledge: either `ids` or `topic`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcknowledgeManyRequest {
    /// At most 1,000 conflict ids.
    #[schema(value_type = Option<Vec<String>>)]
    pub ids: Option<CountedArray<String>>,
    /// Acknowledges the open conflicts of this topic, at most 10,000 per home and request.
    pub topic: Option<String>,
    /// With `topic`: only conflicts found before this time, as RFC 3339 or milliseconds since 1970.
    pub before: Option<super::TimestampValue>,
    /// A note for other operators, at most 1,024 bytes.
    pub note: Option<String>,
}

/// The result of acknowledging several conflicts.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct AcknowledgeManyResponse {
    /// The number of conflicts acknowledged. With `ids`, it includes those that were already acknowledged, which keep their notes.
    pub acknowledged: u64,
    /// The topic may have more open conflicts: repeat the request.
    pub more: bool,
    /// The ids that match no conflict in a topic that the caller may use.
    pub not_found: Vec<String>,
    /// The homes that did not respond: repeat the request later.
    pub incomplete: Vec<String>,
}
