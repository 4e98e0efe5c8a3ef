//! Gauges of the homes and the storage tiers: `local` (in-process cache), `hot` (Redis) and `warm` (a home's Postgres). A scrape reads
//! their values from memory. A segment is a Postgres partition of keys, which the janitor (the maintenance process) later compacts into an
//! archive. A filter is the Bloom filter of a segment or archive.

use std::sync::Arc;

use dedup_store::{Fallbacks, GaugePoller, HomeGauges, Homes, HotTier, LocalTier, WalArchive, watched};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrument, Meter};

use crate::dispatch::waiting::WaitingClaims;
use crate::http::backpressure::UnsentResponses;
use crate::http::connections::Connections;

/// The data sources of the gauges.
#[derive(Clone)]
pub struct GaugeSources {
    pub region: String,
    pub homes: Homes,
    /// The state of this region's homes as fallbacks, which return verdicts in place of another home, as during its outage.
    pub fallbacks: Fallbacks,
    pub local: LocalTier,
    pub hot: Option<HotTier>,
    /// Sizes and counts that a background task reads from Redis and the region's homes.
    pub figures: GaugePoller,
    /// `filters.bytes`, the memory limit for Bloom filters.
    pub filter_bytes_max: u64,
    /// `telemetry.topics_max`, the limit on topics with their own label.
    pub topics_max: usize,
}

type Observer<'a> = &'a dyn AsyncInstrument<u64>;

impl GaugeSources {
    fn region(&self) -> KeyValue {
        KeyValue::new("region", self.region.clone())
    }

    fn of_tier(&self, tier: &'static str, home: &str) -> [KeyValue; 3] {
        [self.region(), KeyValue::new("tier", tier), KeyValue::new("home_region", home.to_owned())]
    }

    fn of_home(&self, home: &str) -> [KeyValue; 2] {
        [self.region(), KeyValue::new("home_region", home.to_owned())]
    }

    fn each_home(&self, mut callback: impl FnMut(&HomeGauges, [KeyValue; 2])) {
        for (name, figures) in self.figures.homes() {
            callback(&figures, self.of_home(&name));
        }
    }

    fn each_segment_state(&self, observer: Observer<'_>, value: impl Fn(&dedup_store::SegmentGauges) -> i64) {
        self.each_home(|figures, [region, home]| {
            for state in &figures.segments {
                observer.observe(non_negative(value(state)), &[region.clone(), home.clone(), KeyValue::new("state", state.state.clone())]);
            }
        });
    }
}

pub(super) fn non_negative(n: i64) -> u64 {
    u64::try_from(n).unwrap_or(0)
}

#[expect(clippy::cast_precision_loss, reason = "ages in milliseconds are far below 2^53")]
pub(super) fn seconds(ms: i64) -> f64 {
    ms.max(0) as f64 / 1000.0
}

/// Registers the metrics of background tasks, tiers, homes and SQL callers (applications that call a home's SQL functions directly).
pub fn watch_tiers(meter: &Meter, sources: &GaugeSources) {
    let region = sources.region();
    meter
        .u64_observable_counter("dedup_task_panics")
        .with_description("Background tasks that panicked")
        .with_callback(move |observer| {
            for (task, n) in watched::panics() {
                observer.observe(n, &[region.clone(), KeyValue::new("task", task)]);
            }
        })
        .build();
    tiers(meter, sources);
    homes(meter, sources);
    super::open_claims::watch(meter, sources);
    super::sql_callers::watch(meter, sources);
}

/// Registers the gauges of client connections, unsent responses and waiting claims.
pub fn watch_http_load(
    meter: &Meter,
    region: &str,
    connections: &Arc<Connections>,
    unsent: &Arc<UnsentResponses>,
    waiting: &Arc<WaitingClaims>,
) {
    let figure = |name: &'static str, unit: &'static str, help: &'static str, value: Box<dyn Fn() -> usize + Send + Sync>| {
        let region = KeyValue::new("region", region.to_owned());
        let callback = move |observer: Observer<'_>| observer.observe(value() as u64, std::slice::from_ref(&region));
        meter.u64_observable_gauge(name).with_unit(unit).with_description(help).with_callback(move |observer| callback(observer)).build();
    };
    let c = Arc::clone(connections);
    figure("dedup_http_connections", "", "Open client connections", Box::new(move || c.open()));
    let c = Arc::clone(connections);
    figure("dedup_http_connections_max", "", "Connection limit (limits.open_connections)", Box::new(move || c.max()));
    let u = Arc::clone(unsent);
    figure("dedup_unsent_size_bytes", "By", "Bytes of responses over 32 KiB that clients have not read yet", Box::new(move || u.bytes()));
    let u = Arc::clone(unsent);
    figure("dedup_unsent_size_max_bytes", "By", "Limit on unread response bytes (limits.unsent_bytes)", Box::new(move || u.max()));
    let waiting = Arc::clone(waiting);
    figure("dedup_waiting_claims", "", "Claims that wait for a key in progress (wait_ms)", Box::new(move || waiting.claims()));
}

fn gauge(
    meter: &Meter,
    sources: &GaugeSources,
    (name, unit, help): (&'static str, &'static str, &'static str),
    callback: impl Fn(&GaugeSources, Observer<'_>) + Send + Sync + 'static,
) {
    let sources = sources.clone();
    let built = meter.u64_observable_gauge(name).with_description(help).with_callback(move |observer| callback(&sources, observer));
    if unit.is_empty() {
        built.build()
    } else {
        built.with_unit(unit).build()
    };
}

fn tiers(meter: &Meter, sources: &GaugeSources) {
    gauge(meter, sources, ("dedup_tier_up", "", "1 while requests to the tier can succeed, otherwise 0"), |s, observer| {
        for home in s.homes.health() {
            observer.observe(u64::from(home.up), &s.of_tier("warm", &home.name));
        }
        if let Some(hot) = &s.hot {
            observer.observe(u64::from(hot.health().up), &s.of_tier("hot", ""));
        }
        if s.local.health().is_some() {
            observer.observe(1, &s.of_tier("local", ""));
        }
    });
    let help = "Approximate records in the local tier, or keys in the Redis database including those of other applications";
    gauge(meter, sources, ("dedup_tier_entries", "", help), |s, observer| {
        if let Some(local) = s.local.health() {
            observer.observe(local.entries, &s.of_tier("local", ""));
        }
        if let Some(hot) = s.figures.hot() {
            observer.observe(hot.keys, &s.of_tier("hot", ""));
        }
    });
    let help = "Size of the local tier (approximate), of all Redis memory in use, or of a home database in this region; aggregate the last two with max";
    gauge(meter, sources, ("dedup_tier_size_bytes", "By", help), |s, observer| {
        if let Some(local) = s.local.health() {
            observer.observe(local.bytes, &s.of_tier("local", ""));
        }
        if let Some(hot) = s.figures.hot() {
            observer.observe(hot.bytes, &s.of_tier("hot", ""));
        }
        for (name, figures) in s.figures.homes() {
            observer.observe(non_negative(figures.database_bytes), &s.of_tier("warm", &name));
        }
    });
    let evictions = sources.clone();
    meter
        .u64_observable_counter("dedup_tier_evictions")
        .with_description("Approximate records that the local tier evicted or rejected when full, or keys that Redis evicted")
        .with_callback(move |observer| {
            let s = &evictions;
            if let Some(local) = s.local.health() {
                observer.observe(local.evicted, &s.of_tier("local", ""));
            }
            if let Some(hot) = s.figures.hot() {
                observer.observe(hot.evicted, &s.of_tier("hot", ""));
            }
        })
        .build();
}

fn homes(meter: &Meter, sources: &GaugeSources) {
    gauge(meter, sources, ("dedup_topic_observed", "", "1 for each topic in observe mode"), |s, observer| {
        for topic in s.homes.observed_topics() {
            observer.observe(1, &[s.region(), KeyValue::new("topic", topic.to_string())]);
        }
    });
    let help = "1 for each unfinished `dedup reshard` in a home of this region. The state is copying, copied or switched in the source, \
                and receiving in a target; aggregate with max";
    gauge(meter, sources, ("dedup_unfinished_moves", "", help), |s, observer| {
        for (home, moved) in s.homes.unfinished_moves() {
            let [region, home] = s.of_home(home);
            observer.observe(1, &[region, home, KeyValue::new("prefix", moved.details.prefix), KeyValue::new("state", moved.state)]);
        }
    });
    let help = "1 for each home that may have lost the keys of a period, until `dedup recover` acknowledges that";
    gauge(meter, sources, ("dedup_possible_loss", "", help), |s, observer| {
        for (name, loss) in s.homes.health().into_iter().filter_map(|home| Some((home.name, home.loss?))) {
            let ([region, home], [from, until]) = (s.of_home(&name), loss.times());
            observer.observe(1, &[region, home, KeyValue::new("from", from), KeyValue::new("until", until)]);
        }
    });
    gauge(meter, sources, ("dedup_home_queued", "", "Items queued for or in flight to a home database"), |s, observer| {
        for home in s.homes.health() {
            observer.observe(home.queued as u64, &s.of_home(&home.name));
        }
    });
    let help = "Segments in a home database of this region that are prepared, open, sealed or frozen, and its archives as cold; \
                aggregate with max";
    gauge(meter, sources, ("dedup_segments", "", help), |s, observer| {
        s.each_segment_state(observer, |f| f.segments);
    });
    let help = "Keys in a home database's segments (estimated) and archives; aggregate with max";
    gauge(meter, sources, ("dedup_segment_rows", "", help), |s, observer| {
        s.each_segment_state(observer, |f| f.rows);
    });
    let help = "Size of a home database's segments and archives, including records, results and indexes; aggregate with max";
    gauge(meter, sources, ("dedup_segment_size_bytes", "By", help), |s, observer| s.each_segment_state(observer, |f| f.bytes));
    janitor_tasks(meter, sources);
    servers(meter, sources);
    filters(meter, sources);
    journals(meter, sources);
    let s = sources.clone();
    meter
        .f64_observable_gauge("dedup_open_segment_age_seconds")
        .with_unit("s")
        .with_description("Age of a home database's open segment; aggregate with max")
        .with_callback(move |observer| s.each_home(|figures, home| observer.observe(seconds(figures.open_segment_ms), &home)))
        .build();
    let s = sources.clone();
    meter
        .f64_observable_gauge("dedup_layout_wait_seconds")
        .with_unit("s")
        .with_description("Time that segment maintenance in a home database has been blocked by an open transaction; aggregate with max")
        .with_callback(move |observer| s.each_home(|figures, home| observer.observe(seconds(figures.layout_wait_ms), &home)))
        .build();
}

fn janitor_tasks(meter: &Meter, sources: &GaugeSources) {
    let help = "1 if the last run of a janitor's task failed; aggregate with max";
    gauge(meter, sources, ("dedup_janitor_task_failing", "", help), |s, observer| {
        s.each_home(|figures, [region, home]| {
            for task in dedup_store::janitor::task_names() {
                let is_failing = figures.failing_tasks.iter().any(|failure| failure.task == task);
                observer.observe(is_failing.into(), &[region.clone(), home.clone(), KeyValue::new("task", task)]);
            }
        });
    });
}

fn servers(meter: &Meter, sources: &GaugeSources) {
    let help = "1 if a synchronous standby of a home database in this region is not connected, or if synchronous_standby_names was \
                emptied in the past week; aggregate with max";
    gauge(meter, sources, ("dedup_standbys_lost", "", help), |s, observer| {
        for (home, status) in s.figures.servers() {
            observer.observe(status.standbys.are_lost().into(), &s.of_home(&home));
        }
    });
    let help = "1 if a home database in this region fails to archive its WAL, 0 if that works or is off, and absent if the server hides \
                its state; aggregate with max";
    gauge(meter, sources, ("dedup_wal_archive_failing", "", help), |s, observer| {
        for (home, status) in s.figures.servers().into_iter().filter(|(_, status)| status.wal_archive != WalArchive::Unknown) {
            observer.observe(matches!(status.wal_archive, WalArchive::Failing(_)).into(), &s.of_home(&home));
        }
    });
}

/// Registers the gauges of conflicts and of journals. A journal queues the grants (`first` verdicts) of a fallback home until the key's own
/// home has received them.
fn journals(meter: &Meter, sources: &GaugeSources) {
    let help = "Approximate number of fallback grants not yet reconciled with their home region";
    gauge(meter, sources, ("dedup_journal_entries", "", help), |s, observer| {
        for (home, state) in s.fallbacks.states() {
            observer.observe(non_negative(state.entries), &s.of_home(&home));
        }
    });
    let s = sources.clone();
    meter
        .f64_observable_gauge("dedup_journal_age_seconds")
        .with_unit("s")
        .with_description("Age of the oldest fallback grant not yet reconciled with its home region")
        .with_callback(move |observer| {
            for (home, state) in s.fallbacks.states() {
                observer.observe(seconds(state.age_ms), &s.of_home(&home));
            }
        })
        .build();
    let help = "Unacknowledged conflicts (keys granted by two regions) in a home database of this region, up to 10,000; aggregate with max";
    gauge(meter, sources, ("dedup_conflicts", "", help), |s, observer| {
        for (home, conflicts) in s.fallbacks.open_conflicts() {
            observer.observe(non_negative(conflicts), &s.of_home(&home));
        }
    });
}

fn filters(meter: &Meter, sources: &GaugeSources) {
    gauge(meter, sources, ("dedup_filters", "", "Loaded segment and archive filters, by home region"), |s, observer| {
        for (name, filters) in s.homes.filters() {
            observer.observe(filters.filters as u64, &s.of_home(&name));
        }
    });
    gauge(meter, sources, ("dedup_filter_size_bytes", "By", "Size of the loaded filters, by home region"), |s, observer| {
        for (name, filters) in s.homes.filters() {
            observer.observe(filters.bytes, &s.of_home(&name));
        }
    });
    gauge(meter, sources, ("dedup_filter_size_max_bytes", "By", "Memory limit for all filters (filters.bytes)"), |s, observer| {
        observer.observe(s.filter_bytes_max, &[s.region()]);
    });
    let s = sources.clone();
    meter
        .f64_observable_gauge("dedup_filter_estimated_fpr")
        .with_description("Highest false-positive rate among a home region's loaded filters, estimated from key count and size")
        .with_callback(move |observer| {
            for (name, filters) in s.homes.filters() {
                observer.observe(filters.fpr, &s.of_home(&name));
            }
        })
        .build();
}
