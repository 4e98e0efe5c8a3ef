//! Background tasks that reload the configuration on SIGHUP, and refresh TLS certificates and JWT signing keys.

use std::sync::Arc;
use std::time::Duration;

use actix_web::web::Data;
use dedup_runtime::config::Config;
use dedup_runtime::tls::Certificates;
use dedup_runtime::{ConfigErrors, logs};
use dedup_store::chain;
use tokio::signal::unix::Signal;

use crate::live_config::LiveConfig;
use crate::service::Service;

/// Reads the configuration of this process again.
pub type Reread = Box<dyn Fn() -> Result<Config, ConfigErrors> + Send>;

/// Reloads the configuration on each SIGHUP. `config` is the configuration that the process started with.
pub async fn on_hangup(mut hangup: Signal, config: Config, reread: Reread, service: Data<Service>) {
    while hangup.recv().await.is_some() {
        let result = match reread() {
            Ok(newer) => apply(&config, &newer, &service).await.map_err(|error| chain(&error)),
            Err(errors) => Err(errors.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")),
        };
        service.edge_metrics.count_reload(result.is_ok());
        if let Err(why) = result {
            tracing::error!(why, "failed to reload configuration; keeping the current one");
        }
    }
}

/// How often the files of `[tls]` are checked for changes.
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Reloads the certificates when their files change. New connections then use them.
pub async fn certificates(certificates: Arc<Certificates>) {
    loop {
        tokio::time::sleep(CERTIFICATE_CHECK_INTERVAL).await;
        let files = Arc::clone(&certificates);
        match tokio::task::spawn_blocking(move || files.refresh()).await {
            Ok(Ok(true)) => tracing::info!(days_left = certificates.time_left().as_secs() / 86_400, "TLS certificates reloaded"),
            Ok(Err(error)) => tracing::error!(error = %error, "failed to reload TLS certificates; keeping the current ones"),
            Ok(Ok(false)) | Err(_) => {}
        }
    }
}

/// How often the issuer's keys are refreshed, in addition to fetches for unknown key ids.
const KEY_REFRESH_INTERVAL: Duration = Duration::from_secs(300);

/// Periodically refreshes the keys of the currently configured issuer.
pub async fn issuer(service: Data<Service>) {
    loop {
        let issuer = service.live_config.load().issuer.clone();
        if let Some(issuer) = issuer {
            issuer.refresh().await;
        }
        tokio::time::sleep(KEY_REFRESH_INTERVAL).await;
    }
}

async fn apply(config: &Config, newer: &Config, service: &Service) -> Result<(), reqwest::Error> {
    let mut needs_restart = config.needs_restart(newer);
    let previous = service.live_config.load_full();
    let mut live = LiveConfig::new(newer, Some(&previous))?;
    // Turning authentication on or off needs a restart, because the listeners and host checks depend on it. Keep the current
    // callers rather than those from startup, so that a token that was revoked in between stays revoked.
    if config.requires_authentication() != newer.requires_authentication() {
        needs_restart.push("callers".to_owned());
        live.callers = Arc::clone(&previous.callers);
        live.issuer.clone_from(&previous.issuer);
    }
    if let Some(issuer) = &live.issuer {
        // Fetch the keys before activating the issuer, so that its callers do not get `issuer-unavailable`.
        issuer.prepare().await;
    }
    logs::set_level(&newer.log.level);
    service.live_config.store(Arc::new(live));
    tracing::info!(callers = newer.callers.len(), level = newer.log.level, "configuration reloaded");
    if !needs_restart.is_empty() {
        tracing::warn!(settings = needs_restart.join(", "), "restart required to apply changed settings");
    }
    Ok(())
}
