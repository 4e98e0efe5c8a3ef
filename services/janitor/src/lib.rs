//! The role `janitor`: the life of segments in one region.
//!
//! Several may run; at each home one leads, by an advisory lock of its connection, and the others wait. A janitor that is killed at any
//! point leaves nothing half done: the next one goes on.
//!
//! Architecture invariant: no SQL here. What is due and how it is done is the store's; this is the process around it.

use std::time::Duration;

use dedup_runtime::Config;
use dedup_runtime::config::{HomeConfig, JanitorConfig};
use dedup_runtime::shutdown::Shutdown;
use dedup_store::{ClockGuard, ConnectError, Janitor, JanitorError, JanitorSettings, PgTarget, chain, watched};
use tokio_util::sync::CancellationToken;

/// Why it did not start.
#[derive(Debug, thiserror::Error)]
pub enum TendError {
    /// A home's connection string.
    #[error("cannot use homes.{home}.postgres")]
    Target {
        /// Which home.
        home: String,
        /// Why.
        #[source]
        source: ConnectError,
    },
    /// A home's janitor panicked.
    #[error("the task {0:?} panicked")]
    Panicked(&'static str),
    /// A home could not be asked (dry run only: otherwise it is tried again).
    #[error("home {home}")]
    Home {
        /// Which home.
        home: String,
        /// Why.
        #[source]
        source: JanitorError,
    },
}

/// After a failure.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

fn settings(config: &Config) -> JanitorSettings {
    let (has_other_homes, config) = (config.homes.len() > 1, &config.janitor);
    let ms = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    JanitorSettings {
        segment_ms: ms(config.segment_ms),
        segment_rows: ms(config.segment_rows),
        ahead: ms(config.segments_ahead),
        warm_ms: ms(config.warm_ms),
        filter_fpr: config.filter_fpr_ppm as f64 / 1e6,
        filter_build_bytes: config.filter_build_bytes,
        drop_margin_ms: ms(config.drop_margin_ms),
        layout_pause: Duration::from_millis(config.layout_pause_ms),
        clock_hold: Duration::from_millis(config.clock_hold_ms),
        clock: ClockGuard::default(),
        max_caller_ms: ms(config.max_caller_transaction_ms),
        forgets_ms: ms(config.forgets_keep_ms),
        audit_ms: ms(config.audit_keep_ms),
        jobs_ms: ms(config.jobs_keep_ms),
        has_other_homes,
    }
}

/// Returns a home's address with the janitor's login.
pub fn target(home: &HomeConfig, janitor: &JanitorConfig) -> Result<PgTarget, TendError> {
    PgTarget::parse(&home.postgres, None)
        .and_then(|target| target.with_user(&janitor.user, janitor.password.as_ref()).with_password_file(janitor.password_file.as_deref()))
        .map_err(|source| TendError::Target { home: home.name.clone(), source })
}

/// Tends the region's homes until SIGINT or SIGTERM. `reached` is told of each named point on the way.
///
/// # Errors
/// The configuration cannot be used. A home that cannot be reached is tried again.
pub async fn tend(config: &Config, reached: fn(&'static str)) -> Result<(), TendError> {
    let shutdown = Shutdown::new();
    let mut tasks = Vec::new();
    for home in config.own_homes() {
        let (pause, target) = (Duration::from_millis(config.janitor.pause_ms), target(home, &config.janitor)?);
        tasks.push(watched::spawn("janitor", tend_home(home.clone(), settings(config), pause, target, reached, shutdown.token())));
    }
    tokio::select! {
        heard = shutdown.wait_for_signal() => if let Err(error) = heard {
            tracing::error!(error = &error as &dyn std::error::Error, "failed to install signal handlers");
            shutdown.trigger();
        },
        _ = watched::broken() => shutdown.trigger(),
    }
    for task in tasks {
        let _ = task.await;
    }
    if watched::is_broken() {
        return Err(TendError::Panicked(watched::broken().await));
    }
    tracing::info!("stopped");
    Ok(())
}

/// Connects to a home with the given login. `reached` is called with the name of each failpoint.
///
/// # Errors
/// No connection, or another home.
pub async fn connect_to(target: &PgTarget, config: &Config, home: &HomeConfig, reached: fn(&'static str)) -> Result<Janitor, TendError> {
    let failed = |source| TendError::Home { home: home.name.clone(), source };
    Janitor::connect(target, &home.name, &home.region, settings(config), reached).await.map_err(failed)
}

/// What would be done at each home now.
///
/// # Errors
/// The first home that cannot be asked.
pub async fn plan(config: &Config) -> Result<Vec<(String, Vec<String>)>, TendError> {
    let mut plans = Vec::new();
    for home in config.own_homes() {
        let failed = |source| TendError::Home { home: home.name.clone(), source };
        let janitor = connect_to(&target(home, &config.janitor)?, config, home, |_| {}).await?;
        plans.push((home.name.clone(), janitor.plan().await.map_err(failed)?));
    }
    Ok(plans)
}

/// All connections share `settings`, so that a clock step is noticed across them.
async fn tend_home(
    home: HomeConfig,
    settings: JanitorSettings,
    pause: Duration,
    target: PgTarget,
    reached: fn(&'static str),
    stop: CancellationToken,
) {
    while !stop.is_cancelled() {
        let ended = tokio::select! {
            ended = follow(&home, settings.clone(), pause, &target, reached) => ended,
            // Whatever it is doing is rolled back when the connection closes, and done by whoever leads next.
            () = stop.cancelled() => return,
        };
        if let Err(error) = ended {
            tracing::warn!(home = %home.name, error = chain(&error), "janitor failed; reconnecting");
        }
        tokio::select! {
            () = tokio::time::sleep(PAUSE_AFTER_FAILURE) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// One connection's life.
async fn follow(
    home: &HomeConfig,
    settings: JanitorSettings,
    pause: Duration,
    target: &PgTarget,
    reached: fn(&'static str),
) -> Result<(), JanitorError> {
    let mut janitor = Janitor::connect(target, &home.name, &home.region, settings, reached).await?;
    while !janitor.lead().await? {
        tokio::time::sleep(pause.min(Duration::from_secs(1))).await;
    }
    tracing::info!(home = %home.name, "became leader");
    loop {
        watched::point("janitor");
        let round = janitor.round().await?;
        for deed in &round.deeds {
            tracing::info!(home = %home.name, deed = %deed, "maintenance step completed");
        }
        if round.postponed {
            tracing::info!(home = %home.name, "maintenance postponed by an open transaction");
        }
        tokio::time::sleep(pause).await;
    }
}
