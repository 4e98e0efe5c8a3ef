//! Counts and logs the REST and console requests that access control or a quota rejects. The log is rate limited.

use actix_web::HttpMessage;
use actix_web::dev::ServiceResponse;

use crate::auth::Caller;
use crate::http::problem::Problem;
use crate::telemetry::metrics::EdgeMetrics;

/// Counts and logs the response if it rejects its caller. A console page carries its problem in the response's extensions.
pub fn record(edge_metrics: &EdgeMetrics, response: &ServiceResponse) {
    let extensions = response.response().extensions();
    let Some(problem) = extensions.get::<Problem>().or_else(|| response.response().error()?.as_error::<Problem>()) else { return };
    let Some(suppressed) = edge_metrics.count_rejection(problem.code) else { return };
    let request = response.request();
    let caller = request.extensions().get::<Caller>().map_or("unknown", Caller::name).to_owned();
    // Log the route's pattern, because the path can contain anything.
    let route = request.match_pattern().unwrap_or_else(|| "none".to_owned());
    let peer = request.peer_addr().map(|peer| peer.ip().to_string());
    tracing::warn!(code = problem.code.as_str(), caller, peer, method = %request.method(), route, suppressed, "rejected: {}", problem.detail);
}
