//! Lists and counts the open claims of all homes, that is, those that have not been completed.

use std::time::Instant;

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::Topic;
use dedup_runtime::config::Role;
use dedup_store::{ClaimQuery, OpenClaimCursor, OpenState};
use futures_util::future::join_all;
use uuid::Uuid;

use super::ok;
use crate::auth::Caller;
use crate::http::concurrency_limit;
use crate::http::connections;
use crate::http::paging::{Cursor, bad_cursor};
use crate::http::problem::Problem;
use crate::http::query::{Params, parameter};
use crate::service::Service;
use crate::wire::{OpenClaimDetails, OpenClaimsResponse};

/// List open claims
///
/// Returns claims that have not been completed, one home region after another in configuration order. Regions that do not respond are
/// listed in `incomplete`. A claim that changes while you page through the list may be missing or out of date.
#[utoipa::path(get, path = "/v1/claims", tag = "operators",
    params(
        ("topic" = Option<String>, Query, description = "Filter by topic. Default: all topics that the caller may use."),
        ("state" = Option<String>, Query,
            description = "`in_progress`, `lapsed`, `in_doubt`, `exhausted` or `released`. Default: all except `released`."),
        ("group" = Option<String>, Query, description = "Filter by consumer group."),
        ("note" = Option<String>, Query, description = "Only claims whose note, usually the error, contains this text. Case is ignored."),
        ("owner" = Option<String>, Query, description = "Only claims whose owner or verifier contains this text. Case is ignored."),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "Maximum number of entries per page. Default: 100."),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page.")
    ),
    responses(
        (status = 200, body = OpenClaimsResponse),
        (status = "4XX", description = "The request is invalid or not permitted."),
        (status = 503, description = "The instance has not loaded any topics yet.")
    ))]
pub async fn open_claims(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Operate)?;
    let params = Params::read(&request, &["topic", "state", "group", "note", "owner", "limit", "cursor"])?;
    let limit = params.limit()?;
    list_open(&service, &request, &caller, &params, limit).await.map(|body| ok(&body))
}

/// Returns a page of open claims for the query parameters `topic`, `state`, `group`, `note`, `owner` and `cursor`.
pub async fn list_open(
    service: &Service,
    request: &HttpRequest,
    caller: &Caller,
    params: &Params,
    limit: usize,
) -> Result<OpenClaimsResponse, Problem> {
    let deadline = service.deadline_of(request)?;
    let states = match params.get("state") {
        None => OpenState::ALL.into_iter().filter(|state| *state != OpenState::Released).collect(),
        Some(name) => {
            vec![OpenState::parse(name).ok_or_else(|| parameter("state", "must be in_progress, lapsed, in_doubt, exhausted or released"))?]
        }
    };
    let cursor = Cursor::parse(params.get("cursor"), service.store.table())?;
    let _permit = service.list_limit.acquire(request, deadline).await?;
    let topics = topics_of(service, caller, params.get("topic")).await?;
    let (note, owner, group) = (text_filter(params, "note")?, text_filter(params, "owner")?, text_filter(params, "group")?);
    let query = ClaimQuery { topics: &topics, states: &states, note, owner, group };
    // Stop early if the client has disconnected and other list requests are queued.
    let is_abandoned = || service.list_limit.has_waiters() && connections::has_closed(request);
    page(service, query, limit, cursor, deadline, is_abandoned).await
}

/// Returns each home's number of claims in each state, and the names of the homes that are missing from these counts: those that
/// failed, and those in `skipped`, which are not queried.
pub async fn count_open(
    service: &Service,
    request: &HttpRequest,
    caller: &Caller,
    topic: Option<&str>,
    skipped: &[String],
) -> Result<(Vec<(OpenState, i64)>, Vec<String>), Problem> {
    let deadline = service.deadline_of(request)?;
    let _permit = service.list_limit.acquire(request, deadline).await?;
    let topics = topics_of(service, caller, topic).await?;
    let homes = service.store.table().iter().filter(|(_, spec)| !skipped.contains(&spec.name));
    let found = join_all(homes.map(async |(id, spec)| (&spec.name, service.store.admin().count_claims(id, &topics, deadline).await)));
    let (mut counts, mut incomplete) = (Vec::new(), skipped.to_vec());
    for (home, found) in found.await {
        match found {
            Ok(found) => counts.extend(found),
            Err(_) => incomplete.push(home.clone()),
        }
    }
    Ok((counts, incomplete))
}

async fn topics_of(service: &Service, caller: &Caller, topic: Option<&str>) -> Result<Vec<Topic>, Problem> {
    Ok(match topic {
        Some(name) => vec![service.topic_or_machine(caller, name).await?.topic.clone()],
        None => service.store.topics().refreshed_names().await.into_iter().filter(|topic| caller.may_use(topic)).collect(),
    })
}

/// No note or owner is longer.
const FILTER_BYTES_MAX: usize = 1024;

/// Returns a parameter's search text. It must not contain NUL, which Postgres rejects.
fn text_filter<'p>(params: &'p Params, name: &str) -> Result<Option<&'p str>, Problem> {
    match params.get(name) {
        Some(text) if text.contains('\0') => Err(parameter(name, "must not contain a NUL character")),
        Some(text) if text.len() > FILTER_BYTES_MAX => Err(parameter(name, "must be at most 1,024 bytes")),
        text => Ok(text),
    }
}

/// Fills a page from one home after another. `is_abandoned` is checked between homes, and ends the request early.
async fn page(
    service: &Service,
    query: ClaimQuery<'_>,
    limit: usize,
    mut cursor: Cursor,
    deadline: Instant,
    is_abandoned: impl Fn() -> bool,
) -> Result<OpenClaimsResponse, Problem> {
    let table = service.store.table();
    let mut claims = Vec::new();
    let mut next_cursor = None;
    // The index of the home in which the previous page ended. The homes before it have been listed completely.
    let start_index = table.iter().position(|(_, spec)| cursor.positions.contains_key(&spec.name));
    let mut after = match start_index.and_then(|at| cursor.positions.values().next().map(|position| (at, position))) {
        Some((_, position)) => parse_position(position).ok_or_else(bad_cursor)?,
        None => OpenClaimCursor::START,
    };
    for (at, (id, spec)) in table.iter().enumerate().skip(start_index.unwrap_or(0)) {
        if cursor.skipped.contains(&spec.name) {
            continue;
        }
        if at > start_index.unwrap_or(0) && is_abandoned() {
            return Err(concurrency_limit::client_disconnected());
        }
        // Split the remaining time evenly, so that an unresponsive home cannot use up the time of the later ones.
        let now = Instant::now();
        let homes_left = u32::try_from(table.len() - at).unwrap_or(1);
        let home_deadline = now + deadline.saturating_duration_since(now) / homes_left;
        // Even a full page calls the next home, to learn whether another page follows.
        match service.store.admin().open_claims(id, query, after, limit - claims.len(), home_deadline).await {
            Ok(found) => {
                claims.extend(found.claims.into_iter().map(|claim| OpenClaimDetails::new(&spec.name, claim)));
                if let Some(next) = found.next {
                    cursor.positions = [(spec.name.clone(), position_text(next))].into();
                    next_cursor = Some(cursor.to_text());
                    break;
                }
            }
            Err(_) => cursor.skipped.push(spec.name.clone()),
        }
        after = OpenClaimCursor::START;
    }
    Ok(OpenClaimsResponse { claims, next_cursor, incomplete: service.with_unconfigured_homes(cursor.skipped) })
}

/// Encodes a position within one home for the cursor: the topic's id, and the sort key of a claim in that topic.
fn position_text(at: OpenClaimCursor) -> String {
    format!("{} {}", at.topic_id, at.list_order.simple())
}

fn parse_position(text: &str) -> Option<OpenClaimCursor> {
    let (topic_id, list_order) = text.split_once(' ')?;
    Some(OpenClaimCursor { topic_id: topic_id.parse().ok()?, list_order: Uuid::try_parse(list_order).ok()? })
}
