//! Endpoints about the service itself: health, metrics, regions and the documentation of problems (API errors).

use actix_web::http::header::ContentType;
use actix_web::web::{Data, Path};
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use dedup_store::{FallbackPhase, FallbackState};
use serde_json::{Value, json};

use super::{json as respond, ok};
use crate::http::problem::{Code, Problem};
use crate::http::problem_pages;
use crate::service::{Phase, Service};

/// Check liveness
#[utoipa::path(get, path = "/healthz", tag = "health", responses((status = 200, description = "The process is running.")))]
pub async fn healthz() -> HttpResponse {
    ok(&json!({ "status": "alive" }))
}

/// Check readiness
///
/// Returns 503 only while the instance is starting or draining. The body reports the state of each home region and tier.
#[utoipa::path(get, path = "/readyz", tag = "health",
    responses(
        (status = 200, body = Object, description = "The instance is ready to serve requests."),
        (status = 503, body = Object, description = "The instance is starting or draining.")
    ))]
pub async fn readyz(service: Data<Service>) -> HttpResponse {
    service.drain.record_readiness_check();
    let (status, phase) = match service.phase() {
        Phase::Starting => (HttpResponse::ServiceUnavailable(), "starting"),
        Phase::Serving => (HttpResponse::Ok(), "ready"),
        Phase::Draining => (HttpResponse::ServiceUnavailable(), "draining"),
    };
    respond(
        status,
        &json!({ "status": phase, "region": service.region, "instance": service.instance, "homes": homes(&service, false), "tiers": tiers(&service) }),
    )
}

/// Get the health of home regions and tiers
///
/// Includes how long each home region has been in its current state, the reason if it is down, and any period whose keys it may have lost.
#[utoipa::path(get, path = "/v1/regions", tag = "operators",
    responses((status = 200, description = "The health of each home region and tier.")))]
pub async fn regions(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Problem> {
    service.caller(&request).await?.needs(Role::Operate)?;
    Ok(ok(&json!({ "region": service.region, "instance": service.instance, "homes": homes(&service, true), "tiers": tiers(&service) })))
}

/// Returns the health of each home. `with_details` adds what only operators may see. The filters are Bloom filters of stored keys.
fn homes(service: &Service, with_details: bool) -> Value {
    let table = service.store.table();
    let homes = service.store.homes().health().into_iter().zip(table.iter()).map(|(health, (id, spec))| {
        let mut home = json!({
            "name": health.name,
            "region": spec.region,
            "prefixes": table.prefixes_of(id).collect::<Vec<_>>(),
            "state": if health.up { "up" } else { "down" },
            "since_ms": u64::try_from(health.since.elapsed().as_millis()).unwrap_or(u64::MAX),
            "queued": health.queued,
            "filters_loaded": health.filters.0,
            "filter_bytes": health.filters.1,
            "round_trip_ms": health.round_trip.map(|d| d.as_secs_f64() * 1000.0),
        });
        // A fallback home in this region can return verdicts for the listed home's keys, as during an outage. It queues those verdicts in a
        // journal until the listed home has received them.
        let journals = service.store.fallbacks().journals(&spec.name);
        if let (false, Value::Object(members)) = (journals.is_empty(), &mut home) {
            let journal = |(fallback, state): (String, FallbackState)| {
                json!({ "decided_in": fallback, "stands_in": state.phase == FallbackPhase::Outage, "entries": state.entries, "oldest_ms": state.age_ms })
            };
            members.insert("journals".into(), journals.into_iter().map(journal).collect());
        }
        // The reason can contain host names, so only operators see it. `/readyz` needs no authentication.
        if let (true, Some(text), Value::Object(members)) = (with_details, health.why, &mut home) {
            members.insert("why".into(), text.into());
        }
        if let (true, Some(loss), Value::Object(members)) = (with_details, health.loss, &mut home) {
            let [from, until] = loss.times();
            members.insert("possible_loss".into(), json!({ "from": from, "until": until }));
        }
        home
    });
    Value::Array(homes.collect())
}

/// Returns the health of the two caches: `local` is this instance's memory, and `hot` is Redis.
fn tiers(service: &Service) -> Value {
    let local = service
        .store
        .local()
        .health()
        .map_or_else(|| json!({ "state": "off" }), |h| json!({ "state": "up", "entries": h.entries, "bytes": h.bytes }));
    let hot = service.store.hot().map_or("off", |h| if h.health().up { "up" } else { "down" });
    json!({ "local": local, "hot": { "state": hot } })
}

/// Get metrics in the Prometheus text format
#[utoipa::path(get, path = "/metrics", tag = "health", responses((status = 200, content_type = "text/plain")))]
pub async fn metrics(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Problem> {
    if !service.metrics_on {
        return Err(Problem::new(Code::NotFound, "Prometheus metrics are disabled; enable them with telemetry.prometheus"));
    }
    let caller = if service.metrics_open { None } else { Some(service.caller(&request).await?) };
    caller.iter().try_for_each(|caller| caller.needs(Role::Operate))?;
    let collecting = service.clone();
    let collect = move || collecting.metrics.render().map(Into::into);
    let text = match caller.filter(|caller| !caller.may_use_all()) {
        Some(caller) => service.scrapes.text_of_topics(&service.unsent, collect, |topic| caller.may_see(topic)).await?,
        None => service.scrapes.text(&service.unsent, collect).await?,
    };
    Ok(HttpResponse::Ok().content_type(dedup_runtime::metrics::CONTENT_TYPE).body(text))
}

/// Serves the page that explains one problem code.
pub async fn problem(path: Path<String>) -> Result<HttpResponse, Problem> {
    let code = Code::ALL
        .iter()
        .find(|c| c.as_str() == path.as_str())
        .ok_or_else(|| Problem::new(Code::NotFound, "unknown problem code; see /problems for the list"))?;
    Ok(HttpResponse::Ok().content_type(ContentType::html()).body(problem_pages::page(*code)))
}

/// Lists all problem codes.
pub async fn problems() -> HttpResponse {
    let list: Vec<Value> = Code::ALL
        .iter()
        .map(|c| json!({ "code": c.as_str(), "status": c.status(), "title": c.title(), "advice": problem_pages::advice(*c) }))
        .collect();
    ok(&json!({ "problems": list }))
}

/// Handles requests that match no route.
pub async fn not_found() -> Result<HttpResponse, Problem> {
    Err(Problem::new(Code::NotFound, "unknown path; see /docs for the API reference"))
}
