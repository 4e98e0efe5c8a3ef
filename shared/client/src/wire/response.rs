//! The response to a check or claim.

use serde::Deserialize;

use crate::StoredResult;
use crate::open_enum::open_enum;

open_enum! {
    /// The service's decision on a check or claim.
    Verdict {
        /// The key was granted to this request, so do the work.
        First = "first",
        /// The key is already completed.
        Duplicate = "duplicate",
        /// Another worker holds the claim.
        InProgress = "in_progress",
        /// The key is stored with a different fingerprint (the caller's hash of the payload).
        Mismatch = "mismatch",
        /// An earlier attempt may or may not have had an effect, and the topic holds the key until it is verified or resolved.
        InDoubt = "in_doubt",
        /// The key has used all attempts that the topic's `max_attempts` allows.
        Exhausted = "exhausted",
        /// The message is older than the window, so its key may have been processed and expired.
        OutsideWindow = "outside_window",
    }
}

open_enum! {
    /// Whether a verdict is authoritative or may conflict with one in another region.
    Certainty {
        /// Decided by the key's home.
        Exact = "exact",
        /// Decided by another region's home in place of the key's own, as the topic's `consistency` allows.
        Provisional = "provisional",
    }
}

open_enum! {
    /// The storage tier that had the verdict.
    Tier {
        /// The instance's memory.
        Local = "local",
        /// The region's Redis.
        Hot = "hot",
        /// The home's Postgres tables of recent keys.
        Warm = "warm",
        /// The home's archive: the compact form in which Postgres stores older keys.
        Cold = "cold",
    }
}

/// The response to a check or claim. With `detail: verdict`, only [`Answer::verdict`] is set. Times are RFC 3339 in UTC, by the home's
/// clock.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Answer {
    /// The decision on the key.
    pub verdict: Verdict,
    /// Whether this is a replay of the response to an earlier request with the same request id.
    #[serde(default)]
    pub replayed: bool,
    /// Whether the verdict is exact or provisional.
    pub certainty: Option<Certainty>,
    /// The storage tier that had the verdict.
    pub tier: Option<Tier>,
    /// The home that owns the key.
    pub home_region: Option<String>,
    /// The instance that served the request.
    pub served_by: Option<String>,
    /// The region that decided a provisional verdict.
    pub decided_in: Option<String>,
    /// The full key.
    pub key: Option<String>,
    /// The consumer group.
    pub group: Option<String>,
    /// The id of this request.
    pub request_id: Option<String>,
    /// The token that completes, releases or extends the claim. Set only for a granted claim or verification.
    pub claim_token: Option<String>,
    /// The fencing token, which increases with each new owner and sorts as text. Make your stores reject an older one.
    pub fence: Option<String>,
    /// The attempt number, starting at 1.
    pub attempt: Option<u64>,
    /// The current or last owner of the claim.
    pub owner: Option<String>,
    /// When the lease expires.
    pub lease_expires_at: Option<String>,
    /// The remaining lease time, in milliseconds.
    pub lease_ms_left: Option<u64>,
    /// When the key was first seen.
    pub first_seen_at: Option<String>,
    /// When the key was completed.
    pub completed_at: Option<String>,
    /// When the key expires. `None` if the window is `forever`.
    pub expires_at: Option<String>,
    /// For a duplicate, the outcome of the completed work.
    pub outcome: Option<crate::Outcome>,
    /// The stored result, if there is one.
    pub result: Option<StoredResult>,
    /// Whether a stored result exists but was omitted from this response.
    #[serde(default)]
    pub result_omitted: bool,
    /// Whether the request and the stored record both have a fingerprint and the two match.
    pub fingerprint_checked: Option<bool>,
    /// The previous attempt or, for a key that is exhausted or in doubt, the last one.
    pub previous: Option<Previous>,
    /// How long to wait before a retry, in milliseconds.
    pub retry_after_ms: Option<u64>,
    /// In a batch, the index of the earlier item with the same key that this item duplicates.
    pub of_index: Option<usize>,
    /// For `outside_window`, the time until which the message would have been accepted as `first`.
    pub first_until: Option<String>,
    /// `Some(false)` if the topic has `mode: observe`, in which every request gets `first`.
    pub enforced: Option<bool>,
    /// With `mode: observe`, the verdict that `mode: enforce` would have returned, or `undecided` if the service could not tell.
    pub would_be: Option<String>,
}

impl Answer {
    /// Whether the verdict is `first`.
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.verdict == Verdict::First
    }
}

/// How the attempt before this one ended.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Previous {
    /// The attempt number.
    pub attempt: Option<u64>,
    /// `lapsed` (the lease expired) or `released`.
    pub ended: Option<String>,
    /// The owner of the attempt.
    pub owner: Option<String>,
    /// The note of its last extension or release.
    pub note: Option<String>,
    /// When it ended.
    pub at: Option<String>,
}
