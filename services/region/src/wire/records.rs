//! Request and response bodies for looking up and forgetting (deleting) the record of a single key. `segments.rs` describes the segments
//! and archives that store records.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{ResultResponse, VerificationDetails};
use crate::http::counted::CountedArray;

/// The key to look up.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LookupRequest {
    /// The key.
    pub key: String,
    /// Consumer group. Default: `default`.
    pub group: Option<String>,
}

/// The key to forget.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForgetRequest {
    /// The key.
    pub key: String,
    /// Consumer group. Default: `default`.
    pub group: Option<String>,
    /// Reason to record in the audit log, 1–1,024 bytes.
    pub reason: String,
    /// The `fence` from a lookup or `GET /v1/claims`. With it, a repeated or late request changes nothing.
    pub fence: Option<String>,
    /// Forget the key even if it is in progress, in doubt or exhausted, which also needs `fence`. Default: false.
    #[serde(default)]
    pub force: bool,
    /// Report what would happen, and change nothing. Default: false.
    #[serde(default)]
    pub dry_run: bool,
}

/// The state of a key in each tier.
#[derive(Debug, Serialize, ToSchema)]
pub struct LookupResponse {
    /// The full key, including any region prefix.
    pub key: String,
    /// Consumer group.
    pub group: String,
    /// Home region of the key.
    pub home_region: String,
    /// Name of the instance that served the request.
    pub served_by: String,
    /// State of the key in the caches of this instance and its region.
    pub caches: Vec<CacheState>,
    /// State of the key in its home region, which is authoritative.
    pub home: HomeState,
    /// Whether the topic can hold HTTP keys in the formats of releases up to 0.4.0. If not, a middleware need not look for them.
    pub legacy_topic: bool,
}

/// The state of a key in one cache.
#[derive(Debug, Serialize, ToSchema)]
pub struct CacheState {
    /// `local` (process memory) or `hot` (Redis).
    pub tier: &'static str,
    /// `absent`, `believed` (the cached record is trusted), or the reason why the cached record would not be used.
    pub state: &'static str,
    /// Fence of the cached record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<String>,
}

/// The state of a key in its home region.
#[derive(Debug, Serialize, ToSchema)]
pub struct HomeState {
    /// `absent`, `in_progress`, `in_doubt`, `exhausted`, `done`, `released`, `issued`, or `expired` (the row still exists, but its window
    /// has ended).
    pub state: &'static str,
    /// Time of the lookup, by the home region's clock.
    pub at: Option<String>,
    /// The fallback home that holds this record, if the key's home region has not received it yet. The state is then provisional.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decided_in: Option<String>,
    /// The stored record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record: Option<RecordDetails>,
}

/// A stored record.
#[derive(Debug, Serialize, ToSchema)]
pub struct RecordDetails {
    /// Segment or archive that holds the record, with its state. An archived record has only `outcome`, `expires_at`,
    /// `first_seen_between` and `has_fingerprint`.
    pub segment: String,
    /// Fencing token of the grant. Absent if archived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<String>,
    /// Attempt number. Absent if archived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<i32>,
    /// True if a check created the record, false if a claim did. Absent if archived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub one_shot: Option<bool>,
    /// When the key was first seen. Absent if archived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_seen_at: Option<String>,
    /// For an archived record: the time range in which the key was first seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_seen_between: Option<[Option<String>; 2]>,
    /// When the key expires. Null if it never does, or while it is held.
    pub expires_at: Option<String>,
    /// Time of the lease expiry, completion or release, depending on the state. Absent if archived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ends_at: Option<String>,
    /// If the record is done: `succeeded` or `failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<&'static str>,
    /// True if the record has a fingerprint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_fingerprint: Option<bool>,
    /// Owner of the claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Note stored with the claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Present while a consumer is verifying a key in doubt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verification: Option<VerificationDetails>,
    /// The stored result that duplicates receive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<ResultResponse>,
}

/// The result of forgetting a key.
#[derive(Debug, Serialize, ToSchema)]
pub struct ForgetResponse {
    /// True if an unexpired record was removed, or would be in a dry run.
    pub removed: bool,
    /// True if an earlier request with this `fence` has already done it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub replayed: bool,
    /// Cache invalidation status per region. `done`: every instance in contact with the home region has dropped the key, or the region has
    /// no instance that could have cached it. `pending`: each remaining instance drops the key when it receives the invalidation, within 1
    /// s if it is connected to the home region.
    pub regions: BTreeMap<String, &'static str>,
    /// Per region: instances that have not contacted the home region for 10 s and did not shut down cleanly. A stopped instance has no
    /// cache. An instance that is only disconnected may return `duplicate` from its cache until it reconnects.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unheard: BTreeMap<String, Vec<String>>,
}

/// A request to read when keys were last forgotten.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LastForgottenRequest {
    /// Up to 1,000 keys.
    #[schema(value_type = Vec<String>)]
    pub keys: CountedArray<String>,
    /// Consumer group. Default: `default`.
    pub group: Option<String>,
}

/// When keys were last forgotten.
#[derive(Debug, Serialize, ToSchema)]
pub struct LastForgottenResponse {
    /// One result per key, in request order.
    pub results: Vec<LastForgottenItem>,
}

/// When one key was last forgotten.
#[derive(Debug, Serialize, ToSchema)]
pub struct LastForgottenItem {
    /// The time by the home region's clock. Omitted if the key was not forgotten recently.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forgotten_at: Option<String>,
}
