//! Starts the proxy's HTTP servers, and drains them at shutdown.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use actix_web::dev::{Server, Service as _};
use actix_web::http::ConnectionType;
use actix_web::rt::net::TcpStream;
use actix_web::web::{self, Data, ServiceConfig};
use actix_web::{App, HttpResponse, HttpServer};
use dedup_client::{Error, RecordRef};
use dedup_runtime::Environment;
use dedup_runtime::config::TelemetryConfig;
use dedup_runtime::drain::Drain;
use dedup_runtime::metrics::{CONTENT_TYPE, Identity, Metrics, MetricsError, SERIES_MAX_DEFAULT};
use dedup_runtime::{Shutdown, open_files, unread, whole_file};
use dedup_store::{chain, longer_in_tests, watched};
use hyper::header::HeaderName;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use crate::backend::Backend;
use crate::caller::Caller;
use crate::claims::ClaimClient;
use crate::connections::Connections;
use crate::handler::handle;
use crate::metrics::Instruments;
use crate::service_check;
use crate::settings::Settings;
use crate::state::Proxy;

/// The maximum number of open client connections.
const CONNECTIONS_MAX: usize = 25_000;
const ADMIN_CONNECTIONS_MAX: usize = 64;
/// A connection's file descriptors: the sockets to the client, the backend and the dedup service.
const FILES_PER_CONNECTION: usize = 3;
/// How long a client may take to send its request's head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client may stop reading its response before it is disconnected.
const WRITE_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// An error that prevents the proxy from starting or running.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The backend's URL is invalid, or TLS cannot be set up.
    #[error("--upstream: {0}")]
    Upstream(String),
    /// The name of the header that identifies the caller is invalid.
    #[error("--caller-header: {0:?} is not a valid header name")]
    CallerHeader(String),
    /// The keys' home region is missing or unknown.
    #[error("--region: {0}")]
    Region(String),
    /// The topic cannot be used.
    #[error("cannot use topic {topic}: {why}")]
    Topic {
        /// The topic's name.
        topic: String,
        /// The reason.
        why: String,
    },
    /// An address could not be listened on.
    #[error("cannot listen on {addr}")]
    Listen {
        /// The address.
        addr: SocketAddr,
        /// The error from binding it.
        #[source]
        source: std::io::Error,
    },
    /// The metrics could not be initialized.
    #[error("cannot initialize metrics")]
    Metrics(#[from] MetricsError),
    /// Any other I/O error.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// Runs the proxy until SIGINT or SIGTERM, and returns the exit code.
///
/// # Errors
/// The proxy cannot start.
pub fn serve(settings: Settings) -> Result<i32, ServeError> {
    // Requests with an idempotency key run on this runtime. Others stay on the HTTP worker that received them.
    let threads = std::thread::available_parallelism().map_or(1, |n| (n.get() / 2).max(1));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().thread_name("requests").build()?;
    runtime.block_on(run(settings))
}

async fn run(mut settings: Settings) -> Result<i32, ServeError> {
    if let Some(name) = settings.caller.as_ref().map(Caller::header).filter(|name| HeaderName::try_from(*name).is_err()) {
        return Err(ServeError::CallerHeader(name.to_owned()));
    }
    let region = resolve_region(&mut settings).await?;
    let shutdown = Shutdown::new();
    let identity = Identity { region: &region, instance: &settings.instance, version: env!("CARGO_PKG_VERSION") };
    let metrics = Metrics::new(identity, &TelemetryConfig::from_environment(&Environment::of_process()), SERIES_MAX_DEFAULT)?;
    let meter = metrics.meter("dedup-proxy");
    let proxy = Arc::new(Proxy {
        claims: ClaimClient::new(settings.service.clone(), settings.rules.topic.clone(), settings.instance.clone()),
        backend: Backend::new(&settings).map_err(ServeError::Upstream)?,
        metrics: Instruments::new(&meter, &region, settings.key_source.is_webhook()),
        in_flight_slots: Arc::new(Semaphore::new(settings.in_flight)),
        late_slots: Arc::new(Semaphore::new(settings.in_flight)),
        body_budget: Arc::new(Semaphore::new(settings.in_flight.saturating_mul(settings.rules.request_bytes).min(Semaphore::MAX_PERMITS))),
        tasks: TaskTracker::new(),
        runtime: Handle::current(),
        drain: Drain::default(),
        token_rejected: AtomicBool::new(false),
        settings,
    });
    proxy.metrics.watch(&meter, &proxy, Proxy::load);
    let settings = &proxy.settings;
    let data = Data::from(Arc::clone(&proxy));
    let metrics_data = Data::new(metrics.clone());
    let (admin_socket, socket) = (listen_on(settings.admin_listen)?, listen_on(settings.listen)?);
    let (admin_listen, listen) = (admin_socket.local_addr()?, socket.local_addr()?);
    let admin =
        http_server(&data, admin_socket, 1, ADMIN_CONNECTIONS_MAX, move |c| _ = c.app_data(metrics_data.clone()).configure(admin_routes))?;
    let workers = std::thread::available_parallelism().map_or(2, usize::from);
    let connections = open_files::fit_connections(CONNECTIONS_MAX, FILES_PER_CONNECTION, ADMIN_CONNECTIONS_MAX);
    let server = http_server(&data, socket.try_clone()?, workers, connections, |c| _ = c.default_service(web::to(handle)))?;
    if let Some(file) = &settings.ready_file {
        whole_file::write(file, &json!({ "listen": listen, "admin_listen": admin_listen }).to_string())?;
    }
    tracing::info!(%listen, %admin_listen, region, "listening");
    let (handle, admin_handle) = (server.handle(), admin.handle());
    let admin = watched::spawn_call("admin", admin);
    let server = watched::spawn_call("server", server);
    tokio::select! {
        received = shutdown.wait_for_signal() => { received?; }
        _ = watched::wait_for_panic() => {}
        () = service_check::run(&proxy) => {}
    }
    // Fail readiness checks, then stop accepting connections, then finish the requests in progress.
    proxy.drain.run(socket, settings.drain, settings.grace).await;
    let until = Instant::now() + settings.grace;
    handle.stop(true).await;
    _ = server.await;
    proxy.tasks.close();
    if tokio::time::timeout_at(until.into(), proxy.tasks.wait()).await.is_err() {
        tracing::warn!(left = proxy.tasks.len(), "shutdown timed out with requests in progress; their leases will expire");
    }
    admin_handle.stop(false).await;
    _ = admin.await;
    tracing::info!("stopped");
    Ok(i32::from(watched::has_panicked()))
}

/// Returns the keys' home region. Also checks that the topic suits the proxy, if the service is reachable.
async fn resolve_region(settings: &mut Settings) -> Result<String, ServeError> {
    let rules = &settings.rules;
    let topic = match settings.service.get_topic(&rules.topic).await {
        Ok(topic) => Some(topic.policy),
        Err(Error::Problem(problem)) if problem.status < 500 => {
            let why = problem.detail.unwrap_or(problem.code);
            return Err(ServeError::Topic { topic: rules.topic.clone(), why });
        }
        Err(error) => {
            tracing::warn!(error = chain(&error), "failed to fetch the topic from the dedup service");
            None
        }
    };
    if topic.as_ref().is_some_and(|topic| topic.keys.as_deref() == Some("issued")) {
        let why = "it accepts only issued keys, but clients of the proxy generate their own".into();
        return Err(ServeError::Topic { topic: rules.topic.clone(), why });
    }
    if settings.key_source.is_webhook() && topic.as_ref().is_some_and(|topic| topic.max_attempts.is_some_and(|limit| limit > 0)) {
        let why = "rejected webhook deliveries would use up its max_attempts; remove that setting".into();
        return Err(ServeError::Topic { topic: rules.topic.clone(), why });
    }
    if let (Some(_), Some(region)) = (&topic, &rules.region) {
        // Look up an arbitrary key, only to learn whether the service knows its region prefix.
        let any = RecordRef::new(format!("{region}:any"));
        if let Err(Error::Problem(problem)) = settings.service.lookup(&rules.topic, &any).await
            && problem.code == "unknown-region"
        {
            return Err(ServeError::Region(problem.detail.unwrap_or(problem.code)));
        }
    }
    // A topic with a `pinned_region` needs no key prefix. Like the HTTP middlewares, the proxy then adds one only if it is configured.
    if let (Some(pinned), None) = (topic.as_ref().and_then(|topic| topic.pinned_region()), &rules.region) {
        return Ok(pinned.to_owned());
    }
    let default = || match topic {
        Some(topic) => topic.default_region.ok_or("required because the topic has no default_region or pinned_region"),
        None => Err(
            "required because the topic's default_region could not be fetched; for a pinned topic, start the dedup service first instead",
        ),
    };
    let region = rules.region.clone().map_or_else(default, Ok).map_err(|why| ServeError::Region(why.to_owned()))?;
    settings.rules.region = Some(region.clone());
    Ok(region)
}

fn listen_on(addr: SocketAddr) -> Result<TcpListener, ServeError> {
    TcpListener::bind(addr).map_err(|source| ServeError::Listen { addr, source })
}

fn http_server(
    proxy: &Data<Proxy>,
    listener: TcpListener,
    workers: usize,
    connections: usize,
    routes: impl Fn(&mut ServiceConfig) + Clone + Send + 'static,
) -> Result<Server, ServeError> {
    let (grace, proxy) = (proxy.settings.grace, proxy.clone());
    let open = Arc::new(Connections::new(connections));
    let tracked = Arc::clone(&open);
    let app = move || {
        let (proxy, open, pool) = (proxy.clone(), Arc::clone(&open), Data::new(proxy.backend.worker_pool()));
        App::new().app_data(proxy.clone()).app_data(pool).configure(routes.clone()).wrap_fn(move |request, inner| {
            let (proxy, open, response) = (proxy.clone(), Arc::clone(&open), inner.call(request));
            async move {
                let mut response = response.await?;
                if proxy.drain.has_begun() || open.are_near_limit() {
                    response.response_mut().head_mut().set_connection_type(ConnectionType::Close);
                }
                Ok(response)
            }
        })
    };
    let server = HttpServer::new(app)
        .workers(workers)
        .max_connections((connections / workers).max(1))
        .client_request_timeout(longer_in_tests(HEAD_TIMEOUT))
        // Longer than the idle time of common clients and balancers, so that they close first.
        .keep_alive(Duration::from_secs(75))
        .client_disconnect_timeout(Duration::from_secs(1))
        .shutdown_timeout(grace.as_secs())
        .on_connect(move |connection, data| {
            tracked.track(data);
            if let Some(stream) = connection.downcast_ref::<TcpStream>()
                && let Err(error) = unread::bound(stream, WRITE_STALL_TIMEOUT)
            {
                tracing::debug!(%error, "failed to set socket limits on a connection");
            }
        })
        .tcp_nodelay(true)
        .disable_signals()
        .listen(listener)?;
    Ok(server.run())
}

fn admin_routes(c: &mut ServiceConfig) {
    c.route("/healthz", web::get().to(async || HttpResponse::Ok().json(json!({ "status": "alive" }))))
        .route("/healthz", web::head().to(HttpResponse::Ok))
        .route("/readyz", web::head().to(readyz))
        .route("/readyz", web::get().to(readyz))
        .route("/metrics", web::get().to(scrape));
}

async fn readyz(proxy: Data<Proxy>) -> HttpResponse {
    proxy.drain.record_readiness_check();
    let (mut response, status) = if proxy.drain.has_begun() {
        (HttpResponse::ServiceUnavailable(), "draining")
    } else if proxy.token_rejected.load(Ordering::Relaxed) {
        (HttpResponse::ServiceUnavailable(), "unauthenticated")
    } else {
        (HttpResponse::Ok(), "ready")
    };
    response.json(json!({ "status": status, "service": if proxy.claims.up() { "up" } else { "down" } }))
}

async fn scrape(metrics: Data<Metrics>) -> HttpResponse {
    match metrics.render() {
        Ok(text) => HttpResponse::Ok().content_type(CONTENT_TYPE).body(text),
        Err(error) => {
            tracing::error!(error = chain(&error), "failed to encode metrics");
            HttpResponse::InternalServerError().finish()
        }
    }
}
