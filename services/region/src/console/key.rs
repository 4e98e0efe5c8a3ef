//! The handlers of the key page, which shows a key's state, its record in each tier (memory, Redis, Postgres and archives) and the
//! verdict that a request would get.

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{Digest, HomeId};
use dedup_runtime::config::Role;
use dedup_store::ConflictQuery;
use maud::{Markup, html};

use super::form::Form;
use super::key_fields::{KeyFields, searched_key};
use super::key_view::{KeyView, key_content, search_form};
use super::layout::{self, Tab};
use super::page_error::{PageError, with_status_of};
use super::sanitize::sanitize;
use super::search::matches;
use super::session::authenticate;
use super::visitor::Visitor;
use super::{history, links::with_query};
use crate::api::{FoundKey, FoundRecords, TopicCall, find_records, look_up};
use crate::http::problem::Problem;
use crate::service::Service;
use crate::wire::{FindRequest, LookupRequest};

/// Shows the empty search form. A link to a key carries it in the URL fragment, which a script copies into the form.
pub async fn search_page(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    let page = html! { h1 { "Find a key" } (search_form(&service, &visitor, &KeyFields::default())) };
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Key, &page)))
}

/// Looks a key up. Without a topic or a group, it searches for them first.
pub async fn submit(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    let form = Form::read_verified(&request, payload, &visitor).await?;
    let key = searched_key(&form);
    let fields = KeyFields { key: &key, ..KeyFields::of(&form) };
    if !fields.topic.is_empty() && !fields.group.is_empty() {
        return Ok(key_page(&request, &service, &visitor, &fields, None).await);
    }
    let topic = Some(fields.topic.to_owned()).filter(|topic| !topic.is_empty());
    let wanted = FindRequest { key: fields.key.to_owned(), topic, group: fields.group() };
    let found = match search(&request, &service, &visitor, &wanted).await {
        Ok(found) => found,
        Err(problem) => return Ok(error_page(&service, &visitor, &fields, &problem, None)),
    };
    // A key without a record (stored state) may have been forgotten, which the audit log would show.
    let may_have_actions = found.matches.is_empty() && found.incomplete.is_empty() && visitor.caller.may(Role::Operate);
    let actions = if may_have_actions { history::read(&service, &request, &found.searched).await? } else { None };
    Ok(match found.matches.as_slice() {
        [only] if !found.truncated && found.incomplete.is_empty() => {
            key_page(
                &request,
                &service,
                &visitor,
                &KeyFields { topic: only.policy.topic.as_str(), group: only.group.as_str(), ..fields },
                None,
            )
            .await
        }
        // The key page also shows the expected verdict, and the cached copies if the home is down.
        [] if !fields.topic.is_empty() && actions.is_none() => key_page(&request, &service, &visitor, &fields, None).await,
        _ => {
            let content = html! { (matches(&visitor, fields.key, &found, actions.as_ref())) h2 { "Find another key" } (search_form(&service, &visitor, &fields)) };
            layout::ok(layout::page(&service, &visitor, Tab::Key, &content))
        }
    })
}

async fn search<'k>(
    request: &HttpRequest,
    service: &Service,
    visitor: &Visitor,
    wanted: &'k FindRequest,
) -> Result<FoundRecords<'k>, Problem> {
    visitor.caller.needs(Role::Use)?;
    let deadline = service.deadline_of(request)?;
    let _permit = service.list_limit.acquire(request, deadline).await?;
    find_records(service, &visitor.caller, wanted, deadline).await
}

/// Returns a key's page. `notice` describes the action that was just performed, if any.
pub async fn key_page(
    request: &HttpRequest,
    service: &Service,
    visitor: &Visitor,
    fields: &KeyFields<'_>,
    notice: Option<Markup>,
) -> HttpResponse {
    match render_lookup(request, service, visitor, fields, notice.as_ref()).await {
        Ok(content) => layout::ok(layout::page(service, visitor, Tab::Key, &content)),
        Err(problem) => error_page(service, visitor, fields, &problem, notice.as_ref()),
    }
}

/// Returns the search form with an error message and the visitor's input.
pub fn error_page(
    service: &Service,
    visitor: &Visitor,
    fields: &KeyFields<'_>,
    problem: &Problem,
    notice: Option<&Markup>,
) -> HttpResponse {
    let content = html! {
        h1 { "Find a key" }
        (layout::reload_url(&fields.link()))
        @if let Some(notice) = notice { (notice) }
        p.notice.bad role="alert" { (sanitize(&problem.detail)) }
        (search_form(service, visitor, fields))
    };
    with_status_of(problem, layout::page(service, visitor, Tab::Key, &content))
}

async fn render_lookup(
    request: &HttpRequest,
    service: &Service,
    visitor: &Visitor,
    fields: &KeyFields<'_>,
    notice: Option<&Markup>,
) -> Result<Markup, Problem> {
    let body = LookupRequest { key: fields.key.to_owned(), group: fields.group() };
    let call = TopicCall::new(service, visitor.caller.clone(), Role::Use, fields.topic, body).await?;
    let FoundKey { key, group, tiers: lookup } = look_up(service, request, &call).await?;
    let record = call.policy.scope(service.store.secret(), &group).digest(&key);
    let (mut history, mut conflict) = (html! {}, html! {});
    if visitor.caller.may(Role::Operate) {
        history = match history::read(service, request, &[record]).await {
            Ok(found) => found.as_ref().map(history::render).unwrap_or_default(),
            Err(problem) => html! { p.notice.none { "The history is unavailable: " (sanitize(&problem.detail)) } },
        };
        if lookup.home.is_ok() {
            conflict = open_conflict(service, &call, key.home(), record).await;
        }
    }
    let view = KeyView { service, visitor, policy: &call.policy, key: &key, group: &group, lookup: &lookup, history, conflict };
    Ok(key_content(&view, fields, notice))
}

/// Renders a link to the key's unacknowledged conflicts, if two regions have accepted it.
async fn open_conflict(service: &Service, call: &TopicCall<LookupRequest>, home: HomeId, record: Digest) -> Markup {
    let query = ConflictQuery { open: true, record: Some(record), ..ConflictQuery::default() };
    let link = with_query("/console/conflicts", [("topic", call.policy.topic.as_str()), ("record", &record.0.to_string())]);
    match service.store.fallbacks().conflicts(home, &query, i64::MAX, 1, call.deadline).await {
        Ok(found) if found.is_empty() => html! {},
        Ok(_) => {
            html! { p.notice.bad { "Two regions accepted this key, so its work may have run twice. " a href=(link) { "Open the conflict" } } }
        }
        Err(_) => html! { p.notice.none { "Whether the key has a conflict is unknown, because its home did not respond." } },
    }
}
