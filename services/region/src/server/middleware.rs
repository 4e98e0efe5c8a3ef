//! Wraps every request: traces it, counts its response and logs a rejection.

use actix_web::Error;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::web::Data;
use opentelemetry::Context;

use crate::service::Service;
use crate::telemetry::rejections;
use crate::telemetry::traces::{Answering, Headers, traced};

/// What is known of a request before it is answered.
pub struct Begun {
    /// It asks something, rather than for health or metrics.
    counts: bool,
    trace: Option<(Context, Method)>,
    scheme: &'static str,
}

impl Begun {
    /// Looks at a request's head.
    pub fn new(request: &ServiceRequest, service: &Service) -> Self {
        let counts = request.path().starts_with("/v1/");
        let traces = service.traces.as_ref().filter(|_| counts);
        let cx = traces.and_then(|traces| traces.begin(&Headers(request.headers()), "request"));
        let scheme = if request.app_config().secure() { "https" } else { "http" };
        Self { counts, trace: cx.map(|cx| (cx, request.method().clone())), scheme }
    }

    /// Has it answered.
    pub async fn answer(self, service: Data<Service>, answer: impl Answering) -> Result<ServiceResponse, Error> {
        let answered = match self.trace {
            None => answer.await,
            Some((cx, method)) => traced(cx, &method, self.scheme, answer).await,
        };
        let answered = answered.map(|response| service.unsent.carry(response));
        if let (true, Ok(response)) = (self.counts, &answered) {
            service.decisions.responded(response.status().as_u16());
        }
        if let Ok(response) = &answered
            && !response.status().is_success()
        {
            rejections::note(&service.edge, response);
        }
        answered
    }
}
