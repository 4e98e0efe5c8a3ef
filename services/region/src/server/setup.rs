//! Builds the service from its configuration.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dedup_core::{DeploymentId, Secret};
use dedup_runtime::config::{Config, HomeConfig, RedisConfig};
use dedup_runtime::metrics::{Identity, Metrics, MetricsError, SERIES_MAX_DEFAULT};
use dedup_runtime::traces::Traces;
use dedup_store::longer_in_tests;
use dedup_store::{
    ConnectError, Durability, GaugePoller, HomeDescription, HomeLogin, HomeSettings, HotKind, HotSettings, HotTier, LocalTier, PgTarget,
    Store, StoreMetrics, StoreSettings, Survey,
};
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;

use super::error::ServeError;
use crate::console::Console;
use crate::http::backpressure::UnsentResponses;
use crate::http::connections::Connections;
use crate::live_config::LiveConfig;
use crate::service::{Service, ServiceParts};
use crate::stats::recorder::Recorder;
use crate::telemetry::metrics::{DecisionMetrics, EdgeMetrics, GaugeSources, watch_http_load, watch_tiers};

/// File descriptors reserved per home besides its `connections`: for monitoring, operators' requests, delivering verdicts given in its
/// place during an outage, overlapping attempts to reconnect, and checks of its other hosts.
const OTHER_CONNECTIONS_PER_HOME: usize = 16;
/// File descriptors reserved for Redis: enough for a cluster's nodes while a new connection replaces the old one.
const REDIS_CONNECTIONS: usize = 32;

/// The deployment that an instance belongs to, and the secret with which that deployment hashes keys.
pub struct Membership {
    secret: Secret,
    /// `None` if all homes of the region were unreachable.
    deployment: Option<DeploymentId>,
}

/// Returns the deployment's id and secret. The secret comes from the configuration, or else from this region's home.
///
/// Without a configured secret, this waits for an unreachable home, and returns `None` if `stop` is cancelled meanwhile.
pub async fn read_membership(config: &Config, stop: &CancellationToken) -> Result<Option<Membership>, ServeError> {
    let configured = config.secret.as_ref().map(|s| Secret::new(*s.expose_bytes()));
    let home = config.own_homes().next().expect("checked when the configuration was read");
    let (target, table) = (target(home)?, config.home_table());
    let id = table.id_of(&home.name).expect("the table has every home");
    loop {
        let configured_secret_id = configured.as_ref().map(Secret::id);
        // A home's "hello" is its identity and settings. A database without the schema has none.
        match dedup_store::describe_home(&target).await {
            Ok(hello) => {
                let problems = match &hello {
                    None => vec![dedup_store::HomeProblem::NotMigrated],
                    Some(hello) => dedup_store::check_home(hello, &table, id, configured_secret_id, durability(config, home)),
                };
                // Wrong key prefixes are fatal, unless the home is outdated, as after a restore. The instance then starts, but the home
                // returns no verdicts while it is outdated.
                if let Some(problem) = problems.first()
                    && !(problems.iter().all(dedup_store::HomeProblem::is_about_prefixes) && is_outdated(config, home).await?)
                {
                    return Err(ServeError::OwnHome { home: home.name.clone(), why: problem.to_string() });
                }
                let deployment = own_deployment(config, hello.as_ref()).await?;
                let bytes: Option<[u8; 32]> = hello.and_then(|h| h.secret.try_into().ok());
                return Ok(configured.or_else(|| bytes.map(Secret::new)).map(|secret| Membership { secret, deployment }));
            }
            // With a configured secret, the service can start anyway and serve the keys of the other homes.
            Err(_) if configured.is_some() => {
                let deployment = own_deployment(config, None).await?;
                return Ok(configured.map(|secret| Membership { secret, deployment }));
            }
            Err(error) => {
                let mut why = dedup_store::chain(&error);
                if matches!(error, ConnectError::NoPassword(_) | ConnectError::PasswordRejected { .. }) {
                    why = format!("{why} ({})", home.password_env());
                }
                tracing::warn!(home = %home.name, why, "waiting for this region's home database to read the secret")
            }
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            () = stop.cancelled() => return Ok(None),
        }
    }
}

/// Returns the deployment of the region's homes. `first` is the first home's identity, which is already fetched. A copy made by
/// `dedup recover --as-copy` takes precedence, because the configuration for rehearsing a restore may still name production homes.
async fn own_deployment(config: &Config, first: Option<&HomeDescription>) -> Result<Option<DeploymentId>, ServeError> {
    let targets = config.own_homes().skip(1).map(target).collect::<Result<Vec<_>, _>>()?;
    let others = join_all(targets.iter().map(dedup_store::describe_home)).await;
    let hellos = first.into_iter().chain(others.iter().flatten().flatten());
    Ok(hellos.min_by_key(|hello| !hello.is_copy()).map(|hello| hello.deployment))
}

/// Whether the other homes know of a later state of `home`, or of its key prefixes, than it has, as after a restore from a backup.
async fn is_outdated(config: &Config, home: &HomeConfig) -> Result<bool, ServeError> {
    let homes = std::iter::once(home).chain(config.homes.iter().filter(|other| other.name != home.name));
    let logins = homes.map(|home| Ok(HomeLogin { name: home.name.clone(), service: target(home)?, owner: None }));
    // The survey reads each home's state, and merges their maps of which home owns each prefix. A suspension is a reason why a home must
    // not return verdicts.
    let survey = Survey::read(&logins.collect::<Result<Vec<_>, ServeError>>()?).await;
    let is_behind = |state: &dedup_core::HomeState| state.outdated_prefix(&survey.map).is_some();
    Ok(survey.suspension(&home.name).is_some() || survey.state(&home.name).is_some_and(is_behind))
}

/// Returns the connection settings for the region's Redis, which the store calls the hot tier.
pub fn redis_settings(redis: &RedisConfig) -> HotSettings {
    let kind = match &redis.sentinel {
        Some(primary) => HotKind::Sentinels { primary: primary.clone(), password: redis.sentinel_password.clone() },
        None if redis.cluster => HotKind::Cluster,
        None => HotKind::Server,
    };
    HotSettings {
        url: redis.url.clone(),
        kind,
        user: redis.user.clone(),
        password: redis.password.clone(),
        timeout: longer_in_tests(Duration::from_millis(redis.timeout_ms)),
        ttl_max: Duration::from_millis(redis.ttl_ms_max),
    }
}

/// Returns the durability checks that the configuration waives for a home.
pub fn durability(config: &Config, home: &HomeConfig) -> Durability {
    Durability {
        allow_weak: config.process.allow_weak_durability,
        durable_storage: home.durable_storage,
        standby_names_include_primary: home.standby_names_include_primary,
        has_several_hosts: target(home).is_ok_and(|target| target.host_count() > 1),
    }
}

fn target(home: &HomeConfig) -> Result<PgTarget, ServeError> {
    PgTarget::parse(&home.postgres, home.password.as_ref())
        .and_then(|target| target.with_password_file(home.password_file.as_deref()))
        .map_err(|source| ServeError::Target { home: home.name.clone(), source })
}

/// Starts the storage tiers (in-process cache, Redis and the homes), and returns the state that handlers share.
pub fn build(
    config: &Config,
    Membership { secret, deployment }: Membership,
    state_dir: Option<PathBuf>,
    stop: &CancellationToken,
) -> Result<(Service, Console), ServeError> {
    let identity = Identity { region: &config.process.region, instance: &config.process.instance, version: env!("CARGO_PKG_VERSION") };
    let series = SERIES_MAX_DEFAULT.max(config.telemetry.topics_max * config.homes.len() * 64);
    let metrics = Metrics::new(identity, &config.telemetry, series)?;
    let traces = Traces::start(identity, &config.telemetry).map_err(MetricsError::from)?;
    let meter = metrics.meter("dedup");
    let table = Arc::new(config.home_table());
    let settings = config.homes.iter().map(|h| {
        let target = target(h)?;
        for why in target.warnings() {
            tracing::warn!(home = %h.name, why, "problem with the home's connection settings");
        }
        Ok(HomeSettings { target, connections: h.connections, queue_items: h.queue_items, durability: durability(config, h) })
    });
    let settings = settings.collect::<Result<Vec<_>, ServeError>>()?;
    let store_metrics = StoreMetrics::new(&meter, &config.process.region, &table);
    let local = LocalTier::new(config.local.bytes);
    let hot = match &config.redis {
        None => None,
        Some(redis) => {
            let settings = redis_settings(redis);
            Some(HotTier::start(&settings, secret.clone(), store_metrics.clone(), stop.clone()).map_err(|e| ServeError::Redis(e.into()))?)
        }
    };
    // The instance must know that a key was forgotten for as long as Redis can still have it cached.
    let keep_forgets = Duration::from_millis(config.redis.as_ref().map_or(0, |r| r.ttl_ms_max)).max(Duration::from_secs(3600));
    let settings = StoreSettings {
        region: config.process.region.clone(),
        instance: config.process.instance.clone(),
        deployment,
        homes: settings,
        removed_homes: config.process.removed_homes.clone(),
        local: local.clone(),
        hot: hot.clone(),
        keep_forgets,
        filter_bytes: config.filters.bytes,
        state_dir,
    };
    let store = Store::start(Arc::clone(&table), secret, settings, &store_metrics, stop);
    // Polls the sizes and counts that the gauges report.
    let figures = GaugePoller::start(store.homes(), hot.clone(), stop);
    let region = config.process.region.clone();
    watch_tiers(
        &meter,
        &GaugeSources {
            region,
            homes: store.homes().clone(),
            fallbacks: store.fallbacks().clone(),
            local,
            hot,
            figures,
            filter_bytes_max: config.filters.bytes,
            topics_max: config.telemetry.topics_max,
        },
    );
    let decision_metrics = DecisionMetrics::start(&meter, &config.process.region, table, config.telemetry.topics_max);
    let (counters, failures) = (Arc::clone(&decision_metrics.unrecorded), Arc::clone(&decision_metrics.failures));
    let recorder = Recorder::start(store.clone(), counters, failures, &config.process.region, config.process.instance.clone());
    let console = Console::new(store.table());
    let stalled = Duration::from_millis(config.limits.stalled_ms);
    let home_files: usize = config.homes.iter().map(|home| home.connections + OTHER_CONNECTIONS_PER_HOME).sum();
    let connections = Arc::new(Connections::new(config.limits.open_connections, home_files + REDIS_CONNECTIONS, stalled));
    let unsent = Arc::new(UnsentResponses::new(config.limits.unsent_bytes));
    let waiting = Arc::default();
    watch_http_load(&meter, &config.process.region, &connections, &unsent, &waiting);
    let service = Service::new(ServiceParts {
        region: config.process.region.clone(),
        instance: config.process.instance.clone(),
        pin_new_topics: config.pinned_prefix(),
        store,
        live_config: ArcSwap::from_pointee(LiveConfig::new(config, None)?),
        deadline: Duration::from_millis(config.process.request_deadline_ms),
        decision_metrics,
        recorder,
        edge_metrics: EdgeMetrics::new(&meter, &config.process.region),
        metrics,
        metrics_on: config.telemetry.prometheus,
        metrics_open: !config.requires_authentication() || config.process.admin_listen.is_some(),
        traces,
        unsent,
        connections,
        waiting,
    });
    Ok((service, console))
}
