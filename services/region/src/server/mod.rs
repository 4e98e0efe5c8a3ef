//! The process lifecycle: start, serve, reload and drain.

mod error;
mod listener;
mod middleware;
mod reload;
mod routes;
mod setup;

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use actix_web::dev::ServerHandle;
use actix_web::web::Data;
use dedup_runtime::config::{Config, ProcessConfig};
use dedup_runtime::metrics::Metrics;
use dedup_runtime::shutdown::Shutdown;
use dedup_runtime::tls::Certificates;
use dedup_runtime::traces::Traces;
use dedup_store::longer_in_tests;
use dedup_store::watched;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use self::listener::{BoundServer, RouteSet, bind};
use self::setup::{build, read_membership};
use crate::service::Service;
use crate::telemetry::metrics::watch_certificate;

pub use self::error::ServeError;
pub use self::reload::Reread;
pub use self::setup::{durability, redis_settings};

/// The time allowed at shutdown for deregistering from the homes, and for flushing traces.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the service until SIGINT or SIGTERM, and returns the exit code.
///
/// SIGHUP reloads the configuration with `reread`. The bound addresses are written to `ready_file` as JSON.
/// `state_dir` records how far each home's database had advanced, so that the instance notices if one is restored from a backup.
pub fn serve(config: Config, reread: Reread, ready_file: Option<PathBuf>, state_dir: Option<PathBuf>) -> Result<i32, ServeError> {
    // The store's tasks (batching, notifications, Redis) share this runtime. Each HTTP worker has its own single-threaded one.
    // It uses half the cores, leaving the rest to the HTTP workers and, on a small machine, to a local database.
    let threads = std::thread::available_parallelism().map_or(1, |n| (n.get() / 2).max(1));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().thread_name("store").build()?;
    runtime.block_on(run(config, reread, ready_file, state_dir))
}

async fn run(config: Config, reread: Reread, ready_file: Option<PathBuf>, state_dir: Option<PathBuf>) -> Result<i32, ServeError> {
    // Install the handler before the first wait, because an unhandled SIGHUP terminates the process.
    let hangup = signal(SignalKind::hangup())?;
    let shutdown = Shutdown::new();
    let stop = shutdown.token();
    let signals = watched::spawn_call("signals", {
        let shutdown = shutdown.clone();
        async move { shutdown.wait_for_signal().await }
    });
    let Some(membership) = read_membership(&config, &stop).await? else { return Ok(0) };
    // The store has its own cancellation token, so that it keeps running until the last request has finished.
    let store_stop = CancellationToken::new();
    let (service, console) = build(&config, membership, state_dir, &store_stop)?;
    let telemetry = Telemetry { metrics: service.metrics.clone(), traces: service.traces.clone() };
    let (service, console) = (Data::new(service), Data::new(console));

    let tls = config.tls.as_ref().map(Certificates::read).transpose()?;
    let admin_tls = tls.as_ref().filter(|_| config.tls.as_ref().is_some_and(|tls| tls.admin));
    let admin = config.process.admin_listen.map(|addr| bind(&config, &service, &console, addr, RouteSet::Admin, admin_tls)).transpose()?;
    let paths = if admin.is_some() { RouteSet::Api } else { RouteSet::Both };
    let BoundServer { server, addr, socket } = bind(&config, &service, &console, config.process.listen, paths, tls.as_ref())?;
    let addrs = (addr, admin.as_ref().map(|admin| admin.addr));
    if let Some(file) = ready_file {
        write_ready(&file, &addrs)?;
    }
    tracing::info!(listen = %addrs.0, admin = addrs.1.map(|a| a.to_string()), "listening");
    watched::spawn("become-ready", become_ready(service.clone()));
    if let Some(certificates) = tls {
        watch_certificate(&service.metrics.meter("dedup"), &config.process.region, &certificates);
        watched::spawn("certificates", reload::certificates(certificates));
    }
    watched::spawn("issuer", reload::issuer(service.clone()));
    watched::spawn("reload", reload::on_hangup(hangup, config.clone(), reread, service.clone()));
    // Exit when an essential task fails, so that the process manager restarts the service.
    watched::spawn("watch", {
        let shutdown = shutdown.clone();
        async move {
            watched::wait_for_panic().await;
            shutdown.trigger();
        }
    });
    let handle = server.handle();
    watched::spawn("drain", drain_on_stop(service.clone(), stop.clone(), handle, socket, config.process.clone()));
    let admin = admin.map(|BoundServer { server, .. }| (server.handle(), watched::spawn_call("admin", server)));
    server.await?;
    if let Some((handle, running)) = admin {
        // The admin listener stops last, so that readiness checks get a response until the end.
        handle.stop(false).await;
        let _ = running.await;
    }
    service.recorder.stop().await;
    store_stop.cancel();
    service.store.wait_until_deregistered(longer_in_tests(SHUTDOWN_TIMEOUT)).await;
    tracing::info!("stopped");
    signals.abort();
    telemetry.flush().await;
    Ok(i32::from(watched::has_panicked()))
}

/// The exporters to flush at shutdown.
struct Telemetry {
    metrics: Metrics,
    traces: Option<Traces>,
}

impl Telemetry {
    /// Flushes pending telemetry. An unreachable collector delays the exit only briefly and does not change the exit code.
    async fn flush(self) {
        let pushed = tokio::task::spawn_blocking(move || {
            if let Some(traces) = &self.traces {
                traces.shutdown(SHUTDOWN_TIMEOUT);
            }
            if let Err(error) = self.metrics.shutdown() {
                tracing::warn!(error = %error, "failed to push metrics at shutdown");
            }
        });
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT * 2, pushed).await;
    }
}

/// The bound addresses of the API listener, and of the admin listener if there is one.
type Addrs = (SocketAddr, Option<SocketAddr>);

fn write_ready(file: &std::path::Path, addrs: &Addrs) -> Result<(), std::io::Error> {
    let text = serde_json::json!({ "listen": addrs.0, "admin_listen": addrs.1 }).to_string();
    dedup_runtime::whole_file::write(file, &text)
}

/// Lets requests proceed once the first attempt to connect to each home has finished, successfully or not.
async fn become_ready(service: Data<Service>) {
    while !service.store.homes().health().iter().all(|home| home.tried) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let topics = service.store.topics();
    service.decision_metrics.start_at_zero(&topics.names().iter().filter_map(|name| topics.known(name)).collect::<Vec<_>>());
    let _ = service.has_started.set(());
    tracing::info!("ready");
}

/// Fails readiness checks, then stops accepting connections, and then finishes the requests in progress.
async fn drain_on_stop(service: Data<Service>, stop: CancellationToken, handle: ServerHandle, socket: TcpListener, config: ProcessConfig) {
    stop.cancelled().await;
    tracing::info!("draining");
    service.drain.run(socket, Duration::from_millis(config.drain_ms), Duration::from_millis(config.shutdown_grace_ms)).await;
    service.waiting.shut_down();
    handle.stop(true).await;
}
