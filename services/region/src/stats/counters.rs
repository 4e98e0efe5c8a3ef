//! Counts checks and claims until `recorder` stores them in Postgres. Unlike the metrics, this is not limited by `telemetry.topics_max`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use dedup_core::{HomeId, HomeTable, Topic};
use dedup_store::{AGE_BOUNDS_SECONDS, Counts, NewCounts, Statistic};

/// The limit on the groups of one topic between two calls of [`StatsCounters::take`]. The home keeps the names of the busiest 100.
const GROUPS_MAX: usize = 1_000;
/// The limit on pairs of topic and home between two calls of [`StatsCounters::take`]. Further topics are summed under `shared_topic`.
const TOPIC_SERIES_MAX: usize = 10_000;
/// The limit on the groups of all topics between two such calls. Further groups are summed under [`OTHER_GROUPS`].
const ALL_GROUPS_MAX: usize = 5_000;
/// The name under which the groups beyond the limits are summed. No real group has it.
const OTHER_GROUPS: &str = "";

/// The counters of one topic, group and home: one for each [`Statistic`], and a histogram of the duplicates' ages.
#[derive(Default)]
struct SeriesCounters {
    counts: [AtomicU64; Statistic::COUNT],
    ages: [AtomicU64; AGE_BOUNDS_SECONDS.len() + 1],
}

/// The counts of one topic and group, by home.
pub struct GroupCounters(Box<[SeriesCounters]>);

impl GroupCounters {
    pub fn add(&self, home: HomeId, statistic: Statistic, count: u64) {
        self.0[usize::from(home.0)].counts[statistic.position()].fetch_add(count, Ordering::Relaxed);
    }

    /// Counts a duplicate that arrived this long after its key's first request.
    pub fn add_age(&self, home: HomeId, age_ms: i64) {
        let position = AGE_BOUNDS_SECONDS.partition_point(|seconds| i64::from(*seconds) * 1000 < age_ms);
        self.0[usize::from(home.0)].ages[position].fetch_add(1, Ordering::Relaxed);
    }
}

/// The counts since the previous [`StatsCounters::take`], by topic and group.
#[derive(Default)]
struct Unreported {
    topics: HashMap<Topic, HashMap<Box<str>, GroupCounters>>,
    group_count: usize,
}

/// The counts of all topics.
pub struct StatsCounters {
    homes: Arc<HomeTable>,
    shared_topic: Topic,
    unreported: RwLock<Unreported>,
}

impl StatsCounters {
    pub fn new(homes: Arc<HomeTable>, shared_topic: Topic) -> Self {
        Self { homes, shared_topic, unreported: RwLock::default() }
    }

    /// Calls `count` with a group's counters. It runs under the lock, so that [`StatsCounters::take`] misses nothing.
    pub fn update(&self, topic: &Topic, group: &str, count: impl FnOnce(&GroupCounters)) {
        if let Some(counters) =
            self.unreported.read().unwrap_or_else(PoisonError::into_inner).topics.get(topic).and_then(|all| all.get(group))
        {
            return count(counters);
        }
        let Unreported { topics, group_count } = &mut *self.unreported.write().unwrap_or_else(PoisonError::into_inner);
        let has_room = topics.len() * self.homes.len() < TOPIC_SERIES_MAX;
        let topic = if has_room || topics.contains_key(topic) { topic } else { &self.shared_topic };
        let groups = topics.entry(topic.clone()).or_default();
        let group =
            if *group_count < ALL_GROUPS_MAX && groups.len() < GROUPS_MAX || groups.contains_key(group) { group } else { OTHER_GROUPS };
        count(groups.entry(group.into()).or_insert_with(|| {
            *group_count += 1;
            GroupCounters(self.homes.iter().map(|_| SeriesCounters::default()).collect())
        }));
    }

    /// Returns the counts since the previous call.
    pub fn take(&self) -> Vec<NewCounts> {
        let unreported = std::mem::take(&mut *self.unreported.write().unwrap_or_else(PoisonError::into_inner));
        let mut series = Vec::new();
        for (topic, groups) in unreported.topics {
            for (group, GroupCounters(by_home)) in groups {
                for ((_, home), SeriesCounters { counts, ages }) in self.homes.iter().zip(by_home) {
                    let (counts, ages) = (Counts(counts.map(AtomicU64::into_inner)), ages.map(AtomicU64::into_inner));
                    if counts.requests() > 0 {
                        series.push(NewCounts {
                            topic: topic.to_string(),
                            home: home.name.clone(),
                            group: (*group != *OTHER_GROUPS).then(|| group.to_string()),
                            age_ms: 0,
                            counts,
                            ages: ages[..ages.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1)].to_vec(),
                        });
                    }
                }
            }
        }
        series
    }
}
