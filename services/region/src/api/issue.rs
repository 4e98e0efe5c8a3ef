//! Issues idempotency keys, which the API calls tokens, for topics that accept no other keys. Also generates unique ids.

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{HomeId, Keys};
use dedup_runtime::config::Role;

use super::topic_call::{TopicCall, read_call};
use super::{json, ok};
use crate::auth::quota::QuotaKind;
use crate::http::body;
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::wire::parse::token_lifetime;
use crate::wire::{IdsDetail, IdsRequest, IdsResponse, IssuedKey, TokensRequest, TokensResponse, time_text};

/// The maximum number of keys per request.
const TOKENS_MAX: usize = 1_000;
/// The maximum number of ids per request.
const IDS_MAX: usize = 10_000;
/// The last digits of an id are its index in the response. The home reserves a block of `IDS_MAX` ids and returns the first.
const INDEX_DIGITS: usize = 4;

/// Issue idempotency keys
///
/// The topic must have `keys: issued`. Use each key in a check or claim before it expires; it is accepted as `first` once. Issuing a key
/// stores nothing, so unused keys cost nothing.
#[utoipa::path(post, path = "/v1/topics/{topic}/tokens", tag = "claims",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = TokensRequest,
    responses(
        (status = 201, body = TokensResponse),
        (status = 409, description = "`keys-not-issued`: the topic does not have `keys: issued`."),
        (status = 503, description = "The instance has never reached the home region and does not know its time.")
    ))]
pub async fn tokens(request: HttpRequest, path: Path<String>, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let TopicCall { caller, input, policy, .. } = read_call::<TokensRequest>(&service, &request, payload, &path, Role::Use).await?;
    let count = count(input.count, TOKENS_MAX)?;
    let lifetime_ms = match input.lifetime_ms {
        Some(ms) => token_lifetime("/lifetime_ms", ms, &service.limits())?,
        None => policy.policies.token_lifetime_ms,
    };
    let pinned = policy.policies.pinned_region.as_deref();
    let (home, prefix) = prefix(&service, input.region.as_deref().or(pinned))?;
    if let Some(pinned) = pinned.filter(|pinned| *pinned != prefix) {
        return Err(Problem::field("/region", format_args!("must be omitted or {pinned:?}, the topic's pinned_region")));
    }
    if policy.policies.keys == Keys::Any {
        return Err(Problem::new(Code::KeysNotIssued, "the topic accepts any key; set its keys policy to issued to issue keys"));
    }
    caller.charge_keys(QuotaKind::Decide, count)?;
    let issued = service.store.claims().issue(&policy.topic, (home, &prefix), lifetime_ms, count).await;
    let issued = issued.map_err(|rejection| service.rejection_problem(&caller, &policy.topic, rejection))?;
    let expires_at = time_text(issued.expires_ms).unwrap_or_default();
    let tokens = issued.keys.into_iter().map(|key| IssuedKey { key, expires_at: expires_at.clone() }).collect();
    Ok(json(HttpResponse::Created(), &TokensResponse { tokens }))
}

/// Generate unique ids
///
/// Ids are never reused and increase over time, across all instances and across crashes and failovers of the home region. The sequence may
/// have gaps. Each id is a valid key.
#[utoipa::path(post, path = "/v1/ids", tag = "claims", request_body = IdsRequest,
    responses((status = 200, body = IdsResponse), (status = 503, description = "The home region is unavailable.")))]
pub async fn ids(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Use)?;
    let deadline = service.deadline_of(&request)?;
    let input: IdsRequest = body::parse(&body::read(&request, payload, service.limits().body_bytes).await?, service.limits().json_depth)?;
    let count = count(input.count, IDS_MAX)?;
    let (home, prefix) = prefix(&service, input.region.as_deref())?;
    let first = service.store.claims().next_ids(home, deadline).await.map_err(Problem::from_rejection)?;
    if input.detail == IdsDetail::Range {
        return Ok(ok(&IdsResponse { ids: None, prefix: Some(prefix), first: Some(first), count: Some(count) }));
    }
    let base = &first[..first.len() - INDEX_DIGITS];
    let ids = (0..count).map(|index| format!("{prefix}:{base}{index:0INDEX_DIGITS$}")).collect();
    Ok(ok(&IdsResponse { ids: Some(ids), prefix: None, first: None, count: None }))
}

fn count(requested: Option<u64>, max: usize) -> Result<usize, Problem> {
    let count = requested.map_or(Some(1), |n| usize::try_from(n).ok()).filter(|n| (1..=max).contains(n));
    count.ok_or_else(|| Problem::range("/count", 1, i64::try_from(max).unwrap_or(i64::MAX)))
}

/// Returns the requested key prefix, such as `eu`, and its home. The default is the first prefix of the serving region.
fn prefix(service: &Service, requested: Option<&str>) -> Result<(HomeId, String), Problem> {
    let table = service.store.table();
    let Some(prefix) = requested.or_else(|| table.first_prefix_in(&service.region)) else {
        return Err(Problem::field("/region", "is required because the serving region has no home database"));
    };
    match table.home_of(prefix) {
        Ok(home) => Ok((home, prefix.to_owned())),
        Err(error) => Err(Problem::new(Code::UnknownRegion, format!("region: {error}"))
            .with("pointer", "/region")
            .with("known", table.known_prefixes())),
    }
}
