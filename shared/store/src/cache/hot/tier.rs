//! The settings and API of the Redis cache, and the state that its background tasks share.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use dedup_core::{DeploymentId, Digest, Secret};
use secrecy::SecretString;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::breaker::Breaker;
use super::connection::{Connection, Connector, info_field, rejects_writes};
use super::hit_rate::HitRate;
use super::reads::{self, Read};
use super::writes::{self, Write};
use super::{keys, positions, probe};
use crate::cache::cached::Cached;
use crate::metrics::StoreMetrics;
use crate::tools::chain::chain;
use crate::tools::watched;

/// While the queue is full, lookups count as misses.
const QUEUED_READS_MAX: usize = 4096;
/// While the queue is full, records are dropped, which only costs a later cache miss.
const QUEUED_WRITES_MAX: usize = 8192;

/// Redis connection settings.
#[derive(Debug, Clone)]
pub struct HotSettings {
    /// `redis://host:port[/db]` or `rediss://…`, without a password; sentinels and nodes of a cluster separated by commas.
    pub url: String,
    /// The deployment type.
    pub kind: HotKind,
    /// The ACL user, or `None` for the default user.
    pub user: Option<String>,
    /// Password.
    pub password: Option<SecretString>,
    /// A lookup that takes longer counts as a miss.
    pub timeout: Duration,
    /// Maximum time to live of a value.
    pub ttl_max: Duration,
}

/// The type of a Redis deployment.
#[derive(Debug, Clone)]
pub enum HotKind {
    /// One server.
    Server,
    /// A primary that is discovered through Sentinel.
    Sentinels {
        /// The primary's name in the Sentinel configuration.
        primary: String,
        /// The password of the sentinels themselves.
        password: Option<SecretString>,
    },
    /// Redis Cluster.
    Cluster,
}

/// The availability of Redis.
#[derive(Debug, Clone)]
pub struct HotHealth {
    /// Whether Redis is in use.
    pub up: bool,
    /// The error that caused it to be bypassed.
    pub why: Option<String>,
    /// When `up` last changed.
    pub since: Instant,
}

/// Statistics reported by Redis.
#[derive(Debug, Clone, Copy)]
pub struct HotFigures {
    /// Total memory in use.
    pub bytes: u64,
    /// Keys in the database, including those of other applications that share it.
    pub keys: u64,
    /// Keys evicted under memory pressure since Redis started.
    pub evicted: u64,
}

/// The region's Redis cache. Cheap to clone.
#[derive(Clone)]
pub struct HotTier {
    inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub connector: Connector,
    /// `None` until Sentinel or cluster discovery has succeeded.
    pub connection: ArcSwapOption<Connection>,
    pub secret: Secret,
    /// Set before the first home is used.
    deployment: OnceLock<DeploymentId>,
    pub ttl_max_ms: i64,
    pub timeout: Duration,
    breaker: Breaker,
    pub hit_rate: HitRate,
    reads: mpsc::Sender<Read>,
    writes: mpsc::Sender<Write>,
    pub metrics: StoreMetrics,
}

impl HotTier {
    /// Starts the tier, which connects in the background. Fails only if the URL is invalid.
    pub fn start(
        settings: &HotSettings,
        secret: Secret,
        metrics: StoreMetrics,
        stop: CancellationToken,
    ) -> Result<Self, redis::RedisError> {
        let connector = Connector::new(settings, settings.timeout)?;
        let connection = connector.lazy()?.map(Arc::new);
        let (writes, write_queue) = mpsc::channel(QUEUED_WRITES_MAX);
        let (reads, read_queue) = mpsc::channel(QUEUED_READS_MAX);
        let inner = Arc::new(Inner {
            connector,
            connection: ArcSwapOption::new(connection),
            deployment: OnceLock::new(),
            secret,
            ttl_max_ms: i64::try_from(settings.ttl_max.as_millis()).unwrap_or(i64::MAX),
            timeout: settings.timeout,
            breaker: Breaker::new(),
            hit_rate: HitRate::default(),
            reads,
            writes,
            metrics,
        });
        watched::spawn("hot-look-up", reads::run(Arc::clone(&inner), read_queue, stop.clone()));
        watched::spawn("hot-write-back", writes::run(Arc::clone(&inner), write_queue, stop.clone()));
        watched::spawn("hot-probe", probe::run(Arc::clone(&inner), stop));
        Ok(Self { inner })
    }

    /// Selects the deployment whose keys are used. Only the first call has an effect.
    pub(crate) fn use_deployment(&self, deployment: DeploymentId) {
        self.inner.deployment.get_or_init(|| deployment);
    }

    /// Whether a request to a nearby home should try Redis first.
    pub(crate) fn should_read(&self) -> bool {
        self.inner.hit_rate.should_read()
    }

    /// Returns the cached records in order, or all misses if Redis is unavailable. Concurrent lookups are batched.
    pub(crate) async fn get(&self, digests: Vec<Digest>) -> Vec<Option<Cached>> {
        let inner = &self.inner;
        let n = digests.len();
        if n == 0 || inner.breaker.is_open() {
            return vec![None; n];
        }
        let (sender, receiver) = oneshot::channel();
        if inner.reads.try_send((digests, sender)).is_err() {
            return vec![None; n];
        }
        tokio::time::timeout(inner.timeout, receiver).await.ok().and_then(Result::ok).unwrap_or_else(|| vec![None; n])
    }

    /// Queues a completed record for writing, without blocking. `now_ms` is home time.
    pub(crate) fn put(&self, digest: Digest, cached: Cached, now_ms: i64) {
        if self.inner.breaker.is_open() || self.inner.writes.try_send(Write::Record(digest, cached, now_ms)).is_err() {
            self.inner.metrics.hot_dropped();
        }
    }

    /// Deletes forgotten records. This is only cleanup: instances also validate each entry against the home's log of forgotten keys.
    pub(crate) async fn forget(&self, digests: Vec<Digest>) {
        let _ = self.inner.writes.send(Write::Forget(digests)).await;
    }

    /// Passes a home's stored position (how far its database has advanced) to `update`, and stores what that returns. Returns whether Redis
    /// responded.
    pub(crate) async fn sync_position(&self, first_home_id: uuid::Uuid, update: impl FnOnce(&[u8]) -> Option<Vec<u8>>) -> bool {
        let sync = positions::sync(&self.inner, first_home_id, update);
        !self.inner.breaker.is_open() && matches!(tokio::time::timeout(positions::TIMEOUT, sync).await, Ok(Ok(())))
    }

    /// Returns the current availability.
    pub fn health(&self) -> HotHealth {
        let (since, why) = self.inner.breaker.last_change();
        HotHealth { up: !self.inner.breaker.is_open(), why, since }
    }

    /// Returns the statistics, or `None` if Redis is unreachable or its ACL denies the commands.
    pub(crate) async fn figures(&self, timeout: Duration) -> Option<HotFigures> {
        let connection = self.inner.connection.load_full()?;
        let query = async { Ok::<_, redis::RedisError>((connection.info().await?, connection.query(&redis::cmd("DBSIZE")).await?)) };
        let (infos, keys) = tokio::time::timeout(timeout, query).await.ok()?.ok()?;
        let sum = |name: &str| infos.iter().map(|info| info_field(info, name).parse::<u64>().ok()).sum::<Option<u64>>();
        Some(HotFigures { bytes: sum("used_memory")?, keys, evicted: sum("evicted_keys")? })
    }

    /// Returns the cached record of one digest, for an operator's lookup.
    pub(crate) async fn peek(&self, digest: Digest) -> Option<Cached> {
        self.get(vec![digest]).await.pop().flatten()
    }
}

impl Inner {
    pub fn deployment(&self) -> DeploymentId {
        self.deployment.get().copied().unwrap_or(DeploymentId(self.secret.id()))
    }

    pub fn prefix(&self) -> String {
        keys::prefix(self.deployment())
    }

    pub fn is_bypassed(&self) -> bool {
        self.breaker.is_open()
    }

    pub fn record_failure(&self, why: &str) {
        self.metrics.hot_error();
        if self.breaker.open(why) {
            tracing::warn!(why, "bypassing Redis until it accepts writes again");
        }
    }

    pub fn record_successful_probe(&self) {
        if self.breaker.close() {
            tracing::info!("Redis is available");
        }
    }

    pub fn record_write_error(&self, error: &redis::RedisError) {
        if rejects_writes(error) {
            self.record_failure(&chain(error));
        } else {
            tracing::debug!(error = chain(error), "hot tier write failed");
            self.metrics.hot_error();
        }
    }
}
