//! The same counters, added up for people: checks and claims per topic and home.

use std::array;

use dedup_core::{HomeId, Op, Tier, Topic, Verdict};

use super::{Cells, Count, Counted, Decisions};

/// Checks and claims of one topic and home, since the start or some other moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tally {
    pub topic: Topic,
    pub home: HomeId,
    pub first: u64,
    pub duplicate: u64,
    pub in_progress: u64,
    pub mismatch: u64,
    pub outside_window: u64,
    pub exhausted: u64,
    pub in_doubt: u64,
    pub replayed: u64,
    pub undecided: u64,
    /// The duplicates by the tier that told them, in the order of [`Tier::ALL`].
    pub told_by: [u64; Tier::ALL.len()],
}

const OPS: [Op; 2] = [Op::Check, Op::Claim];

impl Decisions {
    /// Tallies by topic and home, of those that were asked anything.
    pub fn tallies(&self) -> Vec<Tally> {
        let mut tallies: Vec<Tally> = Vec::new();
        for (topic, cells) in self.cells.read().expect("no panic while held").iter() {
            for ((home, _), cell) in self.homes.iter().zip(&cells.homes).filter_map(|(home, cell)| Some((home, cell.get()?))) {
                let count = |counted| cell.sum(counted);
                tallies.push(Tally {
                    topic: topic.clone(),
                    home,
                    first: count(Counted::Verdict(Verdict::First)),
                    duplicate: count(Counted::Verdict(Verdict::Duplicate)),
                    in_progress: count(Counted::Verdict(Verdict::InProgress)),
                    mismatch: count(Counted::Verdict(Verdict::Mismatch)),
                    outside_window: count(Counted::Verdict(Verdict::OutsideWindow)),
                    exhausted: count(Counted::Verdict(Verdict::Exhausted)),
                    in_doubt: count(Counted::Verdict(Verdict::InDoubt)),
                    replayed: count(Counted::Replayed),
                    undecided: cell.sum_undecided(),
                    told_by: array::from_fn(|at| cell.duplicates_of(Tier::ALL[at])),
                });
            }
        }
        tallies.retain(|t| t.all() > 0);
        tallies.sort_by(|a, b| (&a.topic, a.home).cmp(&(&b.topic, b.home)));
        tallies
    }
}

impl Cells {
    fn sum(&self, counted: Counted) -> u64 {
        let of = |op: Op, tier: Tier| self.ops[op as usize].decided[counted.index()][tier as usize].total();
        OPS.iter().flat_map(|op| Tier::ALL.iter().map(move |tier| of(*op, *tier))).sum()
    }

    fn duplicates_of(&self, tier: Tier) -> u64 {
        OPS.iter().map(|op| self.ops[*op as usize].decided[Counted::Verdict(Verdict::Duplicate).index()][tier as usize].total()).sum()
    }

    fn sum_undecided(&self) -> u64 {
        OPS.iter().flat_map(|op| &self.ops[*op as usize].undecided).map(Count::total).sum()
    }
}

impl Tally {
    /// What came after an earlier look at the same topic and home.
    pub fn since(mut self, earlier: &Self) -> Self {
        let less = |now: &mut u64, then: u64| *now = now.saturating_sub(then);
        less(&mut self.first, earlier.first);
        less(&mut self.duplicate, earlier.duplicate);
        less(&mut self.in_progress, earlier.in_progress);
        less(&mut self.mismatch, earlier.mismatch);
        less(&mut self.outside_window, earlier.outside_window);
        less(&mut self.exhausted, earlier.exhausted);
        less(&mut self.in_doubt, earlier.in_doubt);
        less(&mut self.replayed, earlier.replayed);
        less(&mut self.undecided, earlier.undecided);
        self.told_by.iter_mut().zip(earlier.told_by).for_each(|(now, then)| less(now, then));
        self
    }

    /// Everything that was asked.
    pub fn all(&self) -> u64 {
        let policies = self.outside_window + self.exhausted + self.in_doubt;
        self.first + self.duplicate + self.in_progress + self.mismatch + policies + self.replayed + self.undecided
    }

    /// duplicate / (first + duplicate); `None` while there is neither.
    #[expect(clippy::cast_precision_loss, reason = "a rate for people")]
    pub fn duplicate_rate(&self) -> Option<f64> {
        let all = self.first + self.duplicate;
        (all > 0).then(|| self.duplicate as f64 / all as f64)
    }
}
