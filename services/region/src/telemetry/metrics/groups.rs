//! Counts checks and claims by consumer group. Callers choose the names, so the number of labels is limited.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use dedup_core::Verdict;
use dedup_store::Statistic;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{BoundCounter, Counter, Meter};

use crate::stats::counters::GROUPS_MAX;

/// The label of the groups beyond the limits.
const OTHER_GROUPS: &str = "(other)";
/// At most this many times `telemetry.topics_max` groups, across all topics, get a label of their own.
const GROUPS_PER_TOPIC_LABEL: usize = 4;

/// The series of one group, indexed by [`Statistic::position`].
type GroupSeries = [OnceLock<BoundCounter<u64>>; Statistic::RESULTS];

/// The series of one topic's groups.
#[derive(Default)]
pub(super) struct GroupCells(RwLock<HashMap<Box<str>, GroupSeries>>);

/// The metric `dedup_group_decisions_total`.
pub(super) struct GroupMetric {
    counter: Counter<u64>,
    region: Arc<str>,
    labels_left: AtomicUsize,
}

impl GroupMetric {
    pub fn new(meter: &Meter, region: &str, topics_max: usize) -> Self {
        let help = "Checks and claims by consumer group and verdict, counting each batch item, without SQL callers. Groups beyond 100 \
                    in a topic, or beyond 4 times telemetry.topics_max in all, share the label (other)";
        let counter = meter.u64_counter("dedup_group_decisions").with_description(help).build();
        Self { counter, region: region.into(), labels_left: AtomicUsize::new(topics_max * GROUPS_PER_TOPIC_LABEL) }
    }

    /// Adds `count` requests to a group's `statistic`. `topic` is the label of the topic that `cells` belongs to.
    pub fn add(&self, cells: &GroupCells, topic: &Arc<str>, group: &str, statistic: Statistic, count: u64) {
        let add = |series: &GroupSeries, group: &str, statistic: Statistic, count| {
            series[statistic.position()].get_or_init(|| self.bind(topic, group, statistic)).add(count);
        };
        {
            let groups = cells.0.read().unwrap_or_else(PoisonError::into_inner);
            // Labels are never freed, so once a topic has the label `OTHER_GROUPS`, no further group gets its own.
            if let Some((label, series)) = groups.get_key_value(group).or_else(|| groups.get_key_value(OTHER_GROUPS)) {
                return add(series, label, statistic, count);
            }
        }
        let mut groups = cells.0.write().unwrap_or_else(PoisonError::into_inner);
        let take_label = || self.labels_left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok();
        let label = if groups.contains_key(group) || groups.len() < GROUPS_MAX && take_label() { group } else { OTHER_GROUPS };
        let series = groups.entry(label.into()).or_default();
        // Both series of a duplicate rate must exist before the first duplicate, or `rate()` would miss it.
        for verdict in [Verdict::First, Verdict::Duplicate] {
            add(series, label, Statistic::Verdict(verdict), 0);
        }
        add(series, label, statistic, count);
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
