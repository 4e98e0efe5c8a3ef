//! Lists the audit log of operator actions, merged from all homes.
//! An entry does not store its key. It identifies the key's record (its stored state) by a digest (hash) of the topic, group and key.

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::Digest;
use dedup_runtime::config::Role;
use uuid::Uuid;

use super::ok;
use crate::auth::Caller;
use crate::http::paging::{Cursor, newest_page};
use crate::http::problem::Problem;
use crate::http::query::{Params, parameter};
use crate::service::Service;
use crate::wire::{AuditResponse, OperatorAction};

/// List audit log entries
///
/// Returns operator actions such as forget and resolve, and changes of topics, from all home regions, newest first, with the caller.
/// The log does not store keys, so it does not reveal a forgotten key.
#[utoipa::path(get, path = "/v1/audit", tag = "operators",
    params(
        ("topic" = Option<String>, Query,
            description = "Filter by topic, even a deleted one. Default: all topics that the caller may use."),
        ("record" = Option<String>, Query, description = "Filter by the `record` of an entry or of a listed claim."),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "Maximum number of entries per page. Default: 100."),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page.")
    ),
    responses((status = 200, body = AuditResponse), (status = "4XX", description = "The request is invalid or not permitted.")))]
pub async fn audit(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Operate)?;
    let params = Params::read(&request, &["topic", "record", "limit", "cursor"])?;
    let limit = params.limit()?;
    list_actions(&service, &request, &caller, &params, limit).await.map(|body| ok(&body))
}

/// Returns a page of the audit log for the query parameters `topic`, `record` and `cursor`.
pub async fn list_actions(
    service: &Service,
    request: &HttpRequest,
    caller: &Caller,
    params: &Params,
    limit: usize,
) -> Result<AuditResponse, Problem> {
    let topics = service.visible_topics(caller, params.get("topic"))?;
    let records = parse_record(params)?.map(|record| vec![record]);
    let cursor = Cursor::parse(params.get("cursor"), service.store.table())?;
    entries(service, request, topics.as_deref(), records.as_deref(), cursor, limit).await
}

/// Parses the query parameter `record`, the digest that identifies a record.
pub fn parse_record(params: &Params) -> Result<Option<Digest>, Problem> {
    let parse = |text| Uuid::try_parse(text).map(Digest).map_err(|_| parameter("record", "must be the id of a record"));
    params.get("record").map(parse).transpose()
}

/// Returns the latest entries about these records. The caller must have the right to use their topics.
pub async fn record_history(service: &Service, request: &HttpRequest, records: &[Digest], limit: usize) -> Result<AuditResponse, Problem> {
    entries(service, request, None, Some(records), Cursor::default(), limit).await
}

/// Returns the page at `cursor`. `None` for `topics` or `records` applies no filter.
async fn entries(
    service: &Service,
    request: &HttpRequest,
    topics: Option<&[String]>,
    records: Option<&[Digest]>,
    cursor: Cursor,
    limit: usize,
) -> Result<AuditResponse, Problem> {
    let deadline = service.deadline_of(request)?;
    let _permit = service.list_limit.acquire(request, deadline).await?;
    let fetch = async |home, before, max_entries| service.store.admin().audit(home, topics, records, before, max_entries, deadline).await;
    let found = newest_page(service.store.table(), cursor, limit, fetch).await?;
    let entries = found.entries.into_iter().map(|(home, entry)| OperatorAction::new(home, entry)).collect();
    Ok(AuditResponse { entries, next_cursor: found.next_cursor, incomplete: service.with_unconfigured_homes(found.incomplete) })
}
