//! Sums the metrics of checks and claims by topic and home, for `GET /v1/stats` without a period.

use dedup_core::{HomeId, Op, Topic};
use dedup_store::{Counts, Statistic};

use super::{DecisionMetrics, HomeMetrics, Series, VerdictLabel};

impl DecisionMetrics {
    /// Returns the counts since this process started, for each topic and home with requests. They are not broken down by storage tier.
    pub fn tallies(&self) -> Vec<(Topic, HomeId, Counts)> {
        let mut tallies = Vec::new();
        for (topic, cells) in self.cells.read().expect("the lock is not poisoned").iter() {
            let homes = self.homes.iter().zip(&cells.homes);
            tallies.extend(homes.filter_map(|((home, _), cells)| Some((topic.clone(), home, cells.get()?.counts()))));
        }
        tallies.retain(|(_, _, counts)| counts.requests() > 0);
        tallies.sort_by(|a, b| (&a.0, a.1).cmp(&(&b.0, b.1)));
        tallies
    }
}

impl HomeMetrics {
    fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        let mut add =
            |statistic: Statistic, cells: &[Series]| counts.0[statistic.position()] += cells.iter().map(Series::total).sum::<u64>();
        for op in [Op::Check, Op::Claim].map(|op| &self.ops[op as usize]) {
            add(Statistic::Undecided, &op.undecided);
            for (label, by_tier) in VerdictLabel::ALL.into_iter().zip(&op.decided) {
                if let Some(statistic) = label.statistic() {
                    add(statistic, by_tier);
                }
            }
        }
        counts
    }
}

impl VerdictLabel {
    /// Returns the statistic that this label adds to, or `None` if no check or claim can have the label.
    pub(super) fn statistic(self) -> Option<Statistic> {
        match self {
            Self::Verdict(verdict) => Some(Statistic::Verdict(verdict)),
            Self::Replayed => Some(Statistic::Replayed),
            Self::Applied | Self::AlreadyCompleted | Self::LeaseLost => None,
        }
    }
}
