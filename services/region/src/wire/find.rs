//! Request and response bodies for finding a key in all topics and groups.
//! A record is the key's stored state in one topic and group.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The key to find.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FindRequest {
    /// The key, as a consumer sends it.
    #[schema(example = "eu:order-123")]
    pub key: String,
    /// Search only this topic. Default: all topics that the caller may use.
    pub topic: Option<String>,
    /// Search only this consumer group. Default: `default` and each topic's known groups.
    pub group: Option<String>,
}

/// A record of the key.
#[derive(Debug, Serialize, ToSchema)]
pub struct KeyMatch {
    /// Topic name.
    pub topic: String,
    /// Consumer group.
    pub group: String,
    /// The full key, including any region prefix.
    pub key: String,
    /// Home region of the key.
    pub home_region: String,
    /// The state that a lookup returns.
    #[schema(example = "in_doubt")]
    pub state: &'static str,
}

/// The records of a key.
#[derive(Debug, Serialize, ToSchema)]
pub struct FindResponse {
    /// At most 50 records, sorted by topic and group.
    pub matches: Vec<KeyMatch>,
    /// Number of pairs of topic and group that were searched, at most 2,000.
    pub searched: usize,
    /// True if the search reached one of these limits. Send `topic` or `group` to narrow it.
    pub truncated: bool,
    /// Home regions that did not respond. Their records are missing.
    pub incomplete: Vec<String>,
}
