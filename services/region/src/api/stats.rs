//! What this instance has answered since its start.

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;

use super::ok;
use crate::http::problem::Problem;
use crate::http::query::Params;
use crate::service::Service;
use crate::wire::{StatsBody, TallyBody};

/// Get statistics of this instance
///
/// Returns verdict counts and the duplicate rate of checks and claims per topic and home region, since this instance started. Use the
/// metrics for the same figures over time.
#[utoipa::path(get, path = "/v1/stats", tag = "operators",
    responses((status = 200, body = StatsBody), (status = "4XX", description = "The request is invalid or not permitted.")))]
pub async fn stats(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Operate)?;
    Params::read(&request, &[])?;
    let _turn = service.lists.take(&request, service.deadline_of(&request)?).await?;
    let tallies = service.decisions.tallies().into_iter().filter(|tally| caller.may_use(&tally.topic));
    let stats = tallies.map(|tally| TallyBody {
        home_region: service.home_name(tally.home),
        duplicate_rate: tally.duplicate_rate(),
        topic: tally.topic.to_string(),
        first: tally.first,
        duplicate: tally.duplicate,
        in_progress: tally.in_progress,
        mismatch: tally.mismatch,
        outside_window: tally.outside_window,
        exhausted: tally.exhausted,
        in_doubt: tally.in_doubt,
        replayed: tally.replayed,
        undecided: tally.undecided,
    });
    Ok(ok(&StatsBody {
        region: service.region.clone(),
        instance: service.instance.clone(),
        since_ms: u64::try_from(service.started.elapsed().as_millis()).unwrap_or(u64::MAX),
        stats: stats.collect(),
    }))
}
