//! A check or claim, as the caller sent it and as its home receives it.

use std::sync::Arc;

use dedup_core::{
    Digest, Fence, Fingerprint, Group, Key, Outcome, Record, RequestHash, RequestId, RequestTerms, Rules, Secret, State, TopicPolicy,
    Verdict, Window, decode_time, encode_time,
};

use crate::claims::decision::Decision;
use crate::fallback::KeyHome;
use crate::postgres::ReadPosition;

/// A parsed check or claim.
#[derive(Debug, Clone)]
pub struct Request<'a> {
    /// Whether it is a claim rather than a check.
    pub claim: bool,
    /// The consumer group.
    pub group: Group<'a>,
    /// The key, which names its home.
    pub key: Key<'a>,
    /// The request id.
    pub request: RequestIdentity,
    /// The fingerprint of the payload.
    pub fingerprint: Option<Fingerprint>,
    /// Replaces the topic's window.
    pub window: Option<Window>,
    /// Replaces the topic's lease.
    pub lease_ms: Option<i64>,
    /// The name of the claiming worker.
    pub owner: Option<String>,
    /// When the message was sent, by its producer's clock.
    pub sent_at_ms: Option<i64>,
}

impl Request<'_> {
    /// Returns a copy that can outlive the HTTP request.
    #[must_use]
    pub fn to_owned(&self) -> Request<'static> {
        Request {
            group: self.group.clone().into_owned(),
            key: self.key.clone().into_owned(),
            owner: self.owner.clone(),
            request: self.request.clone(),
            ..*self
        }
    }

    /// Returns the inputs of a verdict. The topic's rules are left out, because none applies to a completed record.
    pub fn terms(&self) -> RequestTerms {
        // A generated id cannot match a stored one.
        let request = if let RequestIdentity::Given(_, hash) = self.request { Some(hash) } else { None };
        RequestTerms { claim: self.claim, request, fingerprint: self.fingerprint, rules: Rules::default() }
    }
}

/// A request id and its source.
#[derive(Debug, Clone)]
pub enum RequestIdentity {
    /// Sent by the caller.
    Given(RequestId, RequestHash),
    /// A random number from the service. It is formatted and hashed only when needed.
    Generated(u128),
}

impl RequestIdentity {
    /// Returns the hash that a record stores.
    pub fn hash(&self, secret: &Secret) -> RequestHash {
        match self {
            Self::Given(_, hash) => *hash,
            Self::Generated(number) => RequestId::from_random(*number).hash(secret),
        }
    }

    /// Returns the id as text.
    pub fn text(&self) -> RequestId {
        match self {
            Self::Given(id, _) => id.clone(),
            Self::Generated(number) => RequestId::from_random(*number),
        }
    }
}

/// A request that missed the caches, with its topic's settings applied. It is `dedup.request` in SQL.
#[derive(Debug)]
pub struct HomeRequest {
    pub digest: Digest,
    /// The copy of the topic that supplied the settings. The home verifies its revision.
    pub topic: Arc<TopicPolicy>,
    pub request_hash: RequestHash,
    pub fingerprint: Option<Fingerprint>,
    pub window: Window,
    /// `None` for a check.
    pub lease_ms: Option<i64>,
    pub limits: TimeLimits,
    /// `None` for a check whose key is not stored.
    pub readable: Option<Box<ReadableFields>>,
    /// The key's own home, if the request goes to a fallback home that decides in its place.
    pub key_home: Option<Arc<KeyHome>>,
}

/// Limits in the home's time.
#[derive(Debug, Clone, Copy)]
pub struct TimeLimits {
    /// A key without a record is granted only before this time.
    pub first_until_ms: Option<i64>,
    /// The record does not expire before this time.
    pub keep_until_ms: Option<i64>,
}

/// The parts of a request that are stored as plain text, so that operators can list claims. A record has only the digest (hash).
#[derive(Debug)]
pub struct ReadableFields {
    pub group: Group<'static>,
    pub key: Key<'static>,
    pub owner: Option<String>,
}

impl HomeRequest {
    pub fn terms(&self) -> RequestTerms {
        let (claim, request) = (self.lease_ms.is_some(), Some(self.request_hash));
        RequestTerms { claim, request, fingerprint: self.fingerprint, rules: self.topic.rules() }
    }

    /// Returns the decision for a new key. The home stores the record's times as offsets from the base time `origin_ms`.
    pub fn granted(&self, fence: Fence, now_ms: i64, origin_ms: i64, read_position: ReadPosition) -> Decision {
        let Self { request_hash, fingerprint, window, lease_ms, .. } = *self;
        let grant = Grant { request_hash, fingerprint, window, lease_ms, keep_until_ms: self.limits.keep_until_ms };
        Decision::new(Verdict::First, self.digest, Arc::new(grant.record(fence, now_ms, origin_ms)), now_ms, read_position)
    }
}

/// The inputs from which the instance rebuilds the record of a new key or state machine event, because the home returns only its fence.
pub struct Grant {
    pub request_hash: RequestHash,
    pub fingerprint: Option<Fingerprint>,
    pub window: Window,
    /// `None` for a check.
    pub lease_ms: Option<i64>,
    pub keep_until_ms: Option<i64>,
}

impl Grant {
    /// Returns the record that the home stored. The SQL function `dedup.granted_fact` rebuilds it in the same way.
    pub fn record(&self, fence: Fence, now_ms: i64, origin_ms: i64) -> Record {
        let as_stored = |time_ms| decode_time(origin_ms, encode_time(origin_ms, time_ms));
        let expires_ms = now_ms.saturating_add(self.window.to_stored()).max(self.keep_until_ms.unwrap_or(i64::MIN));
        Record {
            fence,
            request: Some(self.request_hash),
            inbox_receipt: None,
            fingerprint: self.fingerprint,
            state: if self.lease_ms.is_some() { State::InProgress } else { State::Done },
            outcome: Outcome::Succeeded,
            one_shot: self.lease_ms.is_none(),
            attempt: 1,
            first_seen_ms: now_ms,
            expires_ms: as_stored(expires_ms),
            ends_ms: as_stored(expires_ms.min(now_ms + self.lease_ms.unwrap_or(0))),
            result: None,
        }
    }
}
