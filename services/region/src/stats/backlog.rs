//! Buffers the request counts that the home has not stored yet. They are kept by minute, so that the requests during an outage are not all
//! attributed to the minute of the recovery.
//!
//! A series is the counts of one topic, home and group. A report is one write of statistics to the home, with one minute's series.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::time::Instant;

use dedup_store::NewCounts;

/// Beyond this many series in all minutes, the two oldest minutes are combined.
const SERIES_MAX: usize = 100_000;

/// Beyond this many series in one minute, further groups are summed without their name, so that a home can store the report in time.
const MINUTE_SERIES_MAX: usize = 10_000;

/// The counts of one minute, by topic, home and group.
pub struct MinuteCounts {
    /// Minutes since 1970.
    number: u64,
    /// When its first counts were taken.
    began: Instant,
    series: HashMap<(String, String, Option<String>), NewCounts>,
}

impl MinuteCounts {
    /// Returns the counts for a report. They state their age, because the home's clock may differ from this one.
    pub fn series(&self) -> Vec<NewCounts> {
        let age_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or_default();
        self.series.values().map(|counts| NewCounts { age_ms, ..counts.clone() }).collect()
    }

    fn add(&mut self, series: impl IntoIterator<Item = NewCounts>) {
        for mut added in series {
            let mut key = (added.topic.clone(), added.home.clone(), added.group.clone());
            if self.series.len() >= MINUTE_SERIES_MAX && !self.series.contains_key(&key) {
                (key.2, added.group) = (None, None);
            }
            match self.series.entry(key) {
                Entry::Vacant(entry) => _ = entry.insert(added),
                Entry::Occupied(entry) => {
                    let sum = entry.into_mut();
                    sum.counts += added.counts;
                    sum.ages.resize(sum.ages.len().max(added.ages.len()), 0);
                    sum.ages.iter_mut().zip(added.ages).for_each(|(sum, count)| *sum += count);
                }
            }
        }
    }
}

/// The minutes that have not been sent, oldest first.
#[derive(Default)]
pub struct Backlog(VecDeque<MinuteCounts>);

impl Backlog {
    /// Adds new counts to the minute with this `number`.
    pub fn push(&mut self, number: u64, series: Vec<NewCounts>) {
        if series.is_empty() {
            return;
        }
        let mut minute = self.0.pop_back_if(|last| last.number == number).unwrap_or_else(|| MinuteCounts {
            number,
            began: Instant::now(),
            series: HashMap::new(),
        });
        minute.add(series);
        self.0.push_back(minute);
        while self.0.iter().map(|minute| minute.series.len()).sum::<usize>() > SERIES_MAX
            && let Some(second) = self.0.remove(1)
        {
            self.0[0].add(second.series.into_values());
        }
    }

    pub fn pop(&mut self) -> Option<MinuteCounts> {
        self.0.pop_front()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use dedup_store::Counts;

    use super::*;

    fn duplicates(topic: usize, ages: &[u64]) -> NewCounts {
        let mut counts = Counts::default();
        counts.0[1] = ages.iter().sum();
        NewCounts { topic: topic.to_string(), home: "eu".into(), group: None, age_ms: 0, counts, ages: ages.to_vec() }
    }

    #[test]
    fn counts_are_summed_within_a_minute_only() {
        let mut backlog = Backlog::default();
        for (minute, ages) in [(1, &[1][..]), (1, &[2, 0, 4]), (2, &[8])] {
            backlog.push(minute, vec![duplicates(0, ages)]);
        }
        let minutes: Vec<_> = std::iter::from_fn(|| backlog.pop()?.series().pop()).map(|sum| (sum.counts.requests(), sum.ages)).collect();
        assert_eq!(minutes, [(7, vec![3, 0, 4]), (8, vec![8])]);
    }

    #[test]
    fn a_flood_of_groups_is_summed() {
        let mut backlog = Backlog::default();
        backlog.push(0, (0..2 * MINUTE_SERIES_MAX).map(|n| NewCounts { group: Some(n.to_string()), ..duplicates(0, &[1]) }).collect());
        let series = backlog.pop().expect("one minute").series();
        assert_eq!((series.len(), series.iter().map(|sum| sum.counts.requests()).sum()), (MINUTE_SERIES_MAX + 1, 20_000_u64));
    }

    #[test]
    fn a_long_outage_combines_the_oldest_minutes_and_loses_no_count() {
        let mut backlog = Backlog::default();
        for minute in 0..12 {
            backlog.push(minute, (0..SERIES_MAX / 10).map(|topic| duplicates(topic, &[1])).collect());
        }
        let minutes: Vec<u64> = std::iter::from_fn(|| backlog.pop()?.series().pop()).map(|sum| sum.counts.requests()).collect();
        assert_eq!(minutes, [3, 1, 1, 1, 1, 1, 1, 1, 1, 1]);
    }
}
