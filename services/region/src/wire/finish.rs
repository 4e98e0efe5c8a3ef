//! Request and response bodies for finishing a claim: completions, releases and extensions.
//!
//! In a verification, a consumer finds out whether the work of a key in doubt happened. An inbox table records keys in the consumer's own
//! database.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::unique_map;
use crate::http::body::Object;
use crate::http::counted::CountedArray;

/// Outcome of the work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OutcomeValue {
    /// The work succeeded.
    Succeeded,
    /// The work failed permanently, and later requests get this outcome. To allow another attempt, release the claim instead.
    Failed,
}

/// A result to store. Duplicates receive it byte for byte.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResultRequest {
    /// Media type of the body.
    pub media_type: Option<String>,
    /// HTTP status that your own API returned, 100–599.
    pub status: Option<i16>,
    /// Headers to replay.
    #[serde(default, deserialize_with = "unique_map::strings")]
    pub headers: BTreeMap<String, String>,
    /// Body as text.
    pub body: Option<String>,
    /// Body as standard base64, for binary data. Cannot be combined with `body`.
    pub body_base64: Option<String>,
}

/// A request to complete a claim.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CompleteRequest {
    /// The claim token that was returned when the claim was granted.
    pub claim_token: String,
    /// `succeeded`, or `failed` for a permanent failure. To allow another attempt, release the claim instead.
    pub outcome: OutcomeValue,
    /// Result to return for duplicates.
    #[schema(value_type = Option<ResultRequest>)]
    pub result: Option<Object<ResultRequest>>,
    /// 16 hex digits that name the inbox table with the key's row, and how long it keeps it. Only with `outcome: succeeded`.
    pub inbox_receipt: Option<String>,
}

/// A request to release a claim.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReleaseRequest {
    /// The claim token that was returned when the claim was granted.
    pub claim_token: String,
    /// Note for the next owner, at most 4 KiB.
    pub note: Option<String>,
    /// What is known about the handler. `failed` (default): it may have had an effect, so the topic's `on_failure` decides. `no_effect`:
    /// the next claim may retry. `not_started`: the earlier record is restored, so no attempt is used and `note` is ignored.
    pub kind: Option<String>,
}

/// A request to extend a lease.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExtendRequest {
    /// The claim token that was returned when the claim was granted.
    pub claim_token: String,
    /// New lease duration from now, in milliseconds. Default: the topic's `lease_ms`.
    pub lease_ms: Option<u64>,
    /// Note for a later owner, at most 4 KiB.
    pub note: Option<String>,
    /// Ends a verification that found no effect, and starts the next attempt under the same token. Do the work only if this succeeds.
    pub not_happened: Option<bool>,
}

macro_rules! batches {
    ($($(#[$doc:meta])* $name:ident of $item:ident),+) => {
        $($(#[$doc])*
        #[derive(Debug, Deserialize, ToSchema)]
        #[serde(deny_unknown_fields)]
        pub struct $name {
            /// At most 1,000 items. Each is validated separately, so an invalid item does not fail the others.
            #[schema(value_type = Vec<$item>)]
            pub items: CountedArray<Box<RawValue>>,
        })+
    };
}

batches! {
    /// A batch of claims to complete.
    CompleteBatch of CompleteRequest,
    /// A batch of claims to release.
    ReleaseBatch of ReleaseRequest,
    /// A batch of leases to extend.
    ExtendBatch of ExtendRequest
}

/// The state of a claim after it was completed, released or extended.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct FinishResponse {
    /// `done`, `released`, `in_progress`, or `in_doubt` during a verification and after a release that `on_failure: hold` applies to.
    pub state: &'static str,
    /// True if an identical request had already succeeded.
    pub replayed: bool,
    /// Complete only. True if a result is stored; false if none was supplied or it was not stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result_stored: Option<bool>,
    /// Complete only. Why the supplied result was not stored: `too-large`, `window-ended`, or `not-kept` (the topic's `keep_results_ms` is
    /// 0 or has already elapsed).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result_reason: Option<&'static str>,
    /// Complete only. False if the window had already ended, so the completion is not retained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remembered: Option<bool>,
    /// Extend only. When the lease expires, by the home region's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_expires_at: Option<String>,
    /// Extend only. Time left on the lease, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms_left: Option<i64>,
    /// Extend only. True if the requested lease was longer than the window and was shortened to fit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_cut: Option<bool>,
    /// When the key expires. Null if it never does. A time in the past means that the window had already ended and nothing is retained.
    pub expires_at: Option<String>,
    /// False if the topic has `mode: observe` and the token does not hold the current claim. Nothing was changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enforced: Option<bool>,
}

/// The response to a batch of completions, releases or extensions. Each result is a claim state or `{"problem": …}`.
#[derive(Debug, Serialize, ToSchema)]
pub struct FinishBatchResponse {
    /// One result per item, in request order.
    pub results: Vec<FinishBatchItem>,
}

/// The result of one batch item.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub enum FinishBatchItem {
    /// The same response as for a single request.
    Finished(FinishResponse),
    /// The item failed.
    Problem {
        /// The problem that a single request would return.
        #[schema(value_type = Object)]
        problem: Value,
    },
}
