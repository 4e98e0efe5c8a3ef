//! Combines the statistics of all homes by region. Each instance regularly writes a report, with its request counts and its health, to its
//! region's homes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use dedup_store::{Counts, HomeStats, InstanceHealth, InstanceReport, Source};

use crate::service::Service;

/// How long after this instance's start the other regions may still be starting, as when a whole deployment restarts.
const START_GRACE: Duration = Duration::from_secs(15);

/// The requests that one region has served, counted over `N` periods such as the past hour and the past day.
pub struct Region<'a, const N: usize> {
    pub name: &'a str,
    /// Why the counts are incomplete, if they are.
    pub unknown: Option<UnknownReason<'a>>,
    /// The counts of each period, by topic and by the home of the keys.
    pub series: BTreeMap<(&'a str, &'a str), [Counts; N]>,
    /// The same counts, by topic and sender: a consumer group, or the applications that call the SQL functions directly.
    pub sources: BTreeMap<(&'a str, Source<'a>), [Counts; N]>,
    /// The length of each period.
    pub periods_ms: [u64; N],
    /// The instances whose periodic report (see `recorder.rs`) is not overdue.
    pub instances: Vec<&'a InstanceHealth>,
    /// The instances that have recently stopped reporting without a clean shutdown, and how overdue each report is, in ms.
    pub silent_instances: BTreeMap<&'a str, i64>,
    /// Whether an instance has shut down so recently that its successor need not have reported yet.
    is_restarting: bool,
    /// How long ago the latest report that never arrived was due.
    last_gap_ms_ago: Option<u64>,
}

/// Why a region's counts are incomplete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownReason<'a> {
    HomeUnreadable(&'a str),
    HomeUnconfigured(&'a str),
    NoInstanceReports,
    AwaitsFirstReport,
}

impl fmt::Display for UnknownReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HomeUnreadable(home) => write!(f, "no response from home {home}"),
            Self::HomeUnconfigured(home) => write!(f, "this instance's configuration lacks home {home}"),
            Self::NoInstanceReports => f.write_str("no instance is reporting"),
            Self::AwaitsFirstReport => f.write_str("waiting for its instances to start"),
        }
    }
}

/// Groups the statistics of `homes`, which are in configuration order and `None` for a home that did not respond. Keeps the topics in
/// `scope`, which is sorted. Without a scope, keeps all.
pub fn by_region<'a, const N: usize>(
    service: &'a Service,
    homes: impl IntoIterator<Item = Option<&'a HomeStats>>,
    scope: Option<&[String]>,
) -> Vec<Region<'a, N>> {
    let mut regions: Vec<Region<'a, N>> = Vec::new();
    for ((_, home), stats) in service.store.table().iter().zip(homes) {
        let index = regions.iter().position(|region| region.name == home.region).unwrap_or_else(|| {
            regions.push(Region::new(&home.region));
            regions.len() - 1
        });
        match stats {
            Some(stats) => regions[index].add(stats, scope),
            None => regions[index].unknown = Some(UnknownReason::HomeUnreadable(&home.name)),
        }
    }
    for region in regions.iter_mut().filter(|region| region.instances.is_empty()) {
        let may_be_starting = region.is_restarting || service.started.elapsed() < START_GRACE;
        region.unknown.get_or_insert(if may_be_starting { UnknownReason::AwaitsFirstReport } else { UnknownReason::NoInstanceReports });
    }
    regions
}

impl<'a, const N: usize> Region<'a, N> {
    pub fn new(name: &'a str) -> Self {
        Self {
            name,
            unknown: None,
            series: BTreeMap::new(),
            sources: BTreeMap::new(),
            periods_ms: [0; N],
            instances: Vec::new(),
            silent_instances: BTreeMap::new(),
            is_restarting: false,
            last_gap_ms_ago: None,
        }
    }

    /// Stands for a home that this instance's configuration lacks, so that its region is unknown too.
    pub fn unconfigured(home: &'a str) -> Self {
        Self { unknown: Some(UnknownReason::HomeUnconfigured(home)), ..Self::new(home) }
    }

    fn add(&mut self, stats: &'a HomeStats, scope: Option<&[String]>) {
        self.periods_ms.iter_mut().zip(&stats.periods_ms).for_each(|(own, ms)| *own = *ms);
        for series in stats.series.iter().filter(|series| scope.is_none_or(|topics| topics.binary_search(&series.topic).is_ok())) {
            let of_home = self.series.entry((&series.topic, &series.home)).or_insert([Counts::default(); N]);
            let of_source = self.sources.entry((&series.topic, series.source())).or_insert([Counts::default(); N]);
            for period in 0..N {
                let counts = series.counts(period);
                of_home[period] += counts;
                of_source[period] += counts;
            }
        }
        self.last_gap_ms_ago = self.last_gap_ms_ago.into_iter().chain(stats.last_gap_ms_ago).min();
        // A restarted instance has a newer report under the same name.
        let mut names = BTreeSet::new();
        for InstanceReport { overdue_ms, health } in &stats.reports {
            let is_latest = names.insert(&health.instance);
            match (health.stopped, *overdue_ms <= 0) {
                (true, is_recent) => self.is_restarting |= is_recent,
                // Each home of the region has a report of each instance.
                (false, true) if self.instances.iter().all(|known| known.instance != health.instance) => self.instances.push(health),
                (false, false) if is_latest => _ = self.silent_instances.insert(&health.instance, *overdue_ms),
                (false, _) => {}
            }
        }
    }

    /// Returns whether a period lacks the last requests of an instance that crashed or lost its connection.
    pub fn has_gap(&self, period: usize) -> bool {
        !self.silent_instances.is_empty() || self.last_gap_ms_ago.is_some_and(|ms_ago| ms_ago < self.periods_ms[period])
    }

    /// Returns each topic's counts.
    pub fn topics(&self) -> BTreeMap<&'a str, [Counts; N]> {
        let mut topics = BTreeMap::new();
        for ((topic, _), counts) in &self.series {
            topics.entry(*topic).or_insert([Counts::default(); N]).iter_mut().zip(counts).for_each(|(sum, counts)| *sum += *counts);
        }
        topics
    }

    /// Returns the sum over all series in a period, unless it is unknown.
    pub fn total(&self, period: usize) -> Option<Counts> {
        self.unknown.is_none().then(|| self.series.values().map(|counts| counts[period]).sum())
    }
}
