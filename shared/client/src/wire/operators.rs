//! Requests and responses for operators: listing open (uncompleted) claims, releasing or resolving them, and reading the audit log.
//! To resolve a key is to decide its outcome, or to allow a retry.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::StoredResult;

/// Which open claims to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimFilter {
    /// Only this topic. `None` lists all topics that the caller may access.
    pub topic: Option<String>,
    /// `in_progress`, `lapsed`, `in_doubt`, `exhausted` or `released`. `None` lists all states except `released`.
    pub state: Option<String>,
    /// Only this consumer group.
    pub group: Option<String>,
    /// Only claims whose note, usually the error, contains this text. Case is ignored.
    pub note: Option<String>,
    /// The page size, 1–1,000 (default 100).
    pub limit: Option<u32>,
    /// The [`OpenClaims::next_cursor`] of the previous page.
    pub cursor: Option<String>,
}

/// Which entries of the audit log to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditFilter {
    /// Only this topic. `None` lists all topics that the caller may access.
    pub topic: Option<String>,
    /// Only entries about the record with this id.
    pub record: Option<String>,
    /// The page size, 1–1,000 (default 100).
    pub limit: Option<u32>,
    /// The [`Audit::next_cursor`] of the previous page.
    pub cursor: Option<String>,
}

/// An uncompleted claim.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OpenClaim {
    /// The key's home region.
    pub home_region: String,
    /// Its topic.
    pub topic: String,
    /// Its group.
    pub group: String,
    /// The key, or `None` if the topic does not store the text of its keys.
    pub key: Option<String>,
    /// `in_progress`, `lapsed` (the lease expired), `in_doubt`, `exhausted` (no attempts left) or `released`.
    pub state: String,
    /// The owner named in the claim.
    pub owner: Option<String>,
    /// The note of the last extension or release.
    pub note: Option<String>,
    /// The attempt number.
    pub attempt: i64,
    /// The fencing token of the grant.
    pub fence: String,
    /// Milliseconds since the grant.
    pub age_ms: i64,
    /// The remaining lease time, in milliseconds.
    pub lease_ms_left: Option<i64>,
    /// Other fields of the response, such as timestamps.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

/// A page of open claims.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct OpenClaims {
    /// The claims.
    pub claims: Vec<OpenClaim>,
    /// The cursor of the next page, or `None` on the last page.
    pub next_cursor: Option<String>,
    /// Unreachable homes, whose entries are missing from this page.
    pub incomplete: Vec<String>,
}

/// The result of a forced release.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ForceReleased {
    /// The full key.
    pub key: String,
    /// The key's home region.
    pub home_region: String,
    /// The number of the released attempt.
    pub attempt: i64,
    /// Its fence, which is no longer current.
    pub fence: String,
    /// The owner of the released claim.
    pub owner: Option<String>,
    /// The region that granted the key in place of its home, as the topic's `consistency` may allow.
    pub decided_in: Option<String>,
    /// Unreachable homes. Any claim on the key in those homes remains open.
    pub incomplete: Vec<String>,
    /// Whether an earlier request with the same fence had already applied this action.
    pub replayed: bool,
    /// Other fields of the response.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

/// A request to resolve an uncompleted key, such as one that is in doubt or exhausted.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Resolve {
    /// The key.
    pub key: String,
    /// The consumer group. `None` uses the group `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// `succeeded`, `failed` or `retry`.
    #[serde(rename = "as")]
    pub outcome: String,
    /// The result that duplicates receive. Not allowed with `retry`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<StoredResult>,
    /// The reason, for the audit log.
    pub reason: String,
    /// The fence that the record must still have. With it, a repeated or late action changes nothing. `retry` and `failed` need it if
    /// the key is held or running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<String>,
    /// Resolves the key even if the lease of its owner or verifier is active.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// A record that was resolved.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Resolved {
    /// The new state: `done`, or `released` if the key can be claimed again.
    pub state: String,
    /// The number of the last attempt.
    pub attempt: i64,
    /// The owner of the last attempt.
    pub owner: Option<String>,
    /// The region that granted the key in place of its home, as the topic's `consistency` may allow.
    pub decided_in: Option<String>,
    /// Unreachable homes. Any claim on the key in those homes remains open.
    pub incomplete: Vec<String>,
    /// Whether an earlier request with the same fence had already applied this action.
    pub replayed: bool,
    /// Other fields of the response.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

/// An operator action in the audit log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditEntry {
    /// The home in which the action was performed.
    pub home_region: String,
    /// The time of the action, by the home's clock.
    pub at: Option<String>,
    /// The caller that performed the action.
    pub actor: String,
    /// The action, such as `forget` or `force-release`.
    pub action: String,
    /// The topic that the action affected.
    pub topic: String,
    /// The consumer group that the action affected.
    pub group: String,
    /// The reason that the caller gave.
    pub reason: String,
    /// Other fields of the response.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

/// A page of the audit log, newest first.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Audit {
    /// The entries.
    pub entries: Vec<AuditEntry>,
    /// The cursor of the next page, or `None` on the last page.
    pub next_cursor: Option<String>,
    /// Unreachable homes, whose entries are missing from this page.
    pub incomplete: Vec<String>,
}
