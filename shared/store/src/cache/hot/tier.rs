//! Reading from and writing to Redis.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use dedup_core::{Digest, Secret};
use secrecy::SecretString;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::breaker::Breaker;
use super::line::{Line, Place, fact};
use super::worth::Worth;
use super::{keys, value};
use crate::cache::cached::Cached;
use crate::{StoreMetrics, chain, watched};

/// How to reach Redis.
#[derive(Debug, Clone)]
pub struct HotSettings {
    /// `redis://host:port[/db]` or `rediss://…`, without a password; sentinels and nodes of a cluster separated by commas.
    pub url: String,
    /// Who answers there.
    pub kind: HotKind,
    /// User of Redis' access lists; `None`: the default one.
    pub user: Option<String>,
    /// Password.
    pub password: Option<SecretString>,
    /// Budget of one look-up; past it the answer is a miss.
    pub timeout: Duration,
    /// Longest a value is kept.
    pub ttl_max: Duration,
}

/// What the address leads to.
#[derive(Debug, Clone)]
pub enum HotKind {
    /// One server.
    Server,
    /// Sentinels.
    Sentinels {
        /// Their name for the primary.
        primary: String,
        /// What they ask for themselves.
        password: Option<SecretString>,
    },
    /// Nodes of a cluster.
    Cluster,
}

/// Whether it helps.
#[derive(Debug, Clone)]
pub struct HotHealth {
    /// Answering.
    pub up: bool,
    /// Why not.
    pub why: Option<String>,
    /// Since when it is as it is.
    pub since: Instant,
}

/// What Redis says of itself.
#[derive(Debug, Clone, Copy)]
pub struct HotFigures {
    /// Bytes it uses in all.
    pub bytes: u64,
    /// Keys in the database we use; others' too, if it is shared.
    pub keys: u64,
    /// Keys it evicted for want of memory since its start.
    pub evicted: u64,
}

/// The region's Redis. Cloned freely.
#[derive(Clone)]
pub struct HotTier {
    inner: Arc<Inner>,
}

struct Inner {
    place: Place,
    /// `None` until it is known where it leads.
    line: ArcSwapOption<Line>,
    secret: Secret,
    prefix: String,
    ttl_max_ms: i64,
    budget: Duration,
    breaker: Breaker,
    worth: Worth,
    asks: mpsc::Sender<LookUp>,
    puts: mpsc::Sender<Put>,
    metrics: StoreMetrics,
}

/// Digests somebody asks for, and where the values go.
type LookUp = (Vec<Digest>, oneshot::Sender<Vec<Option<Cached>>>);

enum Put {
    Record(Digest, Cached, i64),
    Forget(Vec<Digest>),
}

/// Back-fills waiting; beyond that they are dropped, which costs a later look-up and nothing else.
const PUTS_WAITING: usize = 8192;
const PUTS_A_TRIP: usize = 256;
/// After a trip that was not full: nobody waits for back-fills, and one by one they would cost Redis more than the look-ups they spare.
const PUTS_PAUSE: Duration = Duration::from_millis(2);
/// Callers whose look-ups wait; beyond that they are misses.
const ASKS_WAITING: usize = 4096;
const ASKS_A_TRIP: usize = 256;
/// With the time to connect; an answer then has the budget of a look-up.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// To ask sentinels or nodes, some of which may be frozen, and to connect.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Look-ups on their way at once: Redis works through them one after the other anyway.
const TRIPS: usize = 4;

impl HotTier {
    /// Starts a tier; connecting happens in the background. `Err` only for a URL that cannot be understood.
    pub fn start(
        settings: &HotSettings,
        secret: Secret,
        metrics: StoreMetrics,
        stop: CancellationToken,
    ) -> Result<Self, redis::RedisError> {
        let place = Place::new(settings, settings.timeout)?;
        let line = place.lazy()?.map(Arc::new);
        let (puts, waiting) = mpsc::channel(PUTS_WAITING);
        let (asks, asked) = mpsc::channel(ASKS_WAITING);
        let inner = Arc::new(Inner {
            place,
            line: ArcSwapOption::new(line),
            prefix: keys::prefix(&secret),
            secret,
            ttl_max_ms: i64::try_from(settings.ttl_max.as_millis()).unwrap_or(i64::MAX),
            budget: settings.timeout,
            breaker: Breaker::new(),
            worth: Worth::default(),
            asks,
            puts,
            metrics,
        });
        watched::spawn("hot-look-up", look_up(Arc::clone(&inner), asked, stop.clone()));
        watched::spawn("hot-write-back", write_back(Arc::clone(&inner), waiting, stop.clone()));
        watched::spawn("hot-probe", probe(Arc::clone(&inner), stop));
        Ok(Self { inner })
    }

    /// Whether a question whose home is near should ask here first.
    pub(crate) fn is_worth_reading(&self) -> bool {
        self.inner.worth.asks()
    }

    /// Values of the digests, in order; all misses if Redis is not well. Whoever asks while earlier look-ups are on their way shares the next.
    pub(crate) async fn get(&self, digests: Vec<Digest>) -> Vec<Option<Cached>> {
        let inner = &self.inner;
        let n = digests.len();
        if n == 0 || inner.breaker.is_open() {
            return vec![None; n];
        }
        let (tell, told) = oneshot::channel();
        if inner.asks.try_send((digests, tell)).is_err() {
            return vec![None; n];
        }
        tokio::time::timeout(inner.budget, told).await.ok().and_then(Result::ok).unwrap_or_else(|| vec![None; n])
    }

    /// Hands a done record over for writing; never waits. `now_ms` is home time.
    pub(crate) fn put(&self, digest: Digest, cached: Cached, now_ms: i64) {
        if self.inner.breaker.is_open() || self.inner.puts.try_send(Put::Record(digest, cached, now_ms)).is_err() {
            self.inner.metrics.hot_dropped();
        }
    }

    /// Removes forgotten records; housekeeping only (the forget log is what makes them misses).
    pub(crate) async fn forget(&self, digests: Vec<Digest>) {
        let _ = self.inner.puts.send(Put::Forget(digests)).await;
    }

    /// Whether it helps right now.
    pub fn health(&self) -> HotHealth {
        let (since, why) = self.inner.breaker.changed();
        HotHealth { up: !self.inner.breaker.is_open(), why, since }
    }

    /// Its own figures; `None` if it does not answer (or may not, for want of rights).
    pub(crate) async fn figures(&self, within: Duration) -> Option<HotFigures> {
        let line = self.inner.line.load_full()?;
        let asked = async { Ok::<_, redis::RedisError>((line.info().await?, line.ask(&redis::cmd("DBSIZE")).await?)) };
        let (infos, keys) = tokio::time::timeout(within, asked).await.ok()?.ok()?;
        let sum = |name: &str| infos.iter().map(|info| fact(info, name).parse::<u64>().ok()).sum::<Option<u64>>();
        Some(HotFigures { bytes: sum("used_memory")?, keys, evicted: sum("evicted_keys")? })
    }

    /// What it holds for one digest, for `lookup`.
    pub(crate) async fn peek(&self, digest: Digest) -> Option<Cached> {
        self.get(vec![digest]).await.pop().flatten()
    }
}

impl Inner {
    fn failed(&self, why: &str) {
        self.metrics.hot_error();
        if self.breaker.open(why) {
            tracing::warn!(why, "bypassing Redis until it accepts writes again");
        }
    }

    /// Goes wherever the address leads by now: who answered until then may be no primary any more.
    async fn reconnect(&self) {
        match tokio::time::timeout(RECONNECT_TIMEOUT, self.place.connect()).await {
            Ok(Ok(line)) => self.line.store(Some(Arc::new(line))),
            Ok(Err(error)) => self.failed(&chain(&error)),
            Err(_) => self.failed("timed out connecting to Redis"),
        }
    }
}

/// Whether the server itself refused, for good until somebody or something changes it: it is a replica now, cannot write its snapshots, loads them, or
/// has other rights for us. Only a full memory is no such reason: what is there can be read.
fn takes_no_writes(error: &redis::RedisError) -> bool {
    error.code().is_some_and(|code| code != "OOM")
}

/// Asks again and again whether Redis is well, by a write that changes nothing: without it an idle instance would not know, and a Redis that answers
/// look-ups but takes no writes would count as well.
async fn probe(inner: Arc<Inner>, stop: CancellationToken) {
    if inner.line.load().is_none() {
        inner.reconnect().await;
    }
    loop {
        tokio::select! {
            () = tokio::time::sleep(pause()) => {}
            () = stop.cancelled() => return,
        }
        let Some(line) = inner.line.load_full() else {
            inner.reconnect().await;
            continue;
        };
        let mut command = redis::cmd("DEL");
        command.arg(keys::probe_keys(&inner.prefix, matches!(*line, Line::Cluster(_))));
        let lost = match tokio::time::timeout(PROBE_TIMEOUT, line.ask::<()>(&command)).await {
            Ok(Ok(())) => {
                if inner.breaker.close() {
                    tracing::info!("Redis is available");
                }
                false
            }
            Ok(Err(error)) => {
                inner.failed(&chain(&error));
                takes_no_writes(&error) || inner.place.moves()
            }
            Err(_) => {
                inner.failed("timed out waiting for Redis");
                inner.place.moves()
            }
        };
        if lost {
            inner.reconnect().await;
        }
    }
}

/// Jittered, so that instances do not probe in step.
fn pause() -> Duration {
    Duration::from_millis(rand::random_range(750..1250))
}

async fn look_up(inner: Arc<Inner>, mut asked: mpsc::Receiver<LookUp>, stop: CancellationToken) {
    let trips = Arc::new(Semaphore::new(TRIPS));
    loop {
        watched::point("hot-look-up");
        let Ok(trip) = Arc::clone(&trips).acquire_owned().await else { return };
        let mut batch = Vec::new();
        tokio::select! {
            n = asked.recv_many(&mut batch, ASKS_A_TRIP) => if n == 0 { return },
            () = stop.cancelled() => return,
        }
        let inner = Arc::clone(&inner);
        watched::spawn_call("hot-trip", async move {
            watched::point("hot-trip");
            let values = ask(&inner, &batch).await;
            drop(trip);
            let mut values = values.into_iter();
            for (digests, tell) in batch {
                let _ = tell.send(values.by_ref().take(digests.len()).collect());
            }
        });
    }
}

/// One MGET for all that share a trip.
async fn ask(inner: &Inner, batch: &[LookUp]) -> Vec<Option<Cached>> {
    let digests: Vec<&Digest> = batch.iter().flat_map(|(digests, _)| digests).collect();
    let mut command = redis::cmd("MGET");
    for digest in &digests {
        command.arg(keys::record_key(&inner.prefix, digest));
    }
    let Some(line) = inner.line.load_full() else { return vec![None; digests.len()] };
    let asked = tokio::time::timeout(inner.budget, line.ask::<Vec<redis::Value>>(&command));
    let values = match asked.await {
        Ok(Ok(values)) if values.len() == digests.len() => values,
        other => {
            let why = match other {
                Ok(Ok(_)) => "Redis returned an unexpected number of values".to_owned(),
                Ok(Err(error)) => chain(&error),
                Err(_) => "timed out waiting for Redis".to_owned(),
            };
            inner.failed(&why);
            return vec![None; digests.len()];
        }
    };
    let decode = |(digest, value): (&Digest, redis::Value)| match value {
        redis::Value::BulkString(bytes) => {
            let cached = value::decode(digest, &bytes, &inner.secret);
            if cached.is_none() {
                inner.metrics.hot_forged();
            }
            cached
        }
        _ => None,
    };
    let values: Vec<Option<Cached>> = digests.into_iter().zip(values).map(decode).collect();
    inner.worth.learn(values.len(), values.iter().flatten().count());
    values
}

async fn write_back(inner: Arc<Inner>, mut waiting: mpsc::Receiver<Put>, stop: CancellationToken) {
    let mut batch = Vec::with_capacity(PUTS_A_TRIP);
    loop {
        batch.clear();
        tokio::select! {
            n = waiting.recv_many(&mut batch, PUTS_A_TRIP) => if n == 0 { return },
            () = stop.cancelled() => return,
        }
        let mut pipe = redis::Pipeline::with_capacity(batch.len());
        for put in &batch {
            match put {
                Put::Record(digest, cached, now_ms) => {
                    let ttl = (cached.record.expires_ms.saturating_sub(*now_ms)).min(inner.ttl_max_ms);
                    if ttl > 0 {
                        let value = value::encode(digest, cached, &inner.secret);
                        let key = keys::record_key(&inner.prefix, digest);
                        let mut command = redis::Cmd::with_capacity(5, key.len() + value.len() + 32);
                        command.arg("SET").arg(key).arg(value).arg("PX").arg(ttl);
                        pipe.add_command(command);
                    }
                }
                Put::Forget(digests) => {
                    for digest in digests {
                        pipe.cmd("DEL").arg(keys::record_key(&inner.prefix, digest));
                    }
                }
            }
        }
        let Some(line) = inner.line.load_full() else { continue };
        if let Err(error) = line.tell(&pipe).await {
            if takes_no_writes(&error) {
                inner.failed(&chain(&error));
            } else {
                tracing::debug!(error = chain(&error), "hot tier write failed");
                inner.metrics.hot_error();
            }
        }
        if batch.len() < PUTS_A_TRIP {
            tokio::time::sleep(PUTS_PAUSE).await;
        }
    }
}
