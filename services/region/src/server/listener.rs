//! Binds one HTTP listener and selects its routes.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use actix_web::dev::{Server, Service as _};
use actix_web::web::{self, Data, ServiceConfig};
use actix_web::{App, HttpResponse, HttpServer};
use dedup_runtime::config::Config;
use dedup_runtime::tls::Certificates;
use futures_util::future::{Either, ready};

use super::error::ServeError;
use super::middleware::RequestState;
use super::routes::{documents, health_and_metrics, routes};
use crate::api;
use crate::auth::certificate;
use crate::auth::host_check::HostCheck;
use crate::console::{self, Console};
use crate::http::connections::SPARE_CONNECTIONS;
use crate::service::Service;

/// A server that has not been started yet.
pub struct BoundServer {
    pub server: Server,
    pub addr: SocketAddr,
    /// A duplicate of its listening socket, which keeps the port open until it is dropped.
    pub socket: TcpListener,
}

/// Binds `addr` and builds a server for the `served` routes.
pub fn bind(
    config: &Config,
    service: &Data<Service>,
    console: &Data<Console>,
    addr: SocketAddr,
    served: RouteSet,
    tls: Option<&Arc<Certificates>>,
) -> Result<BoundServer, ServeError> {
    let listener = TcpListener::bind(addr).map_err(|source| ServeError::Listen { addr, source })?;
    let (bound, socket) = (listener.local_addr()?, listener.try_clone()?);
    let workers = match (served, config.process.http_workers) {
        (RouteSet::Admin, _) => 1,
        (_, 0) => std::thread::available_parallelism().map_or(2, usize::from),
        (_, n) => n,
    };
    let data = service.clone();
    let console = console.clone();
    let connections = Arc::clone(&service.connections);
    let connections_max = SPARE_CONNECTIONS + if served == RouteSet::Admin { 0 } else { connections.max() };
    let auth_disabled = !config.requires_authentication();
    // The console can change data, so without authentication it is served only on loopback.
    let has_console = served != RouteSet::Api && (!auth_disabled || addr.ip().is_loopback());
    if served == RouteSet::Admin && !has_console {
        tracing::info!("console disabled: admin_listen is not a loopback address and no callers are configured");
    }
    // The admin listener's other routes are read-only, and must work under any host name.
    let checked_prefix = if served == RouteSet::Admin { "/console" } else { "/" };
    let host_check = HostCheck::new(auth_disabled, checked_prefix, &config.process.allowed_hosts, &config.process.allowed_origins);
    let server = HttpServer::new(move || {
        // The router tries each route in turn, so the busiest come first.
        let paths = |c: &mut ServiceConfig| {
            if served != RouteSet::Admin {
                routes(c);
            }
            if served != RouteSet::Api {
                health_and_metrics(c);
            }
            if served != RouteSet::Admin || has_console {
                documents(c);
            }
            if has_console {
                console::routes(c.app_data(console.clone()));
            }
        };
        let service = data.clone();
        let host_check = host_check.clone();
        App::new().app_data(data.clone()).configure(paths).default_service(web::to(api::not_found)).wrap_fn(move |request, inner| {
            let state = RequestState::new(&request, &service);
            let rejection = host_check.rejection(&request).or_else(|| service.unsent.admit(request.method(), request.path()).err());
            let handler = match rejection {
                Some(problem) => Either::Left(ready(Ok(request.into_response(HttpResponse::from_error(problem))))),
                None => Either::Right(inner.call(request)),
            };
            state.run(service.clone(), handler)
        })
    })
    .workers(workers)
    .max_connections((connections_max / workers).max(1))
    .client_request_timeout(Duration::from_millis(config.limits.header_timeout_ms))
    // Longer than the idle time of common clients and balancers, so that they close first.
    .keep_alive(Duration::from_secs(75))
    .client_disconnect_timeout(Duration::from_secs(1))
    .shutdown_timeout(config.process.shutdown_grace_ms.div_ceil(1000))
    .on_connect(move |connection, data| {
        certificate::store_names(connection, data);
        connections.register(connection, data);
    })
    .tcp_nodelay(true)
    .disable_signals();
    let server = match tls {
        Some(certificates) => server.listen_rustls_0_23(listener, certificates.server_config())?,
        None => server.listen(listener)?,
    };
    Ok(BoundServer { server: server.run(), addr: bound, socket })
}

/// The routes that a listener serves: the REST API, the admin routes (health, metrics and console), or both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteSet {
    Api,
    Admin,
    Both,
}
