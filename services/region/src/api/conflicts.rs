//! Lists and acknowledges conflicts. A conflict is a key that got `first` twice: from its own home, and from a fallback home, which
//! decides in its place for topics that choose availability.

use std::collections::BTreeMap;
use std::time::Instant;

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{HomeId, Topic};
use dedup_runtime::config::Role;
use dedup_store::{Acknowledgement, ConflictQuery};

use futures_util::future::join_all;

use super::audit::parse_record;
use super::ok;
use crate::auth::Caller;
use crate::http::body;
use crate::http::counted::CountedArray;
use crate::http::paging::{Cursor, newest_page};
use crate::http::problem::{Code, Problem};
use crate::http::query::{Params, parameter};
use crate::service::Service;
use crate::wire::parse::check_reason;
use crate::wire::{
    AcknowledgeManyRequest, AcknowledgeManyResponse, AcknowledgeRequest, AcknowledgeResponse, ConflictDetails, ConflictsResponse,
    TimestampValue,
};

/// The maximum number of ids in one request.
const IDS_MAX: usize = 1_000;
/// The maximum number of a topic's conflicts that one request acknowledges in each home.
const ACKNOWLEDGED_MAX: i32 = 10_000;

/// List conflicts
///
/// A conflict is a key that two regions granted independently, so its work may have been done twice. The newest come first.
/// The manual's page on consistency modes says when a conflict can be missing.
#[utoipa::path(get, path = "/v1/conflicts", tag = "operators",
    params(
        ("topic" = Option<String>, Query, description = "Filter by topic. Default: all topics that the caller may use."),
        ("region" = Option<String>, Query, description = "Only conflicts in which this home region made one of the grants."),
        ("since" = Option<String>, Query,
            description = "Only conflicts detected since this time (RFC 3339, or milliseconds since 1970)."),
        ("open" = Option<bool>, Query, description = "If true, only unacknowledged conflicts. Default: false."),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "Maximum number of entries per page. Default: 100."),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page.")
    ),
    responses((status = 200, body = ConflictsResponse), (status = "4XX", description = "The request is invalid or not permitted.")))]
pub async fn conflicts(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Operate)?;
    let params = Params::read(&request, &["topic", "region", "since", "open", "limit", "cursor"])?;
    let limit = params.limit()?;
    list_conflicts(&service, &request, &caller, &params, limit).await.map(|body| ok(&body))
}

/// Returns a page of conflicts for the query parameters `topic`, `region`, `since`, `open`, `record` and `cursor`.
pub async fn list_conflicts(
    service: &Service,
    request: &HttpRequest,
    caller: &Caller,
    params: &Params,
    limit: usize,
) -> Result<ConflictsResponse, Problem> {
    let deadline = service.deadline_of(request)?;
    let topics = service.visible_topics(caller, params.get("topic"))?;
    let table = service.store.table();
    let known = |name: &str| table.iter().any(|(_, home)| home.name == name);
    let decided_in = params
        .get("region")
        .map(|name| if known(name) { Ok(name.to_owned()) } else { Err(parameter("region", "must be the name of a home region")) });
    let query = ConflictQuery {
        topics,
        decided_in: decided_in.transpose()?,
        since_ms: params.get("since").map_or(Ok(0), since)?,
        record: parse_record(params)?,
        open: match params.get("open") {
            None | Some("false") => false,
            Some("true") => true,
            Some(_) => return Err(parameter("open", "must be true or false")),
        },
    };
    let cursor = Cursor::parse(params.get("cursor"), table)?;
    let _permit = service.list_limit.acquire(request, deadline).await?;
    let fetch = async |home, before, max_entries| service.store.fallbacks().conflicts(home, &query, before, max_entries, deadline).await;
    let found = newest_page(table, cursor, limit, fetch).await?;
    let conflicts = found.entries.into_iter().map(|(home, conflict)| ConflictDetails::new(home, conflict)).collect();
    Ok(ConflictsResponse { conflicts, next_cursor: found.next_cursor, incomplete: service.with_unconfigured_homes(found.incomplete) })
}

fn since(text: &str) -> Result<i64, Problem> {
    let number = text.bytes().all(|b| b.is_ascii_digit());
    let json = if number { text.to_owned() } else { serde_json::Value::from(text).to_string() };
    let timestamp = serde_json::from_str::<TimestampValue>(&json);
    timestamp
        .ok()
        .and_then(|timestamp| timestamp.checked_ms("/since").ok())
        .ok_or_else(|| parameter("since", "must be an RFC 3339 timestamp or milliseconds since 1970, not seconds"))
}

/// Acknowledge a conflict
///
/// An acknowledged conflict no longer counts towards alerts. Repeating the request changes nothing.
#[utoipa::path(post, path = "/v1/conflicts/{conflict}/acknowledge", tag = "operators",
    params(("conflict" = String, Path, description = "Conflict id.")),
    request_body = AcknowledgeRequest,
    responses(
        (status = 200, body = AcknowledgeResponse),
        (status = 404, description = "`record-not-found`: the conflict does not exist."),
        (status = 503, description = "The home region is unavailable.")
    ))]
pub async fn acknowledge(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Operate)?;
    let deadline = service.deadline_of(&request)?;
    let input: AcknowledgeRequest =
        body::parse(&body::read(&request, payload, service.limits().body_bytes).await?, service.limits().json_depth)?;
    acknowledge_conflict(&service, &caller, path.into_inner(), &input, deadline).await.map(|body| ok(&body))
}

/// Acknowledges the conflict with this `id`.
pub async fn acknowledge_conflict(
    service: &Service,
    caller: &Caller,
    id: String,
    input: &AcknowledgeRequest,
    deadline: Instant,
) -> Result<AcknowledgeResponse, Problem> {
    let by = acknowledgement(caller, input.note.as_deref())?;
    // If the caller may not use the conflict's topic, it gets the same error as for a missing conflict.
    let not_found = || Problem::new(Code::RecordNotFound, "the conflict does not exist");
    let (home, number) = parse_id(service, &id).ok_or_else(not_found)?;
    let topics = service.visible_topics(caller, None)?;
    let found = service
        .store
        .fallbacks()
        .acknowledge_ids(home, &[number], topics.as_deref(), by, deadline)
        .await
        .map_err(Problem::from_rejection)?;
    let (_, topic) = found.into_iter().next().ok_or_else(not_found)?;
    Ok(AcknowledgeResponse { id, topic })
}

/// Acknowledge conflicts in bulk
///
/// Acknowledges up to 1,000 conflicts by id, or the open conflicts of a topic. Repeating the request changes nothing.
#[utoipa::path(post, path = "/v1/conflicts/acknowledge", tag = "operators", request_body = AcknowledgeManyRequest,
    responses((status = 200, body = AcknowledgeManyResponse), (status = "4XX", description = "The request is invalid or not permitted.")))]
pub async fn acknowledge_many(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Operate)?;
    let deadline = service.deadline_of(&request)?;
    let input: AcknowledgeManyRequest =
        body::parse(&body::read(&request, payload, service.limits().body_bytes).await?, service.limits().json_depth)?;
    let by = acknowledgement(&caller, input.note.as_deref())?;
    let body = match (&input.ids, &input.topic, input.before) {
        (Some(ids), None, None) => acknowledge_ids(&service, &caller, ids, by, deadline).await?,
        (None, Some(name), before) => {
            let topic = Topic::parse(name).map_err(|e| Problem::field("/topic", e))?;
            caller.needs_topic(&topic)?;
            // A deleted topic can still have conflicts.
            if service.store.topics().names_including_deleted(|known| *known == topic).is_empty() {
                service.policy(&caller, topic.clone()).await?;
            }
            let before_ms = before.map_or(Ok(i64::MAX), |before| before.checked_ms("/before"))?;
            acknowledge_topic(&service, &topic, before_ms, by, deadline).await
        }
        (None, None, _) => return Err(Problem::field("/ids", "is missing; send ids or a topic")),
        (Some(_), ..) => return Err(Problem::field("/ids", "cannot be combined with topic or before")),
    };
    Ok(ok(&body))
}

async fn acknowledge_ids(
    service: &Service,
    caller: &Caller,
    ids: &CountedArray<String>,
    by: Acknowledgement<'_>,
    deadline: Instant,
) -> Result<AcknowledgeManyResponse, Problem> {
    if ids.count > IDS_MAX {
        return Err(Problem::field("/ids", format_args!("must have at most {IDS_MAX} entries, has {}", ids.count)));
    }
    let mut body = AcknowledgeManyResponse::default();
    let mut by_home: BTreeMap<HomeId, BTreeMap<i64, &String>> = BTreeMap::new();
    for id in &ids.elements {
        match parse_id(service, id) {
            Some((home, number)) => by_home.entry(home).or_default().extend([(number, id)]),
            None => body.not_found.push(id.clone()),
        }
    }
    let topics = service.visible_topics(caller, None)?;
    let call = async |(home, mut ids): (HomeId, BTreeMap<i64, &String>)| {
        let numbers: Vec<i64> = ids.keys().copied().collect();
        let found = service.store.fallbacks().acknowledge_ids(home, &numbers, topics.as_deref(), by, deadline).await.map_err(|_| home)?;
        for (number, _) in &found {
            ids.remove(number);
        }
        Ok((found.len(), ids.into_values().cloned().collect::<Vec<_>>()))
    };
    for result in join_all(by_home.into_iter().map(call)).await {
        match result {
            Ok((acknowledged, not_found)) => {
                body.acknowledged += acknowledged as u64;
                body.not_found.extend(not_found);
            }
            Err(home) => body.incomplete.push(service.home_name(home)),
        }
    }
    Ok(body)
}

async fn acknowledge_topic(
    service: &Service,
    topic: &Topic,
    before_ms: i64,
    by: Acknowledgement<'_>,
    deadline: Instant,
) -> AcknowledgeManyResponse {
    let table = service.store.table();
    let calls = table
        .iter()
        .map(|(home, _)| service.store.fallbacks().acknowledge_topic(home, topic.as_str(), before_ms, ACKNOWLEDGED_MAX, by, deadline));
    let mut body = AcknowledgeManyResponse { incomplete: service.store.homes().unconfigured(), ..AcknowledgeManyResponse::default() };
    for ((_, home), result) in table.iter().zip(join_all(calls).await) {
        match result {
            Ok(acknowledged) => {
                body.acknowledged += acknowledged.unsigned_abs();
                body.more |= acknowledged == i64::from(ACKNOWLEDGED_MAX);
            }
            Err(_) => body.incomplete.push(home.name.clone()),
        }
    }
    body
}

fn acknowledgement<'a>(caller: &'a Caller, note: Option<&'a str>) -> Result<Acknowledgement<'a>, Problem> {
    Ok(Acknowledgement { actor: caller.name(), note: note.map(check_reason).transpose().map_err(|problem| problem.at("/note"))? })
}

/// Parses a conflict id, `<home>-<number>`.
fn parse_id(service: &Service, id: &str) -> Option<(HomeId, i64)> {
    let (name, number) = id.rsplit_once('-')?;
    let (home, _) = service.store.table().iter().find(|(_, home)| home.name == name)?;
    Some((home, number.parse().ok()?))
}
