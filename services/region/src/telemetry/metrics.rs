//! The service's metrics. This module and its submodules define all metric names of the crate.
//!
//! Each combination of labels has a counter that is bound to those labels once, so counting a verdict needs no label lookup. Label values
//! come from limited sets: the configured regions, the registered topics, a limited number of consumer groups, and enums.
//! Every series has a `region` label, so that queries need no join with `target_info`.
//!
//! A decision is a verdict with its details. Its tier is where the key was looked up: `Local` (memory), `Hot` (Redis), `Warm` (Postgres) or
//! `Cold` (an archive of older keys).

mod edge;
mod events;
mod gauges;
mod groups;
mod open_claims;
mod sql_callers;
mod startup;
mod tally;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, RwLock};
use std::time::Duration;

use dedup_core::{Group, HomeId, HomeTable, Op, Tier, Topic, Verdict};
use dedup_store::{AGE_BOUNDS_SECONDS, Decision, LATENCY_SECONDS, Request, Statistic};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{BoundCounter, BoundHistogram, Counter, Histogram, Meter};

pub use edge::{EdgeMetrics, watch_certificate};
pub use gauges::{GaugeSources, watch_http_load, watch_tiers};

use crate::http::problem::Code;
use crate::stats::counters::{GroupCounters, StatsCounters};
use crate::stats::failures::FailureStreaks;

/// The `verdict` label of an operation. `Replayed` is a response that was repeated for a retry with the same request id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VerdictLabel {
    Verdict(Verdict),
    Replayed,
    /// A completion, release or extension that took effect.
    Applied,
    AlreadyCompleted,
    LeaseLost,
}

impl VerdictLabel {
    const ALL: [Self; 11] = [
        Self::Verdict(Verdict::First),
        Self::Verdict(Verdict::Duplicate),
        Self::Verdict(Verdict::InProgress),
        Self::Verdict(Verdict::Mismatch),
        Self::Replayed,
        Self::Applied,
        Self::AlreadyCompleted,
        Self::LeaseLost,
        Self::Verdict(Verdict::OutsideWindow),
        Self::Verdict(Verdict::Exhausted),
        Self::Verdict(Verdict::InDoubt),
    ];

    fn index(self) -> usize {
        Self::ALL.iter().position(|c| *c == self).unwrap_or_default()
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Verdict(v) => v.as_str(),
            Self::Replayed => "replayed",
            Self::Applied => "applied",
            Self::AlreadyCompleted => "already_completed",
            Self::LeaseLost => "lease_lost",
        }
    }

    /// Returns whether this label can occur with `op` and `tier`. Such series are created at 0 in advance.
    fn can_occur(self, op: Op, tier: Tier) -> bool {
        let is_check_or_claim = matches!(op, Op::Check | Op::Claim);
        match self {
            Self::Verdict(Verdict::First) => is_check_or_claim && tier == Tier::Warm,
            Self::Verdict(Verdict::InProgress) => is_check_or_claim && tier == Tier::Warm,
            Self::Verdict(Verdict::Duplicate) => is_check_or_claim,
            // An archived key can be a mismatch too, but that series is created on demand.
            Self::Verdict(Verdict::Mismatch) => is_check_or_claim && tier != Tier::Cold,
            // Few topics can return these verdicts, so their series are created on demand.
            Self::Verdict(Verdict::OutsideWindow | Verdict::Exhausted | Verdict::InDoubt) => false,
            Self::Replayed => tier == Tier::Warm || (op == Op::Check && tier != Tier::Cold),
            Self::Applied | Self::LeaseLost => !is_check_or_claim && tier == Tier::Warm,
            Self::AlreadyCompleted => op == Op::Complete && tier == Tier::Warm,
        }
    }

    /// Returns the label that a decision is counted under.
    pub fn of(decision: &Decision) -> Self {
        if decision.replayed { Self::Replayed } else { Self::Verdict(decision.verdict) }
    }
}

const OPS: usize = Op::ALL.len();
const TIERS: usize = Tier::ALL.len();
/// The error codes of a valid request that got no verdict ("undecided"), in the order of their counters.
const UNDECIDED: [Code; 6] = [
    Code::Overloaded,
    Code::KeyBusy,
    Code::HomeUnavailable,
    Code::StoreUnavailable,
    Code::ClaimOutcomeUnknown,
    // A new topic that has not been written to the key's home yet.
    Code::TopicNotFound,
];
/// The number of HTTP statuses that are counted, from 100 to 599.
const STATUSES: usize = 500;

/// One time series: its total, which `/v1/stats` reads, and its bound counter, which is created on first use.
#[derive(Default)]
struct Series {
    total: AtomicU64,
    series: OnceLock<BoundCounter<u64>>,
}

/// The counters of one operation, topic and home.
#[derive(Default)]
struct OpCells {
    decided: [[Series; TIERS]; VerdictLabel::ALL.len()],
    undecided: [Series; UNDECIDED.len()],
}

/// The counters of one topic and home.
struct HomeMetrics {
    region: Arc<str>,
    home: Arc<str>,
    topic: Arc<str>,
    ops: [OpCells; OPS],
}

/// The counters of one topic. They are allocated lazily, so an unused topic costs only its name and the empty slots.
struct TopicMetrics {
    label: Arc<str>,
    /// Indexed by home, and allocated on the first request.
    homes: Vec<OnceLock<Box<HomeMetrics>>>,
    /// For a state machine. Indexed by home, and allocated on the first event.
    events: Vec<OnceLock<Box<events::EventCounts>>>,
    /// Created on the first duplicate. It is bound to its labels, because an age is recorded for every duplicate key.
    age: OnceLock<BoundHistogram<f64>>,
    /// The counters of its consumer groups.
    groups: groups::GroupCells,
}

/// The instruments that the counters are bound to.
struct Instruments {
    decided: Counter<u64>,
    undecided: Counter<u64>,
    events: Counter<u64>,
}

/// The metrics of verdicts, by topic and home, and of request durations and HTTP statuses.
pub struct DecisionMetrics {
    region: String,
    homes: Arc<HomeTable>,
    topics_max: usize,
    /// All counters of each topic.
    cells: RwLock<HashMap<Topic, Arc<TopicMetrics>>>,
    instruments: Instruments,
    groups: groups::GroupMetric,
    /// The histograms of request duration, by operation and then by tier.
    durations: Vec<BoundHistogram<f64>>,
    age: Histogram<f64>,
    statuses: Box<[AtomicU64]>,
    /// The counts that `stats::recorder` has not stored in Postgres yet.
    pub unrecorded: Arc<StatsCounters>,
    /// The recent failures, which that recorder reports too.
    pub failures: Arc<FailureStreaks>,
}

impl DecisionMetrics {
    /// Creates and registers the instruments.
    pub fn start(meter: &Meter, region: &str, homes: Arc<HomeTable>, topics_max: usize) -> Arc<Self> {
        let duration = meter
            .f64_histogram("dedup_decision_duration_seconds")
            .with_unit("s")
            .with_boundaries(LATENCY_SECONDS.to_vec())
            .with_description("Request duration, by operation and by the deepest tier accessed")
            .build();
        let by_tier = |op: &Op| {
            let bind = |tier: &Tier| {
                let labels =
                    [KeyValue::new("region", region.to_owned()), KeyValue::new("op", op.as_str()), KeyValue::new("tier", tier.as_str())];
                duration.bind(&labels)
            };
            Tier::ALL.iter().map(bind).collect::<Vec<_>>()
        };
        let this = Arc::new(Self {
            region: region.to_owned(),
            unrecorded: Arc::new(StatsCounters::new(Arc::clone(&homes), other_topic())),
            failures: Arc::default(),
            groups: groups::GroupMetric::new(meter, region, topics_max),
            homes,
            topics_max,
            cells: RwLock::default(),
            instruments: Instruments {
                decided: meter.u64_counter("dedup_decisions").with_description("Decided operations, counting each batch item").build(),
                undecided: meter
                    .u64_counter("dedup_undecided")
                    .with_description("Operations that could not be decided (503), counting each batch item")
                    .build(),
                events: meter
                    .u64_counter("dedup_machine_events")
                    .with_description("State machine events by verdict, counting each batch item")
                    .build(),
            },
            durations: Op::ALL.iter().flat_map(by_tier).collect(),
            age: meter
                .f64_histogram("dedup_duplicate_age_seconds")
                .with_unit("s")
                .with_boundaries(AGE_BOUNDS_SECONDS.map(f64::from).to_vec())
                .with_description("Time from the first request for a key to a duplicate, which is the window needed to detect it")
                .build(),
            statuses: (0..STATUSES).map(|_| AtomicU64::new(0)).collect(),
        });
        // Create the label that is shared by deleted topics and by topics beyond the limit.
        this.cells(&other_topic());
        let decisions = Arc::clone(&this);
        meter
            .u64_observable_counter("dedup_http_responses")
            .with_description("Responses to /v1 requests, by HTTP status")
            .with_callback(move |observer| {
                for (status, count) in (100_i64..).zip(decisions.statuses.iter()) {
                    let count = count.load(Ordering::Relaxed);
                    if count > 0 || [200, 503].contains(&status) {
                        observer.observe(count, &[KeyValue::new("region", decisions.region.clone()), KeyValue::new("status", status)]);
                    }
                }
            })
            .build();
        let decisions = Arc::clone(&this);
        meter
            .u64_observable_gauge("dedup_topics")
            .with_description("Topics that have their own metric label, limited by telemetry.topics_max")
            .with_callback(move |observer| {
                // The shared label does not count.
                let topics = decisions.cells.read().expect("the lock is not poisoned").len().saturating_sub(1);
                observer.observe(topics as u64, &[KeyValue::new("region", decisions.region.clone())]);
            })
            .build();
        let limit = Arc::clone(&this);
        meter
            .u64_observable_gauge("dedup_topics_max")
            .with_description("Limit on topics with their own metric label (telemetry.topics_max)")
            .with_callback(move |observer| observer.observe(limit.topics_max as u64, &[KeyValue::new("region", limit.region.clone())]))
            .build();
        this
    }

    /// Returns the counters of a topic, which must exist. Topics beyond `topics_max` share the label `other`.
    fn cells(&self, topic: &Topic) -> Arc<TopicMetrics> {
        if let Some(cells) = self.cells.read().expect("the lock is not poisoned").get(topic) {
            return Arc::clone(cells);
        }
        let mut all = self.cells.write().expect("the lock is not poisoned");
        let other_topic = other_topic();
        // The map has one extra entry, for the shared label.
        let topic = if all.len() > self.topics_max && !all.contains_key(topic) { &other_topic } else { topic };
        let new = || TopicMetrics {
            label: topic.as_str().into(),
            homes: self.homes.iter().map(|_| OnceLock::new()).collect(),
            events: self.homes.iter().map(|_| OnceLock::new()).collect(),
            age: OnceLock::new(),
            groups: groups::GroupCells::default(),
        };
        Arc::clone(all.entry(topic.clone()).or_insert_with(|| Arc::new(new())))
    }

    /// Returns the counters of a topic and home. The first call creates all their expected series at 0.
    fn home<'a>(&self, cells: &'a TopicMetrics, home: HomeId) -> &'a HomeMetrics {
        let new = || Box::new(HomeMetrics::new(&self.instruments, &self.region, &self.homes.get(home).name, &cells.label));
        cells.homes[usize::from(home.0)].get_or_init(new)
    }

    /// Counts one decided item.
    pub fn count(&self, topic: &Topic, home: HomeId, op: Op, label: VerdictLabel, tier: Tier) {
        self.home(&self.cells(topic), home).count(&self.instruments, op, label, tier, 1);
    }

    /// Counts the items of one request.
    pub fn count_decisions<'a>(&self, topic: &Topic, op: Op, decisions: impl Iterator<Item = (&'a Request<'a>, &'a Decision)>) {
        let (cells, mut decisions) = (self.cells(topic), decisions.peekable());
        // The items of a batch usually share one group, which is then looked up once.
        while let Some(group) = decisions.peek().map(|(request, _)| &request.group) {
            let of_group = std::iter::from_fn(|| decisions.next_if(|(request, _)| request.group == *group));
            let of_group = of_group.map(|(request, decision)| (request.key.home(), decision));
            self.unrecorded.update(topic, group.as_str(), |stats| self.count_runs(&cells, (group, stats), op, of_group));
        }
    }

    /// Counts the decisions of one consumer group, in both the metrics and the statistics.
    fn count_runs<'a>(
        &self,
        cells: &TopicMetrics,
        (group, stats): (&Group<'_>, &GroupCounters),
        op: Op,
        decisions: impl Iterator<Item = (HomeId, &'a Decision)>,
    ) {
        let add = |(home, label, tier): (HomeId, VerdictLabel, Tier), n| {
            self.home(cells, home).count(&self.instruments, op, label, tier, n);
            if let Some(statistic) = label.statistic() {
                stats.add(home, statistic, n);
                self.groups.add(&cells.groups, &cells.label, group.as_str(), statistic, n);
            }
            if label == VerdictLabel::Verdict(Verdict::Duplicate) {
                stats.add(home, Statistic::DuplicateIn(tier), n);
            }
        };
        // Consecutive decisions are usually equal, so each run is counted with one addition.
        let mut run: Option<((HomeId, VerdictLabel, Tier), u64)> = None;
        for (home, decision) in decisions {
            let labels = (home, VerdictLabel::of(decision), decision.tier);
            match &mut run {
                Some((run_labels, n)) if *run_labels == labels => *n += 1,
                _ => {
                    if let Some((labels, n)) = run.replace((labels, 1)) {
                        add(labels, n);
                    }
                }
            }
            if decision.verdict == Verdict::Duplicate {
                let age_ms = (decision.at_ms - decision.record.first_seen_ms).max(0);
                let bind =
                    || self.age.bind(&[KeyValue::new("region", self.region.clone()), KeyValue::new("topic", Arc::clone(&cells.label))]);
                cells.age.get_or_init(bind).record(age_ms as f64 / 1000.0);
                if !decision.replayed {
                    stats.add_age(home, age_ms);
                }
            }
        }
        if let Some((labels, n)) = run {
            add(labels, n);
        }
    }

    /// Counts an item that could not be decided. A topic that is not `known` (any more) is counted under the shared label. Only checks
    /// and claims have a `group`.
    pub fn count_undecided(&self, topic: &Topic, known: bool, home: HomeId, group: Option<&Group<'_>>, op: Op, code: Code) {
        let topic = if known { topic } else { &other_topic() };
        let cells = self.cells(topic);
        // Callers other than administrators get `TopicNotPermitted` for a missing topic.
        let code = if code == Code::TopicNotPermitted { Code::TopicNotFound } else { code };
        let Some(code_index) = UNDECIDED.iter().position(|c| *c == code) else { return };
        self.home(&cells, home).count_undecided(&self.instruments, op, code_index, 1);
        self.failures.add(topic, op.as_str(), code);
        if let Some(group) = group {
            self.unrecorded.update(topic, group.as_str(), |stats| stats.add(home, Statistic::Undecided, 1));
            self.groups.add(&cells.groups, &cells.label, group.as_str(), Statistic::Undecided, 1);
        }
    }

    /// Records how long a request took. `deepest` is the slowest tier that any of its items reached.
    pub fn record_duration(&self, op: Op, deepest: Tier, duration: Duration) {
        self.durations[op as usize * TIERS + deepest as usize].record(duration.as_secs_f64());
    }

    /// Counts a response by its HTTP status.
    pub fn count_response(&self, status: u16) {
        if let Some(count) = self.statuses.get(usize::from(status).wrapping_sub(100)) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The label shared by topics that have none of their own. No topic may have this name.
pub const OTHER_TOPICS: &str = "other";

fn other_topic() -> Topic {
    Topic::parse(OTHER_TOPICS).expect("a valid name")
}

impl HomeMetrics {
    /// Creates the expected series of decided and undecided operations at 0, so that `rate()` misses nothing afterwards.
    fn new(instruments: &Instruments, region: &str, home: &str, topic: &Arc<str>) -> Self {
        let cells = Self { region: region.into(), home: home.into(), topic: Arc::clone(topic), ops: Default::default() };
        for op in Op::ALL {
            for label in VerdictLabel::ALL {
                for tier in Tier::ALL.iter().filter(|tier| label.can_occur(*op, **tier)) {
                    cells.count(instruments, *op, label, *tier, 0);
                }
            }
            // Alerts cover only checks and claims. Omitting the other operations keeps a scrape within 2 MB.
            let is_check_or_claim = matches!(op, Op::Check | Op::Claim);
            for code_index in (0..UNDECIDED.len()).filter(|code_index| is_check_or_claim && UNDECIDED[*code_index] != Code::TopicNotFound) {
                cells.count_undecided(instruments, *op, code_index, 0);
            }
        }
        cells
    }

    fn count(&self, instruments: &Instruments, op: Op, label: VerdictLabel, tier: Tier, n: u64) {
        self.ops[op as usize].decided[label.index()][tier as usize].add(n, || self.decided(instruments, op, label, tier));
    }

    /// `code_index` is the index of the error code in [`UNDECIDED`].
    fn count_undecided(&self, instruments: &Instruments, op: Op, code_index: usize, n: u64) {
        self.ops[op as usize].undecided[code_index].add(n, || self.undecided(instruments, op, code_index));
    }

    fn decided(&self, instruments: &Instruments, op: Op, label: VerdictLabel, tier: Tier) -> BoundCounter<u64> {
        let [home, region, topic] = self.labels();
        let [op, tier] = [KeyValue::new("op", op.as_str()), KeyValue::new("tier", tier.as_str())];
        instruments.decided.bind(&[home, op, region, tier, topic, KeyValue::new("verdict", label.as_str())])
    }

    fn undecided(&self, instruments: &Instruments, op: Op, code_index: usize) -> BoundCounter<u64> {
        let [home, region, topic] = self.labels();
        instruments.undecided.bind(&[
            KeyValue::new("code", UNDECIDED[code_index].as_str()),
            home,
            KeyValue::new("op", op.as_str()),
            region,
            topic,
        ])
    }

    /// Returns the labels sorted by name, because the SDK keeps a second copy of an unsorted label set.
    fn labels(&self) -> [KeyValue; 3] {
        let label = |name, value: &Arc<str>| KeyValue::new(name, Arc::clone(value));
        [label("home_region", &self.home), label("region", &self.region), label("topic", &self.topic)]
    }
}

impl Series {
    fn add(&self, n: u64, bind: impl FnOnce() -> BoundCounter<u64>) {
        self.total.fetch_add(n, Ordering::Relaxed);
        self.series.get_or_init(bind).add(n);
    }

    fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }
}
