//! Request and response bodies for resolving a batch of held keys. A key is held while it is in doubt or exhausted (out of attempts), and
//! an operator resolves it by deciding its outcome.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::ResolveAs;

/// The keys to resolve, and the resolution for all of them.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResolveBatch {
    /// `succeeded` or `failed` completes each key with that outcome. `retry` lets it be claimed again.
    pub r#as: ResolveAs,
    /// Reason to record in the audit log for each key, 1–1,024 bytes.
    #[schema(min_length = 1)]
    pub reason: String,
    /// Default `group` for the items.
    pub group: Option<String>,
    /// Report what would happen, and change nothing. Default: false.
    #[serde(default)]
    pub dry_run: bool,
    /// At most 1,000 items. Each is validated separately, so an invalid item does not fail the others.
    #[schema(value_type = Vec<ResolveItem>)]
    pub items: Box<RawValue>,
}

/// A key to resolve. Send either `key` or `record`.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResolveItem {
    /// The key.
    #[schema(example = "eu:order-123")]
    pub key: Option<String>,
    /// Consumer group of `key`. Default: the batch's, or `default`.
    pub group: Option<String>,
    /// The `record` from `GET /v1/claims`, which also identifies a key whose text is not stored.
    pub record: Option<String>,
    /// The `fence` from `GET /v1/claims`. If the key has another fence by now, it is not resolved. `retry` and `failed` need it.
    pub fence: Option<String>,
}

/// What happened to one key.
#[derive(Debug, Serialize, ToSchema)]
pub struct ResolveResult {
    /// `resolved`, `would_resolve` (in a dry run), `already_resolved` (an earlier request has resolved this `fence` in the same way),
    /// `not_held`, `verifying` (a consumer is verifying the key), or `changed` (the key is held with another `fence`).
    #[schema(example = "resolved")]
    pub status: &'static str,
    /// State of the key before this request: `in_doubt`, `exhausted`, `in_progress`, `lapsed`, `released`, `done`, `expired` or `absent`.
    pub state: String,
    /// The full key. Absent if the item named a `record` whose key is not stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Consumer group. Absent if the item named a `record` whose group is not stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Other home regions that may hold the key and did not respond. Send the item again when they are back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<String>,
}

/// The result of one item.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub enum ResolveBatchItem {
    /// The key's state is known.
    Result(ResolveResult),
    /// The item is invalid, or its key is locked or unreachable.
    Problem {
        /// The problem that a single request would return.
        #[schema(value_type = Object)]
        problem: Value,
    },
}

/// The response to a batch of keys to resolve.
#[derive(Debug, Serialize, ToSchema)]
pub struct ResolveBatchResponse {
    /// One result per item, in request order.
    pub results: Vec<ResolveBatchItem>,
    /// Number of items per `status`, plus the number of `undecided` and `invalid` items.
    pub counts: BTreeMap<&'static str, usize>,
}
