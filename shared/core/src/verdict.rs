//! The verdicts, operations and tiers that appear in responses and metric labels.

use crate::string_enum::string_enum;

string_enum! {
    /// The decision on a check or claim.
    Verdict {
        /// The key is granted, so the caller does the work.
        First = "first",
        /// The key is already completed.
        Duplicate = "duplicate",
        /// Another worker holds the claim.
        InProgress = "in_progress",
        /// The key was used with another payload.
        Mismatch = "mismatch",
        /// The key has no record, but the message is older than the window, so it may have been processed and expired.
        OutsideWindow = "outside_window",
        /// The topic allows no further attempt.
        Exhausted = "exhausted",
        /// An earlier attempt may have had an effect, and the topic holds the key until it is verified or resolved.
        InDoubt = "in_doubt",
    }
}

string_enum! {
    /// The decision on an event for an entity: one instance of a state machine, such as an order.
    EventVerdict {
        /// The event caused a transition.
        Applied = "applied",
        /// The event was already applied.
        Duplicate = "duplicate",
        /// The event was already applied, and another worker holds the claim on the work that follows it.
        InProgress = "in_progress",
        /// Its id was used for another event.
        Mismatch = "mismatch",
        /// It is not allowed in the entity's state.
        Rejected = "rejected",
        /// The entity's version differs from the expected one.
        Conflict = "conflict",
        /// With event-time order: the event is not allowed at its position in the history.
        Skipped = "skipped",
        /// With event-time order: the event is older than the retained history.
        Stale = "stale",
    }
}

string_enum! {
    /// The operation that a request performs.
    Op {
        /// Records a new key as done in one step.
        Check = "check",
        /// Reserves a key for a lease.
        Claim = "claim",
        /// Records the outcome of a claim.
        Complete = "complete",
        /// Releases a claim without completing it.
        Release = "release",
        /// Extends a claim's lease.
        Extend = "extend",
    }
}

string_enum! {
    /// How the verification of a key in doubt ended, in which a consumer checks whether the earlier attempt had its effect.
    VerificationResult {
        /// The key is completed.
        Happened = "happened",
        /// The handler may run, unless the key has no attempts left.
        NotHappened = "not_happened",
        /// The verification was released or its lease expired, so the key stays in doubt.
        Failed = "failed",
    }
}

string_enum! {
    /// The storage tier that had the verdict.
    Tier {
        /// In this process.
        Local = "local",
        /// In the region's Redis.
        Hot = "hot",
        /// In the home's Postgres.
        Warm = "warm",
        /// In the home's archives, the compact form of old keys.
        Cold = "cold",
    }
}
