//! Records the verdicts that the consumers receive, independently of the service, and checks them against its guarantees.
//! A grant is a `first` verdict. A key gets one per attempt, and a new attempt begins when another worker takes its claim over.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use crate::client::{Grant, Verdict};

/// The history of one key.
#[derive(Debug, Default)]
struct KeyHistory {
    /// The grant of each attempt.
    grants: BTreeMap<u32, SeenGrant>,
    /// A request got `duplicate` or `in_progress`.
    rejected: bool,
    /// A request was abandoned without a response, so the key may have a grant that no consumer saw.
    unknown: bool,
    /// The attempt that was completed.
    completed: Option<u32>,
    /// Another home decided at least one request in place of the key's own, so two regions may both have returned `first`.
    provisional: bool,
}

#[derive(Debug)]
struct SeenGrant {
    request_id: String,
    fence: Option<String>,
}

/// Totals for all verified keys.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Findings {
    pub keys: u64,
    /// Granted attempts, each counted once.
    pub firsts: u64,
    /// Attempts granted after an earlier owner had crashed or given up.
    pub takeovers: u64,
    pub completed: u64,
    /// Keys that cannot be fully verified, because a request got no response.
    pub unknown: u64,
    /// Attempts granted twice where a fallback home was involved, which the topic allows.
    pub provisional_twice: u64,
    /// Attempts granted to two request ids, or with two fences.
    pub double_firsts: u64,
    /// Attempts whose fence (fencing token) is not greater than that of the previous attempt.
    pub unordered_fences: u64,
    /// Keys reported as duplicate or in progress that were never granted.
    pub phantoms: u64,
    /// Keys that two attempts completed.
    pub double_completions: u64,
}

impl Findings {
    /// Returns the number of guarantee violations.
    pub fn violations(&self) -> u64 {
        self.double_firsts + self.unordered_fences + self.phantoms + self.double_completions
    }
}

/// The record of all verdicts, which the consumers share.
#[derive(Debug)]
pub struct Oracle {
    /// Beyond this many keys, the oldest are verified and evicted, so that the demo can run for days.
    keys_max: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    records: HashMap<String, KeyHistory>,
    order: VecDeque<String>,
    findings: Findings,
}

impl Oracle {
    /// `keys_max` must exceed the number of keys that arrive between a key's first and last delivery.
    pub fn new(keys_max: usize) -> Self {
        Self { keys_max, state: Mutex::default() }
    }

    /// Records a verdict for a key.
    pub fn record_verdict(&self, key: &str, request_id: &str, verdict: &Verdict, provisional: bool) {
        self.with(key, |record, findings| {
            record.provisional |= provisional;
            match verdict {
                Verdict::First { grant, .. } => record.granted(request_id, grant, findings),
                Verdict::Duplicate | Verdict::InProgress { .. } => record.rejected = true,
            }
        });
    }

    /// Records that a request for a key was abandoned without a verdict.
    pub fn record_abandoned(&self, key: &str) {
        self.with(key, |record, _| record.unknown = true);
    }

    /// Records that the service accepted a completion.
    pub fn completed(&self, key: &str, attempt: u32) {
        self.with(key, |record, findings| match record.completed.replace(attempt) {
            Some(before) if before != attempt => findings.double_completions += 1,
            _ => {}
        });
    }

    /// Verifies the remaining keys and returns the totals. Call it after all requests have finished.
    pub fn close(&self) -> Findings {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        while state.evict_oldest() {}
        state.findings.clone()
    }

    fn with(&self, key: &str, change: impl FnOnce(&mut KeyHistory, &mut Findings)) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let State { records, order, findings } = &mut *state;
        if !records.contains_key(key) {
            order.push_back(key.to_owned());
        }
        change(records.entry(key.to_owned()).or_default(), findings);
        if order.len() > self.keys_max {
            state.evict_oldest();
        }
    }
}

impl State {
    fn evict_oldest(&mut self) -> bool {
        let Some(record) = self.order.pop_front().and_then(|key| self.records.remove(&key)) else {
            return false;
        };
        let findings = &mut self.findings;
        findings.keys += 1;
        findings.firsts += record.grants.len() as u64;
        findings.takeovers += record.grants.len().saturating_sub(1) as u64;
        findings.completed += u64::from(record.completed.is_some());
        findings.unknown += u64::from(record.unknown);
        findings.phantoms += u64::from(record.rejected && record.grants.is_empty() && !record.unknown);
        true
    }
}

impl KeyHistory {
    fn granted(&mut self, request_id: &str, grant: &Grant, findings: &mut Findings) {
        if let Some(known) = self.grants.get(&grant.attempt) {
            let twice = u64::from(known.request_id != request_id || known.fence != grant.fence);
            *if self.provisional { &mut findings.provisional_twice } else { &mut findings.double_firsts } += twice;
            return;
        }
        // Fences compare as strings. Responses can arrive out of order, so compare with both neighbouring attempts.
        let before = self.grants.range(..grant.attempt).next_back();
        let after = self.grants.range(grant.attempt..).next();
        let increases = before.is_none_or(|(_, b)| b.fence < grant.fence) && after.is_none_or(|(_, a)| grant.fence < a.fence);
        findings.unordered_fences += u64::from(!increases);
        let granted = SeenGrant { request_id: request_id.to_owned(), fence: grant.fence.clone() };
        self.grants.insert(grant.attempt, granted);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn first(attempt: u32, fence: &str) -> Verdict {
        let grant = Grant { attempt, fence: Some(fence.into()), claim_token: None };
        Verdict::First { replayed: false, grant }
    }

    fn findings_after(record: impl FnOnce(&Oracle)) -> Findings {
        let oracle = Oracle::new(1_000);
        record(&oracle);
        oracle.close()
    }

    #[test]
    fn a_replayed_grant_and_a_takeover_are_not_violations() {
        let findings = findings_after(|oracle| {
            oracle.record_verdict("k", "a", &first(1, "01"), false);
            oracle.record_verdict("k", "a", &first(1, "01"), false);
            oracle.record_verdict("k", "b", &Verdict::InProgress { retry_after: Duration::ZERO }, false);
            oracle.record_verdict("k", "b", &first(2, "02"), false);
            oracle.completed("k", 2);
            oracle.completed("k", 2);
            oracle.record_verdict("k", "c", &Verdict::Duplicate, false);
        });
        let wanted = Findings { keys: 1, firsts: 2, takeovers: 1, completed: 1, ..Findings::default() };
        assert_eq!(findings, wanted);
        assert_eq!(findings.violations(), 0);
    }

    #[test]
    fn each_kind_of_violation_is_detected() {
        let double = findings_after(|oracle| ["a", "b"].iter().for_each(|id| oracle.record_verdict("k", id, &first(1, "01"), false)));
        assert_eq!(double.double_firsts, 1);
        let allowed = findings_after(|oracle| {
            [("a", false), ("b", true)].iter().for_each(|(id, provisional)| oracle.record_verdict("k", id, &first(1, "01"), *provisional))
        });
        assert_eq!((allowed.violations(), allowed.provisional_twice), (0, 1));
        let unordered =
            findings_after(|oracle| [(1, "02"), (2, "01")].iter().for_each(|(n, f)| oracle.record_verdict("k", "a", &first(*n, f), false)));
        assert_eq!(unordered.unordered_fences, 1);
        let phantom = findings_after(|oracle| oracle.record_verdict("k", "a", &Verdict::Duplicate, false));
        assert_eq!(phantom.phantoms, 1);
        let twice = findings_after(|oracle| [1, 2].iter().for_each(|n| oracle.completed("k", *n)));
        assert_eq!(twice.double_completions, 1);
    }

    #[test]
    fn a_duplicate_after_an_abandoned_request_is_not_a_violation() {
        let findings = findings_after(|oracle| {
            oracle.record_abandoned("k");
            oracle.record_verdict("k", "b", &Verdict::Duplicate, false);
        });
        assert_eq!((findings.phantoms, findings.unknown), (0, 1));
    }
}
