//! Lists the segments (partitions of recent keys) and archives (compacted older keys) of every home.

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;

use super::ok;
use crate::http::problem::Problem;
use crate::http::query::Params;
use crate::service::Service;
use crate::wire::{SegmentDetails, SegmentsResponse};

/// List segments and archives
///
/// Returns the state, time range, key count, size and filter of each segment and archive in every home region, and whether this instance
/// has loaded the filter.
#[utoipa::path(get, path = "/v1/segments", tag = "operators",
    responses((status = 200, body = SegmentsResponse), (status = "4XX", description = "The request is invalid or not permitted.")))]
pub async fn segments(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Operate)?;
    Params::read(&request, &[])?;
    let deadline = service.deadline_of(&request)?;
    let _permit = service.list_limit.acquire(&request, deadline).await?;
    let mut body = SegmentsResponse { segments: Vec::new(), incomplete: service.store.homes().unconfigured() };
    for (home, found) in service.store.homes().segments(deadline).await {
        match found {
            Ok(found) => body.segments.extend(found.into_iter().map(|(segment, loaded)| SegmentDetails::new(&home, &segment, loaded))),
            Err(_) => body.incomplete.push(home),
        }
    }
    Ok(ok(&body))
}
