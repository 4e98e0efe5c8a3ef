//! The state that all consumers share, and their helpers for retries and simulated faults.
//!
//! Regions are identified by their index. A parameter `at` is the region and topic under which a call is counted.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use dedup_testbed::Testbed;

use crate::archive;
use crate::client::{Grant, InstanceClient, Response, Undecided, Verdict};
use crate::ledger::Ledger;
use crate::oracle::Oracle;
use crate::stats::Stats;
use crate::topics::Topic;

/// How many keys of recent simulated clicks are kept, so that consumers can send them again as duplicates.
const RECENT_KEYS: usize = 20_000;
/// Share of the new keys whose home is not the serving region, and of the redeliveries that go to a random region.
const REMOTE_SHARE: f64 = 0.2;
/// Share of the calls whose response is lost.
const LOST_REPLY_SHARE: f64 = 0.03;
/// How long a request is retried before it is abandoned.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

/// A region's name and a client for each of its instances.
#[derive(Debug)]
struct RegionClients {
    name: String,
    instances: Vec<InstanceClient>,
}

/// The clients, the recorded results and the shutdown flag.
#[derive(Debug)]
pub struct World {
    regions: Vec<RegionClients>,
    pub stats: Stats,
    /// Checks the verdicts against the service's guarantees.
    pub oracle: Oracle,
    /// Checks the final state and the refunds of each order.
    pub ledger: Ledger,
    recent_clicks: Mutex<VecDeque<String>>,
    /// The message of the most recent error.
    last_error: Mutex<Option<String>>,
    stopping: tokio::sync::watch::Sender<bool>,
    /// The index of the region with a retry storm, or `NO_STORM`.
    storm: AtomicUsize,
}

const NO_STORM: usize = usize::MAX;

impl World {
    pub fn new(testbed: &Testbed, oracle: Oracle) -> anyhow::Result<Self> {
        let regions: anyhow::Result<Vec<RegionClients>> = testbed
            .regions()
            .iter()
            .map(|region| {
                let instances = region.instances.iter().map(|i| InstanceClient::new(&i.url())).collect::<anyhow::Result<_>>()?;
                Ok(RegionClients { name: region.name.clone(), instances })
            })
            .collect();
        let regions = regions?;
        Ok(Self {
            stats: Stats::new(regions.len()),
            regions,
            oracle,
            ledger: Ledger::default(),
            recent_clicks: Mutex::default(),
            last_error: Mutex::default(),
            stopping: tokio::sync::watch::Sender::new(false),
            storm: AtomicUsize::new(NO_STORM),
        })
    }

    /// Returns the index of a random region.
    pub fn any_region(&self) -> usize {
        rand::random_range(0..self.regions.len())
    }

    /// Picks the region for a redelivery, which is usually the same as before.
    pub fn region_of_redelivery(&self, before: usize) -> usize {
        if rand::random_bool(REMOTE_SHARE) { self.any_region() } else { before }
    }

    /// Picks a random instance of a region, as a load balancer would.
    pub fn instance(&self, region: usize) -> &InstanceClient {
        let instances = &self.regions[region].instances;
        &instances[rand::random_range(0..instances.len())]
    }

    /// Returns an unused key for a message that arrives in `region`.
    pub fn new_key(&self, region: usize, kind: &str) -> String {
        let others = self.regions.len() - 1;
        let home = match others > 0 && rand::random_bool(REMOTE_SHARE) {
            true => (region + rand::random_range(1..=others)) % self.regions.len(),
            false => region,
        };
        format!("{}:{kind}-{}", self.regions[home].name, uuid::Uuid::new_v4().simple())
    }

    /// Returns one of the old keys that `archive.rs` imports. The oracle counts the import as a `first`, so another `first` is a violation.
    pub fn archived_key(&self, region: usize) -> String {
        let key = archive::any_key(&self.regions[region].name);
        let grant = Grant { attempt: 1, fence: None, claim_token: None };
        self.oracle.record_verdict(&key, "import", &Verdict::First { replayed: false, grant }, false);
        key
    }

    /// Starts a retry storm in a region. `None` ends it.
    pub fn set_storm(&self, region: Option<usize>) {
        self.storm.store(region.unwrap_or(NO_STORM), Ordering::Relaxed);
    }

    /// Whether this region has a retry storm.
    pub fn has_storm(&self, region: usize) -> bool {
        self.storm.load(Ordering::Relaxed) == region
    }

    /// Returns a random recent click key, if there is one.
    pub fn recent_click(&self) -> Option<String> {
        let recent = self.recent_clicks.lock().unwrap_or_else(PoisonError::into_inner);
        (!recent.is_empty()).then(|| recent[rand::random_range(0..recent.len())].clone())
    }

    /// Adds a key to the recent clicks.
    pub fn remember_click(&self, key: String) {
        let mut recent = self.recent_clicks.lock().unwrap_or_else(PoisonError::into_inner);
        recent.push_back(key);
        if recent.len() > RECENT_KEYS {
            recent.pop_front();
        }
    }

    /// Sometimes sends the request and disconnects before the response arrives. The caller then retries with the same request
    /// id, and must get `first` again if the lost response was `first`.
    pub async fn maybe_lose_reply<T>(&self, request: impl Future<Output = T>) {
        if rand::random_bool(LOST_REPLY_SHARE) {
            let timeout = Duration::from_micros(rand::random_range(200..4_000));
            tokio::time::timeout(timeout, request).await.ok();
        }
    }

    /// Retries a check or claim until it gets a verdict, and records that in the statistics and the oracle. Returns `None` if it gives up.
    pub async fn request_verdict<Fut>(
        &self,
        at: (usize, Topic),
        (key, request_id): (&str, &str),
        request: impl Fn() -> Fut,
    ) -> Option<Response>
    where
        Fut: Future<Output = Result<Response, Undecided>>,
    {
        let (response, latency) = self.retry(at, request).await.unzip();
        match (&response, latency) {
            (Some(response), Some(latency)) => {
                self.stats.record_verdicts(at.0, at.1, latency, [(&response.verdict, response.tier)]);
                self.oracle.record_verdict(key, request_id, &response.verdict, response.provisional);
            }
            _ => self.oracle.record_abandoned(key),
        }
        response
    }

    /// Retries a call until it succeeds, fails permanently or exceeds `RETRY_TIMEOUT`. Also returns the duration of the successful attempt.
    pub async fn retry<T, Fut>(&self, at: (usize, Topic), call: impl Fn() -> Fut) -> Option<(T, Duration)>
    where
        Fut: Future<Output = Result<T, Undecided>>,
    {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let begun = Instant::now();
            let undecided = match call().await {
                Ok(response) => return Some((response, begun.elapsed())),
                Err(undecided) => undecided,
            };
            self.record_error(at, undecided.why);
            let pause = undecided.retry_after.filter(|pause| Instant::now() + *pause < deadline)?;
            tokio::time::sleep(pause).await;
        }
    }

    /// Counts a call that got no verdict, and keeps its error message.
    pub fn record_error(&self, (region, topic): (usize, Topic), why: String) {
        self.stats.undecided(region, topic);
        *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = Some(why);
    }

    /// Returns the message of the most recent error.
    pub fn last_error(&self) -> Option<String> {
        self.last_error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stops further deliveries.
    pub fn stop_deliveries(&self) {
        self.stopping.send_replace(true);
    }

    /// Sleeps for `length`. Returns false as soon as the demo is stopping.
    pub async fn pause(&self, length: Duration) -> bool {
        let mut stopping = self.stopping.subscribe();
        tokio::select! {
            () = tokio::time::sleep(length) => true,
            _ = stopping.wait_for(|stopping| *stopping) => false,
        }
    }
}
