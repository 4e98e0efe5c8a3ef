//! Both layers over a whole history, and whether it holds enough to prove anything.

use std::time::{Duration, Instant};

use crate::history::{Kind, Out, Verdict};
use crate::keyed::{Histories, Op};
use crate::linear::{Violation, cut_short, key_violations, results_kept};
use crate::report::{smallest, timeline};
use crate::schemes::Schemes;
use crate::search::{Found, key_order};

/// How long the search may take.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// For one key.
    pub key: Duration,
    /// For all keys together.
    pub all: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self { key: Duration::from_secs(5), all: Duration::from_secs(60) }
    }
}

/// What a history amounts to, and what is wrong with it.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Keys.
    pub keys: usize,
    /// Calls, the final readings left out.
    pub calls: usize,
    /// Checks and claims.
    pub claims: usize,
    /// Checks and claims of keys that more than one request asked for.
    pub contested: usize,
    /// Keys that more than one request asked for.
    pub contested_keys: usize,
    /// Calls whose outcome was not known to the caller.
    pub unknowns: usize,
    /// Unknown questions that the same request id settled later.
    pub settled: usize,
    /// Grants after a lapsed or released one.
    pub takeovers: usize,
    /// Calls that forgot a group, or may have.
    pub groups_forgotten: usize,
    /// Questions that the archive answered.
    pub cold: usize,
    /// Keys for which an order was found.
    pub searched: usize,
    /// Keys whose search was not decided.
    pub undecided: usize,
    /// Keys with a broken promise.
    pub bad_keys: usize,
    /// Answers of other homes than the key's own.
    pub provisional: usize,
    /// Listed pairs of grants that met.
    pub conflicts: usize,
    /// Events that callers were told to be applied.
    pub events: usize,
    /// Broken promises by invariant.
    pub by_invariant: std::collections::BTreeMap<&'static str, usize>,
    /// The timeline of the smallest failing key, or else of an undecided one.
    pub shown: Option<String>,
    /// Every key was read at the end.
    pub complete: bool,
}

impl Outcome {
    /// Adds what machines, issued keys, held claims and ids came to; what is wrong with them counts as a bad key.
    pub fn add(&mut self, schemes: &Schemes) {
        self.events = schemes.applied.len();
        let violations = schemes.violations();
        self.bad_keys += usize::from(!violations.is_empty());
        for violation in &violations {
            *self.by_invariant.entry(violation.invariant).or_default() += 1;
        }
        for violation in violations.iter().take(20) {
            self.shown.get_or_insert_default().extend([violation.invariant, ": ", &violation.what, "\n"]);
        }
    }

    /// Nothing is wrong and nothing was left open.
    #[must_use]
    pub fn passes(&self) -> bool {
        self.bad_keys == 0 && self.undecided == 0 && self.complete
    }
}

/// Judges a history.
#[must_use]
pub fn check(all: &Histories, limits: Limits) -> Outcome {
    let mut outcome = Outcome {
        keys: all.keys.len(),
        calls: all.groups_forgotten,
        groups_forgotten: all.groups_forgotten,
        complete: all.complete,
        conflicts: all.places.listed(),
        ..Outcome::default()
    };
    let until = Instant::now() + limits.all;
    let search = |ops: &[Op]| key_order(ops, limits.key.min(until.saturating_duration_since(Instant::now())));
    let mut bad: Vec<(&str, &[Op], Vec<Violation>)> = Vec::new();
    for (key, ops) in &all.keys {
        count(ops, &mut outcome);
        let undecided_before = outcome.undecided;
        let violations = match all.places.sorted(key, ops) {
            None => judge(ops, all.steady, Some(&search), &mut outcome),
            Some(sorted) => {
                // (Where others granted the key, too, an order of a book's calls would have to explain what it does not hold.)
                let books = sorted.books(all.steady);
                let judged = books.iter().flat_map(|book| judge(&book.ops, all.steady, (!book.shared).then_some(&search), &mut outcome));
                judged.collect::<Vec<_>>().into_iter().chain(all.places.violations(key, ops, &sorted, all.steady)).collect()
            }
        };
        if !violations.is_empty() {
            bad.push((key, ops, violations));
        } else if outcome.undecided > undecided_before && outcome.shown.is_none() {
            outcome.shown = Some(format!("the search ran out of time for {}", timeline(all, key, ops, &[])));
        }
    }
    outcome.bad_keys = bad.len();
    let unasked = all.places.of_nobody(|key| all.keys.contains_key(key));
    if unasked > 0 {
        outcome.bad_keys += unasked;
        *outcome.by_invariant.entry("A3").or_default() += unasked;
    }
    for violation in bad.iter().flat_map(|(.., v)| v) {
        *outcome.by_invariant.entry(violation.invariant).or_default() += 1;
    }
    outcome.shown = smallest(all, bad).or(outcome.shown);
    outcome
}

/// Both layers over the calls of one key; without `search` only the first.
fn judge(ops: &[Op], steady: bool, search: Option<&impl Fn(&[Op]) -> Found>, outcome: &mut Outcome) -> Vec<Violation> {
    let mut violations = key_violations(ops);
    if steady {
        violations.append(&mut cut_short(ops));
        violations.append(&mut results_kept(ops));
    }
    if let (true, true, Some(search)) = (violations.is_empty(), is_intricate(ops), search) {
        match search(ops) {
            Found::Order => outcome.searched += 1,
            Found::Undecided => outcome.undecided += 1,
            Found::None => violations.push(no_order(ops)),
        }
    }
    violations
}

pub(crate) fn no_order(ops: &[Op]) -> Violation {
    Violation {
        invariant: "order",
        what: "no order of these calls gives these answers".into(),
        ops: ops.iter().filter(|op| op.answer().is_some()).map(|op| op.call.op).collect(),
    }
}

/// Whether the linear layer alone does not settle it: claims have leases and ends.
fn is_intricate(ops: &[Op]) -> bool {
    ops.iter().any(|op| op.call.kind == Kind::Claim) && ops.iter().filter(|op| op.call.kind != Kind::Read).count() > 1
}

fn count(ops: &[Op], outcome: &mut Outcome) {
    let mut requests: Vec<&str> = Vec::new();
    let (mut claims, mut anonymous) = (0, 0);
    let mut fences: Vec<&str> = Vec::new();
    for op in ops.iter().filter(|op| !matches!(op.call.kind, Kind::Read | Kind::ForgetAll)) {
        outcome.calls += 1;
        outcome.cold += usize::from(op.answer().is_some_and(|a| a.cold));
        outcome.provisional += usize::from(op.answer().is_some_and(|a| !a.decided_in.is_empty()));
        if matches!(op.out, Out::Unknown(_)) {
            outcome.unknowns += 1;
            let same = |o: &&Op| o.call.request == op.call.request && o.inv() > op.inv() && o.answer().is_some();
            outcome.settled += usize::from(!op.call.request.is_empty() && ops.iter().any(|o| same(&o)));
        }
        if matches!(op.call.kind, Kind::Check | Kind::Claim) {
            claims += 1;
            if op.call.request.is_empty() {
                anonymous += 1;
            } else if !requests.contains(&op.call.request.as_str()) {
                requests.push(&op.call.request);
            }
            if let Some(answer) = op.answer().filter(|a| a.verdict == Verdict::First)
                && !fences.contains(&answer.fence.as_str())
            {
                fences.push(&answer.fence);
            }
        }
    }
    outcome.claims += claims;
    if requests.len() + anonymous > 1 {
        outcome.contested += claims;
        outcome.contested_keys += 1;
    }
    outcome.takeovers += fences.len().saturating_sub(1);
}
