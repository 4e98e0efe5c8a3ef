//! Requests that complete, release or extend a claim. The claim token alone identifies the claim.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::StoredResult;
use crate::open_enum::open_enum;

open_enum! {
    /// The final outcome of the work.
    Outcome {
        /// The work succeeded.
        Succeeded = "succeeded",
        /// The work failed permanently and is not retried.
        Failed = "failed",
    }
}

/// A request to complete a claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CompleteRequest {
    /// The token of the granted claim.
    pub claim_token: String,
    /// The outcome of the work.
    pub outcome: Outcome,
    /// The result that duplicates receive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<StoredResult>,
}

/// Why a claim is released: how far its handler got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ReleaseKind {
    /// The handler failed, and may have had an effect. The topic's `on_failure` decides whether it is retried.
    Failed,
    /// The handler failed without an effect, so it is retried even with `on_failure: hold`.
    NoEffect,
    /// The handler never ran. The key's earlier record is restored, so no attempt is used.
    NotStarted,
}

/// A release of the kind [`ReleaseKind::Failed`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ReleaseRequest {
    /// The token of the granted claim.
    pub claim_token: String,
    /// A note for the next attempt, at most 4 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A request to extend a lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ExtendRequest {
    /// The token of the granted claim.
    pub claim_token: String,
    /// The new lease, in milliseconds from now. `None` uses the topic's lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// A note for the next attempt in case this one crashes, at most 4 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The state of a claim after it was completed, released or extended.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Settled {
    /// `done`, `released`, `in_doubt` or `in_progress`.
    pub state: Option<String>,
    /// Whether this call was a retry of one that had already been applied.
    pub replayed: bool,
    /// Whether the result was stored. A result over the size limit is not.
    pub result_stored: Option<bool>,
    /// When the lease expires (RFC 3339, UTC, by the home's clock).
    pub lease_expires_at: Option<String>,
    /// The remaining lease time, in milliseconds.
    pub lease_ms_left: Option<u64>,
    /// When the key expires (RFC 3339, UTC, by the home's clock).
    pub expires_at: Option<String>,
    /// Other fields of the response.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}
