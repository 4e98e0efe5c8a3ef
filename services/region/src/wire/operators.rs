//! Request and response bodies for operators: open claims, force-release, resolve (deciding the outcome of an uncompleted claim) and the
//! audit log. A claim's `ends_ms` is when its lease expires or it was released; `expires_ms` is when its key expires.

use std::collections::BTreeMap;

use dedup_store::{ActiveVerification, AuditEntry, OpenClaim};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{ResultRequest, SettingChange, time_text};
use crate::http::body::Object;

/// A claim that has not been completed.
#[derive(Debug, Serialize, ToSchema)]
pub struct OpenClaimDetails {
    /// Home region of the key.
    pub home_region: String,
    /// Topic name.
    pub topic: String,
    /// Consumer group.
    pub group: String,
    /// The full key. Absent if the topic has `keep_key: never`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// `in_progress` (the lease is active), `lapsed` (the lease expired and no consumer has taken over), `in_doubt` (the outcome is
    /// unknown and takeover is not allowed), `released`, or `exhausted` (expired or released, with no attempts left).
    #[schema(example = "in_progress")]
    pub state: &'static str,
    /// Owner of the claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Note from the last extension or release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Attempt number. Starts at 1 and increases after each release or lease expiry.
    pub attempt: i32,
    /// Fencing token of the claim.
    pub fence: String,
    /// When the claim was granted, by the home region's clock.
    pub first_seen_at: Option<String>,
    /// Time since `first_seen_at`, in milliseconds.
    pub age_ms: i64,
    /// When the lease expires, by the home region's clock. Absent for released claims.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_expires_at: Option<String>,
    /// Time left on the lease, in milliseconds. 0 if it has expired. Absent for released claims.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms_left: Option<i64>,
    /// When the claim was released, by the home region's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released_at: Option<String>,
    /// When the key expires. Null if it never does, or while it is held.
    pub expires_at: Option<String>,
    /// Id of the record, as in the audit log. A batch of keys to resolve accepts it instead of the key.
    pub record: String,
    /// Present while a consumer is verifying a key in doubt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verification: Option<VerificationDetails>,
}

/// A consumer's lease to find out whether the work of a key in doubt happened.
#[derive(Debug, Serialize, ToSchema)]
pub struct VerificationDetails {
    /// The `owner` of the verifying claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Name of the caller that sent it.
    pub caller: String,
    /// When the lease expires, by the home region's clock.
    pub lease_expires_at: Option<String>,
    /// Time left on the lease, in milliseconds.
    pub lease_ms_left: i64,
}

impl VerificationDetails {
    /// `now_ms` is the home's time.
    pub fn new(ActiveVerification { owner, caller, ends_ms }: ActiveVerification, now_ms: i64) -> Self {
        Self { owner, caller, lease_expires_at: time_text(ends_ms), lease_ms_left: (ends_ms - now_ms).max(0) }
    }

    /// Returns the verifier's name.
    pub fn name(&self) -> &str {
        self.owner.as_deref().unwrap_or(&self.caller)
    }
}

impl OpenClaimDetails {
    /// Converts a claim that is stored in `home`.
    pub fn new(home: &str, claim: OpenClaim) -> Self {
        let released = claim.released;
        Self {
            home_region: home.to_owned(),
            topic: claim.topic,
            group: claim.group,
            key: claim.key,
            state: claim.state.as_str(),
            owner: claim.owner,
            note: claim.note,
            attempt: claim.attempt,
            fence: claim.fence.to_string(),
            first_seen_at: time_text(claim.first_seen_ms),
            age_ms: (claim.at_ms - claim.first_seen_ms).max(0),
            lease_expires_at: if released { None } else { time_text(claim.ends_ms) },
            lease_ms_left: (!released).then(|| (claim.ends_ms - claim.at_ms).max(0)),
            released_at: if released { time_text(claim.ends_ms) } else { None },
            expires_at: time_text(claim.expires_ms),
            record: claim.digest.to_string(),
            verification: claim.verification.map(|verification| VerificationDetails::new(verification, claim.at_ms)),
        }
    }
}

/// A page of open claims, grouped by home region in configuration order. Within a region, each topic's claims are listed oldest first.
#[derive(Debug, Serialize, ToSchema)]
pub struct OpenClaimsResponse {
    /// At most `limit` entries. A page can be shorter, or even empty, and still have a `next_cursor`.
    pub claims: Vec<OpenClaimDetails>,
    /// Pass this as `cursor` to get the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Home regions that did not respond for this page or an earlier one. Their entries are missing from the list.
    pub incomplete: Vec<String>,
}

/// The claim to force-release.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForceReleaseRequest {
    /// The key.
    #[schema(example = "eu:order-123")]
    pub key: String,
    /// Consumer group. Default: `default`.
    pub group: Option<String>,
    /// Reason to record in the audit log, 1–1,024 bytes.
    #[schema(min_length = 1)]
    pub reason: String,
    /// The `fence` from a lookup or `GET /v1/claims`. With it, a repeated or late request changes nothing.
    pub fence: Option<String>,
}

/// A claim that was force-released.
#[derive(Debug, Serialize, ToSchema)]
pub struct ForceReleaseResponse {
    /// `released`: the next claim gets `first`, with the next attempt number. Under `on_failure: hold`, it is `in_doubt` instead.
    pub state: &'static str,
    /// The full key, including any region prefix.
    pub key: String,
    /// Consumer group.
    pub group: String,
    /// Home region of the key.
    pub home_region: String,
    /// Number of the attempt that was released.
    pub attempt: i32,
    /// Fence of the released claim. Requests with its claim token now fail with `lease-lost`.
    pub fence: String,
    /// Owner of the released claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The fallback home that granted the claim in place of the key's home region. See the topic's `consistency`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decided_in: Option<String>,
    /// Home regions that did not respond, if the topic lets several regions grant a key. Any claim they hold on the key stays open.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<String>,
    /// True if an earlier request with this `fence` has already done it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub replayed: bool,
}

/// How to resolve a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ResolveAs {
    /// The work was done. Later requests get `duplicate` with the outcome `succeeded`.
    Succeeded,
    /// The work failed permanently. Later requests get `duplicate` with the outcome `failed`.
    Failed,
    /// The work should be retried. The next claim gets `first`, as attempt 1.
    Retry,
}

/// The record to resolve and its resolution.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResolveRequest {
    /// The key.
    #[schema(example = "eu:order-123")]
    pub key: String,
    /// Consumer group. Default: `default`.
    pub group: Option<String>,
    /// `succeeded` or `failed` completes the record with that outcome. `retry` lets the key be claimed again.
    pub r#as: ResolveAs,
    /// Result to return for duplicates. Not allowed with `retry`.
    #[schema(value_type = Option<ResultRequest>)]
    pub result: Option<Object<ResultRequest>>,
    /// Reason to record in the audit log, 1–1,024 bytes.
    #[schema(min_length = 1)]
    pub reason: String,
    /// The `fence` from a lookup or `GET /v1/claims`. With it, a repeated or late request changes nothing. `retry` and `failed` need it
    /// if the key is in doubt, exhausted or in progress.
    pub fence: Option<String>,
    /// Resolve the key even if the lease of its owner or verifier is active. Default: false.
    #[serde(default)]
    pub force: bool,
}

/// A record that was resolved.
#[derive(Debug, Serialize, ToSchema)]
pub struct ResolveResponse {
    /// `done`, or `released` after `retry`. The next claim of a released record gets `first`, as attempt 1.
    pub state: &'static str,
    /// `succeeded` or `failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<&'static str>,
    /// The full key, including any region prefix.
    pub key: String,
    /// Consumer group.
    pub group: String,
    /// Home region of the key.
    pub home_region: String,
    /// Number of the last attempt.
    pub attempt: i32,
    /// Fence of the last attempt. Requests with its claim token now fail with `lease-lost`.
    pub fence: String,
    /// Owner of the last attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The fallback home that granted the claim in place of the key's home region. See the topic's `consistency`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decided_in: Option<String>,
    /// Home regions that did not respond, if the topic lets several regions grant a key. Any claim they hold on the key stays open.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<String>,
    /// True if an earlier request with this `fence` has already done it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub replayed: bool,
}

/// An audit log entry.
#[derive(Debug, Serialize, ToSchema)]
pub struct OperatorAction {
    /// Home region that the action was applied to.
    pub home_region: String,
    /// Entry number, which increases within a home region.
    pub id: i64,
    /// When the action was applied, by the home region's clock.
    pub at: Option<String>,
    /// Name of the caller that performed the action.
    pub actor: String,
    /// `forget`, `forget-group`, `forget-topic`, `forget-job`, `force-release`, `resolve-succeeded`, `resolve-failed`, `resolve-retry`,
    /// `verify-happened`, `verify-not-happened`, `verify-failed`, `create-topic`, `update-topic` or `delete-topic`.
    pub action: String,
    /// Topic name.
    pub topic: String,
    /// Consumer group.
    pub group: String,
    /// Digest that identifies the record without revealing its key.
    pub record: String,
    /// Reason that the caller gave. Empty for a verification, and for a change of a topic.
    pub reason: String,
    /// Owner of the claim that was resolved or force-released, or of the verification. Forgetting that one key erases `owner` and `note`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Note of that claim, which usually contains the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Attempt number of that claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<i32>,
    /// The changed settings of a topic, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub changes: BTreeMap<String, SettingChange>,
}

impl OperatorAction {
    /// Converts an entry from the audit log of `home`.
    pub fn new(home: &str, entry: AuditEntry) -> Self {
        Self {
            home_region: home.to_owned(),
            id: entry.id,
            at: time_text(entry.at_ms),
            actor: entry.actor,
            action: entry.action,
            topic: entry.topic,
            group: entry.group,
            record: entry.digest.to_string(),
            reason: entry.reason,
            owner: entry.details.owner,
            note: entry.details.note,
            attempt: entry.details.attempt,
            changes: SettingChange::all(entry.details.changes),
        }
    }
}

/// A page of audit log entries from all home regions, newest first.
#[derive(Debug, Serialize, ToSchema)]
pub struct AuditResponse {
    /// At most `limit` entries. A page can be shorter, or even empty, and still have a `next_cursor`.
    pub entries: Vec<OperatorAction>,
    /// Pass this as `cursor` to get the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Home regions that did not respond for this page or an earlier one. Their entries are missing from the list.
    pub incomplete: Vec<String>,
}
