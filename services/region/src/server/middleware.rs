//! Wraps every request: delays it during startup, traces it, counts its response, and logs it if access is denied.

use std::time::Duration;

use actix_web::Error;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::{ConnectionType, Method};
use actix_web::web::Data;
use opentelemetry::Context;

use crate::service::Service;
use crate::telemetry::rejections;
use crate::telemetry::traces::{Headers, ResponseFuture, traced};

/// The state of a request that is captured before its handler runs.
pub struct RequestState {
    /// Whether this is a `/v1` request. Other requests, such as health checks, are not counted or traced.
    is_api: bool,
    trace: Option<(Context, Method)>,
    scheme: &'static str,
    /// During startup, how long the request may wait for the first attempt to connect to the homes.
    startup_wait: Option<Duration>,
}

impl RequestState {
    /// Reads the request's path and headers, and starts its trace.
    pub fn new(request: &ServiceRequest, service: &Service) -> Self {
        let is_api = request.path().starts_with("/v1/");
        let traces = service.traces.as_ref().filter(|_| is_api);
        let cx = traces.and_then(|traces| traces.begin(&Headers(request.headers()), "request"));
        let scheme = if request.app_config().secure() { "https" } else { "http" };
        let waits = is_api && !service.has_started.initialized();
        let startup_wait = waits.then(|| service.timeout_of(request.request()).unwrap_or_default());
        Self { is_api, trace: cx.map(|cx| (cx, request.method().clone())), scheme, startup_wait }
    }

    /// Runs the handler and records its response.
    pub async fn run(self, service: Data<Service>, handler: impl ResponseFuture) -> Result<ServiceResponse, Error> {
        if let Some(wait) = self.startup_wait {
            let _ = tokio::time::timeout(wait, service.has_started.wait()).await;
        }
        let result = match self.trace {
            None => handler.await,
            Some((cx, method)) => traced(cx, &method, self.scheme, handler).await,
        };
        let mut result = result.map(|response| service.unsent.track(response));
        if let Ok(response) = &mut result
            && (service.drain.has_begun() || service.connections.is_over_limit())
        {
            response.response_mut().head_mut().set_connection_type(ConnectionType::Close);
        }
        if let (true, Ok(response)) = (self.is_api, &result) {
            service.decision_metrics.count_response(response.status().as_u16());
        }
        if let Ok(response) = &result
            && !response.status().is_success()
        {
            rejections::record(&service.edge_metrics, response);
        }
        result
    }
}
