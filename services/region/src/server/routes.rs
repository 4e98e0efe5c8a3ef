//! The route table of the REST API.

use actix_web::HttpResponse;
use actix_web::web::{self, ServiceConfig};

use crate::api;
use crate::http::problem::{Code, Problem};

/// Registers the health and metrics routes.
pub fn health_and_metrics(c: &mut ServiceConfig) {
    c.route("/healthz", web::get().to(api::healthz))
        .route("/healthz", web::head().to(api::healthz))
        .route("/readyz", web::head().to(api::readyz))
        .route("/readyz", web::get().to(api::readyz))
        .route("/metrics", web::get().to(api::metrics));
}

/// Registers the REST API's routes.
pub fn routes(c: &mut ServiceConfig) {
    let mut at = |path, allow, route| register(c, path, allow, route);
    // Routes are tried in order, and each one with a parameter costs a regular expression, so the frequent ones come first.
    at("/v1/claims/complete", "POST", web::post().to(api::complete));
    at("/v1/claims/complete/batch", "POST", web::post().to(api::complete_batch));
    at("/v1/topics/{topic}/claims", "POST", web::post().to(api::claim));
    at("/v1/topics/{topic}/checks", "POST", web::post().to(api::check));
    at("/v1/topics/{topic}/checks/batch", "POST", web::post().to(api::check_batch));
    at("/v1/topics/{topic}/claims/batch", "POST", web::post().to(api::claim_batch));
    at("/v1/topics/{topic}/tokens", "POST", web::post().to(api::tokens));
    at("/v1/ids", "POST", web::post().to(api::ids));
    at("/v1/claims/release", "POST", web::post().to(api::release));
    at("/v1/claims/release/batch", "POST", web::post().to(api::release_batch));
    at("/v1/claims/extend", "POST", web::post().to(api::extend));
    at("/v1/claims/extend/batch", "POST", web::post().to(api::extend_batch));
    at("/v1/topics/{topic}/records/lookup", "POST", web::post().to(api::lookup));
    at("/v1/topics/{topic}/records/last-forgotten", "POST", web::post().to(api::last_forgotten));
    at("/v1/topics/{topic}/records/forget", "POST", web::post().to(api::forget));
    at("/v1/topics/{topic}/records/forget-all", "POST", web::post().to(api::forget_all));
    at("/v1/topics/{topic}/forget-jobs", "POST", web::post().to(api::start_job));
    at("/v1/topics/{topic}/filter-runs", "POST", web::post().to(api::report_run));
    at("/v1/jobs/{job}", "GET", web::get().to(api::job));
    at("/v1/topics/{topic}/records/force-release", "POST", web::post().to(api::force_release));
    at("/v1/topics/{topic}/records/resolve", "POST", web::post().to(api::resolve));
    at("/v1/topics/{topic}/records/resolve/batch", "POST", web::post().to(api::resolve_batch));
    at("/v1/records/find", "POST", web::post().to(api::find));
    at("/v1/machines", "GET", web::get().to(api::machines));
    at("/v1/machines/{machine}/events", "POST", web::post().to(api::event));
    at("/v1/machines/{machine}/events/batch", "POST", web::post().to(api::event_batch));
    at("/v1/machines/{machine}/entities/lookup", "POST", web::post().to(api::entity));
    at("/v1/claims", "GET", web::get().to(api::open_claims));
    at("/v1/audit", "GET", web::get().to(api::audit));
    at("/v1/conflicts", "GET", web::get().to(api::conflicts));
    at("/v1/conflicts/acknowledge", "POST", web::post().to(api::acknowledge_many));
    at("/v1/conflicts/{conflict}/acknowledge", "POST", web::post().to(api::acknowledge));
    at("/v1/stats", "GET", web::get().to(api::stats));
    at("/v1/segments", "GET", web::get().to(api::segments));
    at("/v1/topics", "GET", web::get().to(api::list));
    at("/v1/regions", "GET", web::get().to(api::regions));
    c.service(
        web::resource("/v1/topics/{topic}")
            .route(web::put().to(api::put))
            .route(web::get().to(api::get))
            .route(web::delete().to(api::delete))
            .default_service(web::to(|| method_not_allowed("GET, PUT, DELETE"))),
    );
    c.service(
        web::resource("/v1/machines/{machine}")
            .route(web::put().to(api::put_machine))
            .route(web::get().to(api::machine))
            .route(web::delete().to(api::delete_machine))
            .default_service(web::to(|| method_not_allowed("GET, PUT, DELETE"))),
    );
}

/// Registers the pages that describe the API. The console links to them, so the admin listener has them too.
pub fn documents(c: &mut ServiceConfig) {
    let mut at = |path, allow, route| register(c, path, allow, route);
    at("/openapi.json", "GET", web::get().to(api::openapi));
    at("/docs", "GET", web::get().to(api::docs));
    at("/docs/{part:.*}", "GET", web::get().to(api::page));
    at("/problems", "GET", web::get().to(api::problems));
    at("/problems/{code}", "GET", web::get().to(api::problem));
}

fn register(c: &mut ServiceConfig, path: &str, allow: &'static str, route: actix_web::Route) {
    c.service(web::resource(path).route(route).default_service(web::to(move || method_not_allowed(allow))));
}

async fn method_not_allowed(allow: &'static str) -> Result<HttpResponse, Problem> {
    Err(Problem::new(Code::MethodNotAllowed, "this path does not support the request method; see /docs").with("allow", allow))
}
