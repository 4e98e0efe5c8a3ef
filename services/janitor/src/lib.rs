//! The janitor process, which maintains one region's homes (Postgres databases): it rotates partitions, archives old keys and removes
//! expired ones.
//!
//! Several janitors may run. In each home, the one whose connection holds an advisory lock is the leader, and the others wait.
//! A janitor can be killed at any point without leaving partial work, and the next leader continues.
//!
//! Architecture invariant: this crate contains no SQL. `dedup_store` decides which tasks are due and runs them.

use std::time::Duration;

use dedup_runtime::Config;
use dedup_runtime::config::{HomeConfig, JanitorConfig};
use dedup_runtime::shutdown::Shutdown;
use dedup_store::janitor::{ArchiveSettings, Failpoint, HomeConnection, Janitor, JanitorSettings, TaskError};
use dedup_store::{ConnectError, HomeLogin, PgTarget, chain, check_same_copy, watched};
use tokio_util::sync::CancellationToken;

/// An error that prevents the janitor from starting, or stops it.
#[derive(Debug, thiserror::Error)]
pub enum JanitorError {
    /// A home's connection settings are invalid.
    #[error("cannot use homes.{home}.postgres")]
    Target {
        /// The name of the home.
        home: String,
        /// The cause.
        #[source]
        source: ConnectError,
    },
    /// A home's janitor panicked.
    #[error("the task {0:?} panicked")]
    Panicked(&'static str),
    /// A connection or query to a home failed. The running janitor retries instead of returning this error.
    #[error("home {home}")]
    Home {
        /// The name of the home.
        home: String,
        /// The cause.
        #[source]
        source: TaskError,
    },
}

/// The delay before reconnecting to a home.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Converts the `[janitor]` settings. A segment is a Postgres partition of recent keys, an archive holds compacted older keys, and the
/// layout is the set of both that lookups search. `filter_*` configures their Bloom filters.
fn settings(config: &Config) -> JanitorSettings {
    let (has_other_homes, config) = (config.homes.len() > 1, &config.janitor);
    let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    JanitorSettings {
        archive: ArchiveSettings {
            segment_ms: signed(config.segment_ms),
            filter_fpr: config.filter_fpr_ppm as f64 / 1e6,
            has_other_homes,
            layout_pause: Duration::from_millis(config.layout_pause_ms),
        },
        pause: Duration::from_millis(config.pause_ms),
        segment_rows: signed(config.segment_rows),
        segments_ahead: signed(config.segments_ahead),
        archive_after_ms: signed(config.warm_ms),
        filter_build_bytes: config.filter_build_bytes,
        drop_margin_ms: signed(config.drop_margin_ms),
        pause_after_clock_jump: Duration::from_millis(config.clock_hold_ms),
        max_caller_transaction_ms: signed(config.max_caller_transaction_ms),
        forgets_keep_ms: signed(config.forgets_keep_ms),
        audit_keep_ms: signed(config.audit_keep_ms),
        jobs_keep_ms: signed(config.jobs_keep_ms),
    }
}

/// Returns a home's address with the janitor's login.
pub fn target(home: &HomeConfig, janitor: &JanitorConfig) -> Result<PgTarget, JanitorError> {
    PgTarget::parse(&home.postgres, None)
        .and_then(|target| target.with_user(&janitor.user, janitor.password.as_ref()).with_password_file(janitor.password_file.as_deref()))
        .map_err(|source| JanitorError::Target { home: home.name.clone(), source })
}

/// Returns the janitor's login for each home of the region.
///
/// # Errors
/// Fails if a home's connection settings are invalid.
pub fn logins(config: &Config) -> Result<Vec<HomeLogin>, JanitorError> {
    config.own_homes().map(|home| Ok(HomeLogin { name: home.name.clone(), service: target(home, &config.janitor)?, owner: None })).collect()
}

/// Maintains the region's homes until SIGINT or SIGTERM. `on_failpoint` is called at each step where a test may kill the process.
///
/// # Errors
/// Fails if a home's connection settings are invalid, or a task panics. An unreachable home is retried.
pub async fn run(config: &Config, on_failpoint: Failpoint) -> Result<(), JanitorError> {
    let shutdown = Shutdown::new();
    let mut tasks = Vec::new();
    let region_logins = logins(config)?;
    for login in &region_logins {
        let janitor = janitor(config, login, on_failpoint);
        tasks.push(watched::spawn("janitor", run_home(login.clone(), region_logins.clone(), janitor, shutdown.token())));
    }
    tokio::select! {
        result = shutdown.wait_for_signal() => if let Err(error) = result {
            tracing::error!(error = &error as &dyn std::error::Error, "failed to install signal handlers");
            shutdown.trigger();
        },
        _ = watched::wait_for_panic() => shutdown.trigger(),
    }
    for task in tasks {
        let _ = task.await;
    }
    if watched::has_panicked() {
        return Err(JanitorError::Panicked(watched::wait_for_panic().await));
    }
    tracing::info!("stopped");
    Ok(())
}

/// Connects to a home with the login in `target`. `on_failpoint` is as for [`run`].
///
/// # Errors
/// Fails if the connection fails, or the database is not the expected home.
pub async fn connect_to(
    target: &PgTarget,
    config: &Config,
    home: &HomeConfig,
    on_failpoint: Failpoint,
) -> Result<HomeConnection, JanitorError> {
    let failed = |source| JanitorError::Home { home: home.name.clone(), source };
    HomeConnection::open(target, &home.name, &home.region, settings(config).archive, on_failpoint).await.map_err(failed)
}

/// Returns the steps that are due in each home, without running them.
///
/// # Errors
/// Fails at the first home that cannot be queried.
pub async fn plan(config: &Config) -> Result<Vec<(String, Vec<String>)>, JanitorError> {
    let mut plans = Vec::new();
    for home in logins(config)? {
        let failed = |source| JanitorError::Home { home: home.name.clone(), source };
        plans.push((home.name.clone(), janitor(config, &home, |_| {}).plan().await.map_err(failed)?));
    }
    Ok(plans)
}

fn janitor(config: &Config, home: &HomeLogin, on_failpoint: Failpoint) -> Janitor {
    Janitor::new(home.service.clone(), &home.name, &config.process.region, settings(config), on_failpoint)
}

/// Runs a home's janitor until `stop`. Closing its connections rolls back whatever it is doing, and the next leader repeats that.
/// `region_logins` has the logins of all homes in the region.
async fn run_home(home: HomeLogin, region_logins: Vec<HomeLogin>, janitor: Janitor, stop: CancellationToken) {
    let reconnect_forever = async {
        loop {
            // A restore rehearsal runs on copies of homes, and its configuration may still name production homes. If any home of the region
            // is such a copy, do not maintain the production ones.
            let error = if let Err(error) = check_same_copy(std::slice::from_ref(&home), &region_logins).await {
                chain(&error)
            } else {
                let Err(error) = janitor.run().await;
                chain(&error)
            };
            tracing::warn!(home = home.name, error, "janitor failed; reconnecting");
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    };
    stop.run_until_cancelled(reconnect_forever).await;
}
