//! Returns when keys were last forgotten, that is, deleted by an operator so that their work can run again.

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;

use super::ok;
use super::topic_call::{TopicCall, read_call};
use crate::http::problem::Problem;
use crate::service::Service;
use crate::wire::parse::{parse_group, parse_key};
use crate::wire::{LastForgottenItem, LastForgottenRequest, LastForgottenResponse, time_text};

/// Read when keys were last forgotten
///
/// Lets a consumer with an inbox table distinguish a redelivery from a key that an operator wants to run again. Covers `forget` and forget
/// jobs for `janitor.forgets_keep_ms`. `forget-all` changes each claim's `key_id` instead. Any error fails the whole request.
#[utoipa::path(post, path = "/v1/topics/{topic}/records/last-forgotten", tag = "records",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = LastForgottenRequest,
    responses((status = 200, body = LastForgottenResponse), (status = 503, description = "A home region is unavailable.")))]
pub async fn last_forgotten(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let TopicCall { caller, deadline, input, policy } =
        read_call::<LastForgottenRequest>(&service, &request, payload, &path, Role::Use).await?;
    service.check_batch(input.keys.count)?;
    let group = parse_group(input.group.as_deref())?;
    let keys = input.keys.elements.iter().enumerate().map(|(index, key)| {
        parse_key(key, &service.limits(), &policy, service.store.table()).map_err(|problem| problem.at(&format!("/keys/{index}")))
    });
    let keys = keys.collect::<Result<Vec<_>, _>>()?;

    let _permit = service.lookup_limit.acquire(&request, deadline).await?;
    let times = service.store.admin().last_forgotten(&policy.topic, &group, &keys, deadline).await;
    let times = times.map_err(|rejection| service.rejection_problem(&caller, &policy.topic, rejection))?;
    let results = times.into_iter().map(|time| LastForgottenItem { forgotten_at: time.and_then(time_text) }).collect();
    Ok(ok(&LastForgottenResponse { results }))
}
