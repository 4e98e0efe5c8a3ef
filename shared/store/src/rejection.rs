//! Why a request got no verdict, and whether it may have changed the record.

/// Whether a rejected request may have taken effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applied {
    /// It changed nothing.
    No,
    /// It may have committed. Only a retry with the same request id can find out.
    Unknown,
}

impl Applied {
    /// Returns the value of `applied` in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::No => "no",
            Self::Unknown => "unknown",
        }
    }
}

/// Why there is no verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RejectionKind {
    /// The home's queue is full, or the deadline passed while the request was queued.
    Overloaded,
    /// Another transaction has locked the key.
    KeyBusy,
    /// The home is unreachable, or its identity, schema or durability settings are wrong.
    HomeUnavailable,
    /// The home returned an error.
    StoreUnavailable,
    /// A statement was sent and may have committed.
    OutcomeUnknown,
    /// The topic does not exist in the home.
    TopicUnknown,
    /// The topic accepts only keys that the service has issued, and this is not one of them.
    KeyNotIssued,
    /// The state machine does not define the event, and the request is not a retry.
    EventUnknown,
    /// A fallback home, which stands in for another home (`fallback/mod.rs`), does not decide this key. The key's own home must.
    NotHere,
    /// The event's time is more than a day in the future.
    EventAhead,
}

impl RejectionKind {
    /// Whether the request itself is invalid, so that a retry would fail too.
    pub fn is_invalid_request(self) -> bool {
        match self {
            Self::TopicUnknown | Self::KeyNotIssued | Self::EventUnknown | Self::EventAhead => true,
            Self::NotHere | Self::Overloaded | Self::KeyBusy | Self::HomeUnavailable | Self::StoreUnavailable | Self::OutcomeUnknown => {
                false
            }
        }
    }
}

/// The error of a request that got no verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{kind:?} (applied: {applied:?})")]
pub struct Rejection {
    /// The cause.
    pub kind: RejectionKind,
    /// Whether the request may have taken effect.
    pub applied: Applied,
}

impl Rejection {
    pub(crate) const HOME_UNAVAILABLE: Self = Self { kind: RejectionKind::HomeUnavailable, applied: Applied::No };

    /// Creates the rejection of a request that changed nothing.
    pub fn not_applied(kind: RejectionKind) -> Self {
        Self { kind, applied: Applied::No }
    }

    /// Whether this rejection can be returned even if an earlier attempt of the request may have committed. Only `NotHere` can: if the
    /// fallback home granted that attempt, it has since delivered the grant to the key's home, where the request goes next.
    pub fn resolves_unknown_outcome(&self) -> bool {
        self.kind == RejectionKind::NotHere
    }

    /// Creates the rejection of a request that may have committed.
    pub fn unknown() -> Self {
        Self { kind: RejectionKind::OutcomeUnknown, applied: Applied::Unknown }
    }
}
