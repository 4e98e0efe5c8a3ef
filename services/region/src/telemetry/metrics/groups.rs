//! Counts checks and claims by consumer group. Callers choose the names, so the number of labels is limited.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use dedup_core::Verdict;
use dedup_store::Statistic;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{BoundCounter, Counter, Meter};

/// A topic's first groups get a label at once. As many further ones get theirs once they have had [`BUSY_REQUESTS`].
const GROUPS_MAX: usize = 100;
const BUSY_REQUESTS: u64 = 20;
/// The limit on a topic's unlabelled groups whose requests are counted. Beyond it, their counts start again.
const CANDIDATES_MAX: usize = 200;
/// The label of the groups beyond the limits.
const OTHER_GROUPS: &str = "(other)";
/// At most this many times `telemetry.topics_max` groups, across all topics, get a label at once, and as many as busy groups.
const GROUPS_PER_TOPIC_LABEL: usize = 4;

/// The series of one group, indexed by [`Statistic::position`].
type GroupSeries = [OnceLock<BoundCounter<u64>>; Statistic::RESULTS];

/// The series of one topic's groups.
#[derive(Default)]
pub(super) struct GroupCells(RwLock<Groups>);

/// A label can never be freed, so some are reserved for groups that turn out to be busy.
#[derive(Default)]
struct Groups {
    series: HashMap<Box<str>, GroupSeries>,
    /// The number of groups that got a label at once, and of those that got one as busy groups.
    early: usize,
    busy: usize,
    /// The requests of groups without a label.
    candidates: HashMap<Box<str>, u64>,
}

/// The metric `dedup_group_decisions_total`.
pub(super) struct GroupMetric {
    counter: Counter<u64>,
    region: Arc<str>,
    early_labels_left: AtomicUsize,
    busy_labels_left: AtomicUsize,
}

impl GroupMetric {
    pub fn new(meter: &Meter, region: &str, topics_max: usize) -> Self {
        let help = "Checks and claims by consumer group and verdict, counting each batch item, without SQL callers. A topic's first 100 \
                    groups have a label, as do 100 more from their 20th request on. Each kind is limited to 4 times telemetry.topics_max \
                    in all. The rest share the label (other)";
        let counter = meter.u64_counter("dedup_group_decisions").with_description(help).build();
        let labels = || AtomicUsize::new(topics_max * GROUPS_PER_TOPIC_LABEL);
        Self { counter, region: region.into(), early_labels_left: labels(), busy_labels_left: labels() }
    }

    /// Adds `count` requests to a group's `statistic`. `topic` is the label of the topic that `cells` belongs to.
    pub fn add(&self, cells: &GroupCells, topic: &Arc<str>, group: &str, statistic: Statistic, count: u64) {
        let add = |series: &GroupSeries, group: &str, statistic: Statistic, count| {
            series[statistic.position()].get_or_init(|| self.bind(topic, group, statistic)).add(count);
        };
        if let Some(series) = cells.0.read().unwrap_or_else(PoisonError::into_inner).series.get(group) {
            return add(series, group, statistic, count);
        }
        let mut groups = cells.0.write().unwrap_or_else(PoisonError::into_inner);
        let label = if groups.series.contains_key(group) || self.takes_label(&mut groups, group, count) { group } else { OTHER_GROUPS };
        let series = groups.series.entry(label.into()).or_default();
        // Both series of a duplicate rate must exist before the first duplicate, or `rate()` would miss it.
        for verdict in [Verdict::First, Verdict::Duplicate] {
            add(series, label, Statistic::Verdict(verdict), 0);
        }
        add(series, label, statistic, count);
    }

    /// Counts the requests of a group without a label, and returns whether it gets one now.
    fn takes_label(&self, groups: &mut Groups, group: &str, count: u64) -> bool {
        let take = |taken: &mut usize, left: &AtomicUsize| {
            let is_free = *taken < GROUPS_MAX && left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok();
            *taken += usize::from(is_free);
            is_free
        };
        if take(&mut groups.early, &self.early_labels_left) {
            return true;
        }
        if groups.candidates.len() >= CANDIDATES_MAX {
            groups.candidates.clear();
        }
        let requests = groups.candidates.entry(group.into()).or_default();
        *requests += count;
        *requests >= BUSY_REQUESTS && take(&mut groups.busy, &self.busy_labels_left)
    }

    fn bind(&self, topic: &Arc<str>, group: &str, statistic: Statistic) -> BoundCounter<u64> {
        let verdict = match statistic {
            Statistic::Verdict(verdict) => verdict.as_str(),
            Statistic::DuplicateIn(_) => Verdict::Duplicate.as_str(),
            Statistic::Replayed => "replayed",
            Statistic::Undecided => "undecided",
        };
        let [region, topic] = [KeyValue::new("region", Arc::clone(&self.region)), KeyValue::new("topic", Arc::clone(topic))];
        self.counter.bind(&[KeyValue::new("group", group.to_owned()), region, topic, KeyValue::new("verdict", verdict)])
    }
}
