//! Check and claim requests.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{new_request_id, owner};

/// A request to check a key. A `first` verdict records the key as done immediately.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CheckRequest {
    /// `<region>:<rest>`, 1 to 512 bytes.
    pub key: String,
    /// The consumer group. `None` uses the group `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// A random id for this attempt. If `None`, the client generates one per call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// Your hash of the payload. A known key with a different fingerprint returns `mismatch`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// How long the key is retained. `None` uses the topic's window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window_ms: Option<Window>,
    /// When the producer created the message, in milliseconds since 1970. A message older than the window returns `outside_window`, because
    /// its key may have been processed and expired.
    #[serde(rename = "sent_at", skip_serializing_if = "Option::is_none")]
    pub sent_at_ms: Option<u64>,
}

/// A request to claim a key. A `first` verdict reserves the key for a lease, during which you do the work and complete the claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ClaimRequest {
    /// `<region>:<rest>`, 1 to 512 bytes.
    pub key: String,
    /// The consumer group. `None` uses the group `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// A random id for this attempt. If `None`, the client generates one per call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// Your hash of the payload. A known key with a different fingerprint returns `mismatch`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// The worker's name, shown to other callers while the claim is open. At most 128 bytes. `None` sends `<host>:<process id>`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// How long the claim is held unless it is extended, in milliseconds. `None` uses the topic's lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// How long the key is retained. `None` uses the topic's window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window_ms: Option<Window>,
    /// When the producer created the message, in milliseconds since 1970. A message older than the window returns `outside_window`, because
    /// its key may have been processed and expired.
    #[serde(rename = "sent_at", skip_serializing_if = "Option::is_none")]
    pub sent_at_ms: Option<u64>,
    /// How long to wait for another worker's open claim to finish, in milliseconds. `None` does not wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// If the key is in doubt, offers to find out whether its work happened.
    /// [`Client::process_once_verified`](crate::Client::process_once_verified) sets this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub verify: bool,
    /// How long after its last attempt or verification a key may be verified, in milliseconds. `None` means two minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify_after_ms: Option<u64>,
}

impl CheckRequest {
    /// Creates a check of `key` with defaults for all other fields.
    pub fn new(key: impl Into<String>) -> Self {
        Self { key: key.into(), ..Self::default() }
    }
}

impl ClaimRequest {
    /// Creates a claim of `key` with defaults for all other fields.
    pub fn new(key: impl Into<String>) -> Self {
        Self { key: key.into(), ..Self::default() }
    }
}

/// A request that carries a request id, by which the service recognizes its retries.
pub(crate) trait HasRequestId: Clone {
    /// Returns the request itself, or a copy with a new request id if it has none.
    fn with_request_id(&self) -> Cow<'_, Self>;
}

impl HasRequestId for CheckRequest {
    fn with_request_id(&self) -> Cow<'_, Self> {
        match self.request_id {
            Some(_) => Cow::Borrowed(self),
            None => Cow::Owned(Self { request_id: Some(new_request_id()), ..self.clone() }),
        }
    }
}

impl HasRequestId for ClaimRequest {
    /// Also fills in the owner.
    fn with_request_id(&self) -> Cow<'_, Self> {
        let mut claim = Cow::Borrowed(self);
        if self.request_id.is_none() {
            claim.to_mut().request_id = Some(new_request_id());
        }
        if self.owner.is_none() {
            claim.to_mut().owner = Some(owner::this_process());
        }
        claim
    }
}

/// How long a key is retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Window {
    /// Milliseconds.
    Ms(u64),
    /// The key never expires.
    Forever,
}

impl Serialize for Window {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Ms(ms) => serializer.serialize_u64(*ms),
            Self::Forever => serializer.serialize_str("forever"),
        }
    }
}

impl<'de> Deserialize<'de> for Window {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected milliseconds or \"forever\"")]
        enum Raw {
            Ms(u64),
            Word(String),
        }
        match Raw::deserialize(deserializer)? {
            Raw::Ms(ms) => Ok(Self::Ms(ms)),
            Raw::Word(word) if word == "forever" => Ok(Self::Forever),
            Raw::Word(word) => Err(de::Error::invalid_value(de::Unexpected::Str(&word), &"milliseconds or \"forever\"")),
        }
    }
}
