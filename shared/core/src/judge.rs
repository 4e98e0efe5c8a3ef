//! Computes the verdict of a request from its key's existing record. A grant is a `first` verdict, which lets the caller do the work.

use crate::{Fingerprint, Record, RequestHash, State};

/// The parts of a request that its verdict depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestTerms {
    /// Whether it is a claim rather than a check.
    pub claim: bool,
    /// The hash of the request id. A request without one never counts as a retry.
    pub request: Option<RequestHash>,
    /// The fingerprint of the payload.
    pub fingerprint: Option<Fingerprint>,
    /// The topic's rules.
    pub rules: Rules,
}

/// The topic settings that affect a verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Rules {
    /// Maximum attempts per key, or 0 for no limit.
    pub max_attempts: i32,
    /// Whether a claim with an expired lease stays in doubt instead of being taken over.
    pub hold: bool,
    /// The keys are state machine events. A released event keeps its fingerprint, because it has already changed its entity.
    pub machine: bool,
}

/// A verdict with its reason. Only the home may apply one that [writes](Judgement::writes).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Judgement {
    /// The window has ended: first, attempt 1.
    FirstAfterWindow,
    /// The claim was released: first, next attempt.
    FirstAfterRelease,
    /// The lease has expired: first, next attempt.
    TakeOver,
    /// The key was used with another fingerprint.
    Mismatch,
    /// A retry of the granted request, which gets the same grant.
    Again,
    /// A retry after the lease expired without a takeover: the same grant with a new lease.
    Renew,
    /// The key is already done.
    Duplicate,
    /// A claim holds an unexpired lease.
    InProgress,
    /// The lease has expired, and the topic forbids a takeover.
    InDoubt,
    /// No further attempt is allowed.
    Exhausted,
}

impl Judgement {
    /// Whether applying it changes the record.
    pub fn writes(self) -> bool {
        matches!(self, Self::FirstAfterWindow | Self::FirstAfterRelease | Self::TakeOver | Self::Renew)
    }

    /// Returns the number with which the SQL function `dedup.judge_v2` reports this judgement.
    pub fn code(self) -> i32 {
        match self {
            Self::FirstAfterWindow => 1,
            Self::FirstAfterRelease => 2,
            Self::TakeOver => 3,
            Self::Mismatch => 4,
            Self::Again => 5,
            Self::Renew => 6,
            Self::Duplicate => 7,
            Self::InProgress => 8,
            Self::InDoubt => 9,
            Self::Exhausted => 10,
        }
    }
}

/// Judges a committed record at `now_ms` on the home's clock. A test compares this with its SQL twin, `dedup.judge_v2`.
pub fn judge(record: &Record, terms: &RequestTerms, now_ms: i64) -> Judgement {
    if now_ms >= record.present_until_ms() {
        return Judgement::FirstAfterWindow;
    }
    let exhausted = terms.rules.max_attempts > 0 && record.attempt >= terms.rules.max_attempts;
    if let (Some(stored), Some(given)) = (record.fingerprint, terms.fingerprint)
        && stored != given
        && (terms.rules.machine || record.state != State::Released)
    {
        return Judgement::Mismatch;
    }
    if record.state == State::Released {
        return if exhausted { Judgement::Exhausted } else { Judgement::FirstAfterRelease };
    }
    let is_same_request = terms.request.is_some() && terms.request == record.request;
    let lease_alive = now_ms < record.ends_ms;
    match record.state {
        // A retry of the check that created the record is `first` again. A retry of a claim that has been completed is a duplicate.
        State::Done if is_same_request && record.one_shot && !terms.claim => Judgement::Again,
        State::Done => Judgement::Duplicate,
        State::InProgress if is_same_request && terms.claim && lease_alive => Judgement::Again,
        State::InProgress if is_same_request && terms.claim => Judgement::Renew,
        State::InProgress if lease_alive => Judgement::InProgress,
        // The last attempt may have succeeded, so this takes precedence over the attempt limit.
        _ if terms.rules.hold => Judgement::InDoubt,
        _ if exhausted => Judgement::Exhausted,
        _ => Judgement::TakeOver,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Fence, Outcome};

    fn record(state: State, one_shot: bool) -> Record {
        Record {
            fence: Fence(1),
            request: RequestHash::from_stored(7),
            inbox_receipt: None,
            fingerprint: Fingerprint::from_stored(3),
            state,
            outcome: Outcome::Succeeded,
            one_shot,
            attempt: 1,
            first_seen_ms: 0,
            expires_ms: 100,
            ends_ms: 50,
            result: None,
        }
    }

    fn request_with(claim: bool, request: i64, fingerprint: i32) -> RequestTerms {
        let (request, fingerprint) = (RequestHash::from_stored(request), Fingerprint::from_stored(fingerprint));
        RequestTerms { claim, request, fingerprint, rules: Rules::default() }
    }

    #[test]
    fn judgements_match_the_table_of_cases() {
        use Judgement as J;
        let open = record(State::InProgress, false);
        let done = record(State::Done, false);
        let checked = record(State::Done, true);
        let released = record(State::Released, false);
        let ended = record(State::InDoubt, false);
        for (record, terms, now, want) in [
            (&open, request_with(true, 8, 3), 10, J::InProgress),
            (&open, request_with(true, 8, 0), 10, J::InProgress),
            (&open, request_with(true, 0, 0), 10, J::InProgress),
            (&open, request_with(true, 7, 3), 10, J::Again),
            (&open, request_with(false, 7, 3), 10, J::InProgress),
            (&open, request_with(true, 7, 4), 10, J::Mismatch),
            (&open, request_with(true, 7, 3), 50, J::Renew),
            (&open, request_with(true, 8, 3), 50, J::TakeOver),
            (&open, request_with(true, 8, 4), 50, J::Mismatch),
            (&open, request_with(true, 8, 3), 100, J::FirstAfterWindow),
            (&done, request_with(true, 7, 3), 10, J::Duplicate),
            (&done, request_with(true, 8, 4), 99, J::Mismatch),
            (&done, request_with(true, 8, 4), 100, J::FirstAfterWindow),
            (&checked, request_with(false, 7, 3), 99, J::Again),
            (&checked, request_with(false, 8, 3), 99, J::Duplicate),
            (&checked, request_with(true, 7, 3), 99, J::Duplicate),
            (&released, request_with(true, 7, 4), 10, J::FirstAfterRelease),
            (&released, request_with(true, 7, 4), 100, J::FirstAfterWindow),
        ] {
            assert_eq!(judge(record, &terms, now), want, "{record:?} {terms:?} at {now}");
        }
        let under = |max_attempts, hold, terms| RequestTerms { rules: Rules { max_attempts, hold, machine: false }, ..terms };
        for (record, terms, now, want) in [
            (&open, under(1, false, request_with(true, 8, 3)), 10, J::InProgress),
            (&open, under(1, false, request_with(true, 8, 3)), 50, J::Exhausted),
            (&open, under(2, false, request_with(true, 8, 3)), 50, J::TakeOver),
            (&open, under(1, true, request_with(true, 8, 3)), 50, J::InDoubt),
            (&open, under(0, true, request_with(false, 8, 3)), 50, J::InDoubt),
            (&open, under(1, true, request_with(true, 7, 3)), 50, J::Renew),
            (&open, under(1, true, request_with(true, 8, 4)), 50, J::Mismatch),
            (&open, under(1, true, request_with(true, 8, 3)), 100, J::FirstAfterWindow),
            (&released, under(1, false, request_with(true, 8, 3)), 10, J::Exhausted),
            (&released, under(2, true, request_with(true, 8, 3)), 10, J::FirstAfterRelease),
            (&released, under(1, false, request_with(true, 8, 3)), 100, J::FirstAfterWindow),
            (&ended, under(0, true, request_with(true, 7, 3)), 10, J::InDoubt),
            (&ended, under(0, false, request_with(true, 7, 3)), 10, J::TakeOver),
            (&done, under(1, true, request_with(true, 8, 3)), 10, J::Duplicate),
        ] {
            assert_eq!(judge(record, &terms, now), want, "{record:?} {terms:?} at {now}");
        }
        // An extended lease keeps an open claim present beyond its window.
        assert_eq!(judge(&Record { ends_ms: 150, ..open.clone() }, &request_with(true, 8, 3), 120), J::InProgress);
    }
}
