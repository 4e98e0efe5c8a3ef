//! Stores this instance's statistics in the homes of its region, in the background. Each write is a report: the request counts since the
//! previous one, as one series per topic, home and group, and the instance's health.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dedup_core::HomeId;
use dedup_runtime::unix_seconds;
use dedup_store::{HotTier, InstanceHealth, StatsReport, Store, longer_in_tests, watched};
use futures_util::future::join_all;
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use super::backlog::{Backlog, MinuteCounts};
use super::counters::StatsCounters;
use super::failures::FailureStreaks;

/// The pause between reports grows with their size, which bounds the load on Postgres.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_PER_SERIES: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// An instance counts as down once its next report is this late.
const GRACE: Duration = Duration::from_secs(10);
/// A report omits shorter outages of Redis or a home, because the console would show their alert until the next report.
const OUTAGE_MIN: Duration = Duration::from_secs(3);
/// How long a request for statistics waits for this instance to store its latest counts.
const FLUSH_WAIT: Duration = Duration::from_millis(200);
const STOP_WAIT: Duration = Duration::from_secs(1);

/// A handle to the background task.
#[derive(Clone)]
pub struct Recorder(mpsc::Sender<Flush>);

struct Flush {
    is_last: bool,
    /// Dropped after the report, which wakes the task that requested it.
    _done: oneshot::Sender<()>,
}

impl Recorder {
    pub fn start(store: Store, counters: Arc<StatsCounters>, failures: Arc<FailureStreaks>, region: &str, instance: String) -> Self {
        let (sender, flushes) = mpsc::channel(1);
        let homes = store.table().iter().filter(|(_, home)| home.region == region).map(|(id, _)| id).collect();
        let (process, backlog) = (Uuid::new_v4(), Backlog::default());
        let task =
            RecorderTask { store, counters, failures, homes, instance, process, number: 0, backlog, unconfirmed: None, is_failing: false };
        watched::spawn("history", task.run(flushes));
        Self(sender)
    }

    /// Reports now, so that a read includes the requests that this instance has just served.
    pub async fn flush(&self) {
        self.request(false, FLUSH_WAIT).await;
    }

    /// Sends the last report.
    pub async fn stop(&self) {
        self.request(true, STOP_WAIT).await;
    }

    async fn request(&self, is_last: bool, wait: Duration) {
        let (_done, done) = oneshot::channel();
        let reported = async {
            _ = self.0.send(Flush { is_last, _done }).await;
            _ = done.await;
        };
        _ = tokio::time::timeout(longer_in_tests(wait), reported).await;
    }
}

struct RecorderTask {
    store: Store,
    counters: Arc<StatsCounters>,
    failures: Arc<FailureStreaks>,
    /// The region's homes. The first stores this instance's counts. The others get reports without counts, because a report also
    /// makes a home add the verdicts of its SQL callers (applications that call its SQL functions directly) to the statistics.
    homes: Vec<HomeId>,
    instance: String,
    /// With `number`, identifies a report, so that the home counts a resent one only once.
    process: Uuid,
    number: i64,
    backlog: Backlog,
    /// The counts of a report that may have been stored. They are sent again under the same number.
    unconfirmed: Option<MinuteCounts>,
    is_failing: bool,
}

impl RecorderTask {
    async fn run(mut self, mut flushes: mpsc::Receiver<Flush>) {
        let mut pause = RETRY_PAUSE / 4;
        loop {
            let flush = match tokio::time::timeout(pause, flushes.recv()).await {
                Ok(None) => return,
                received => received.ok().flatten(),
            };
            let is_last = flush.as_ref().is_some_and(|flush| flush.is_last);
            self.backlog.push(unix_seconds() / 60, self.counters.take());
            pause = loop {
                match self.report(is_last).await {
                    None => break RETRY_PAUSE,
                    Some(pause) if self.backlog.is_empty() => break pause,
                    Some(_) => {}
                }
            };
            if is_last {
                return;
            }
        }
    }

    /// Sends one report, with the oldest minute's counts. Returns the pause before the next, or `None` if it failed. With `stopped`, the
    /// report that empties the backlog announces a clean shutdown.
    async fn report(&mut self, stopped: bool) -> Option<Duration> {
        let minute = self.unconfirmed.take().or_else(|| {
            self.number += 1;
            self.backlog.pop()
        });
        let series = minute.as_ref().map(MinuteCounts::series).unwrap_or_default();
        let pause = PAUSE_MAX.min(PAUSE_MIN + PAUSE_PER_SERIES * u32::try_from(series.len()).unwrap_or(u32::MAX));
        let (homes, health) = (self.store.homes(), self.health(stopped && self.backlog.is_empty()));
        let full = StatsReport { process: self.process, number: self.number, next_in: pause + GRACE, health: &health, series: &series };
        let empty = StatsReport { series: &[], ..full };
        let calls = self.homes.iter().enumerate().map(|(index, home)| homes.record_stats(*home, if index == 0 { &full } else { &empty }));
        let Some(Err(error)) = join_all(calls).await.into_iter().next() else {
            self.is_failing = false;
            return Some(pause);
        };
        // An unavailable home is logged elsewhere.
        if homes.health()[usize::from(self.homes[0].0)].up && !std::mem::replace(&mut self.is_failing, true) {
            tracing::warn!(error, "failed to store statistics; retrying");
        }
        self.unconfirmed = minute;
        None
    }

    fn health(&self, stopped: bool) -> InstanceHealth {
        let unix_time = |at: Instant| unix_seconds().saturating_sub(at.elapsed().as_secs());
        let (mut unreachable, redis) = (self.store.homes().health(), self.store.hot().map(HotTier::health));
        unreachable.retain(|home| home.tried && !home.up && home.since.elapsed() >= OUTAGE_MIN);
        InstanceHealth {
            instance: self.instance.clone(),
            stopped,
            redis_down: redis.as_ref().is_some_and(|redis| !redis.up && redis.since.elapsed() >= OUTAGE_MIN),
            redis_since: redis.map(|redis| unix_time(redis.since)),
            unreachable_homes: unreachable.iter().map(|home| home.name.clone()).collect(),
            unreachable_since: unreachable.into_iter().map(|home| (home.name, unix_time(home.since))).collect(),
            failures: self.failures.running(),
        }
    }
}
