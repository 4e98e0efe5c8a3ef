//! The authoritative record of a key: its row in `dedup.claims`. A grant is a `first` verdict, which lets the caller do the work.

use std::sync::Arc;

use crate::string_enum::string_enum;
use crate::{FOREVER_MS, Fence, Fingerprint, InboxReceipt, RequestHash, StoredResult};

/// The state of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// A claim holds it.
    InProgress,
    /// The claim was released, but its work may have had an effect. It is judged like a claim whose lease has expired.
    InDoubt,
    /// The key is completed.
    Done,
    /// The claim was released. The key counts as absent, but keeps its attempt number.
    Released,
    /// A key that the service generated (`issued_key.rs`), and that has not been used yet.
    Issued,
}

string_enum! {
    /// What a release says about the handler.
    #[derive(Default)]
    ReleaseKind {
        /// It failed, and may have had an effect.
        #[default]
        Failed = "failed",
        /// It failed without an effect.
        NoEffect = "no_effect",
        /// It never ran.
        NotStarted = "not_started",
    }
}

/// The outcome of completed work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The work succeeded.
    Succeeded,
    /// The work failed permanently. Retries receive this outcome instead of a new attempt.
    Failed,
}

impl Outcome {
    /// Returns its value in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
        }
    }
}

/// One committed record. Times are milliseconds since 1970 on the home's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The fencing token of the latest grant.
    pub fence: Fence,
    /// The hash of the granted request's id, which lets a retry of that request get the same grant.
    pub request: Option<RequestHash>,
    /// Identifies the table (the inbox) in which the consumer also recorded the key, in its own database. It is stored in place of
    /// `request`, which a completed claim no longer needs, and so takes no extra space.
    pub inbox_receipt: Option<InboxReceipt>,
    /// The payload fingerprint of the granted request.
    pub fingerprint: Option<Fingerprint>,
    /// The state.
    pub state: State,
    /// The outcome of a completed key. For a key in doubt, see [`Self::is_held_failure`].
    pub outcome: Outcome,
    /// Whether a check created it, rather than a claim.
    pub one_shot: bool,
    /// The attempt number: 1 for the first grant in a window, incremented after each release or expired lease.
    pub attempt: i32,
    /// The time of the `first` verdict.
    pub first_seen_ms: i64,
    /// The end of the window, or [`FOREVER_MS`].
    pub expires_ms: i64,
    /// The end of the lease if in progress, or the time of the completion or release.
    pub ends_ms: i64,
    /// The stored result, if the completion had one.
    pub result: Option<Arc<StoredResult>>,
}

// The column `meta` has the state in bits 0 to 2, then these flags, and the attempt from bit 8 on.
const FAILED: i32 = 8;
const ONE_SHOT: i32 = 16;
const HAS_RESULT: i32 = 32;
const HAS_INBOX_RECEIPT: i32 = 64;

impl Record {
    /// Returns the placeholder for a key that has no record.
    pub fn absent() -> Self {
        Self {
            fence: Fence(0),
            request: None,
            inbox_receipt: None,
            fingerprint: None,
            state: State::Released,
            outcome: Outcome::Succeeded,
            one_shot: false,
            attempt: 0,
            first_seen_ms: 0,
            expires_ms: 0,
            ends_ms: 0,
            result: None,
        }
    }

    /// Whether the claim was released as failed in a topic with `on_failure: hold`, which keeps the key in doubt instead of retrying it.
    pub fn is_held_failure(&self) -> bool {
        self.state == State::InDoubt && self.outcome == Outcome::Failed
    }

    /// Whether the lease is longer than the record's window, to which the home then shortens it.
    pub fn shortens_lease(&self, lease_ms: i64) -> bool {
        self.expires_ms != FOREVER_MS && lease_ms > self.expires_ms - self.first_seen_ms
    }

    /// Unpacks `meta` of `dedup.claims`: (state, outcome, one_shot, has_result, attempt).
    pub fn unpack_meta(meta: i32) -> Option<(State, Outcome, bool, bool, i32)> {
        let state = match meta & 7 {
            1 => State::InProgress,
            2 => State::InDoubt,
            3 => State::Done,
            4 => State::Released,
            5 => State::Issued,
            _ => return None,
        };
        let outcome = if meta & FAILED == 0 { Outcome::Succeeded } else { Outcome::Failed };
        Some((state, outcome, meta & ONE_SHOT != 0, meta & HAS_RESULT != 0, meta >> 8))
    }

    /// Unpacks `request_hash` of `dedup.claims`, which holds either a request hash or an inbox receipt, as `meta` says.
    pub fn unpack_request(stored: i64, meta: i32) -> (Option<RequestHash>, Option<InboxReceipt>) {
        if meta & HAS_INBOX_RECEIPT == 0 { (RequestHash::from_stored(stored), None) } else { (None, Some(InboxReceipt(stored))) }
    }

    /// The inverse of [`Self::unpack_request`].
    pub fn pack_request(&self) -> i64 {
        self.inbox_receipt.map_or_else(|| self.request.map_or(0, RequestHash::get), |receipt| receipt.0)
    }

    /// Packs the state, the flags and the attempt into the column `meta`.
    pub fn pack_meta(&self) -> i32 {
        let state = match self.state {
            State::InProgress => 1,
            State::InDoubt => 2,
            State::Done => 3,
            State::Released => 4,
            State::Issued => 5,
        };
        let bit = |on: bool, bit: i32| if on { bit } else { 0 };
        state
            | bit(self.outcome == Outcome::Failed, FAILED)
            | bit(self.one_shot, ONE_SHOT)
            | bit(self.result.is_some(), HAS_RESULT)
            | bit(self.inbox_receipt.is_some(), HAS_INBOX_RECEIPT)
            | (self.attempt << 8)
    }

    /// Returns when the key expires. An open claim stays present until both its window and its lease have ended.
    pub fn present_until_ms(&self) -> i64 {
        match self.state {
            State::InProgress | State::InDoubt => self.expires_ms.max(self.ends_ms),
            State::Done | State::Released | State::Issued => self.expires_ms,
        }
    }
}
