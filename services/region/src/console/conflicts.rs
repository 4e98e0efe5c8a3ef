//! The conflicts page, where operators list and acknowledge keys that got `first` in two regions. Each such `first` is called a grant.

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use maud::{Markup, html};

use super::form::Form;
use super::formatting::clock_text;
use super::key_view::key_link;
use super::layout::{self, Tab};
use super::links::with_changes;
use super::page_error::{PageError, with_status_of};
use super::sanitize::sanitize;
use super::scope::{scope, topic_filter};
use super::session::authenticate;
use super::visitor::Visitor;
use crate::api::{acknowledge_conflict, list_conflicts};
use crate::http::query::Params;
use crate::service::Service;
use crate::wire::{AcknowledgeRequest, ConflictDetails, ConflictGrant};

const PATH: &str = "/console/conflicts";
const PAGE_SIZE: usize = 50;

/// Lists conflicts, newest first, filtered by topic and acknowledgement.
pub async fn page(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    render(&request, &service, &visitor, html! {}, None).await.map(layout::ok)
}

/// Acknowledges a conflict and shows the updated list.
pub async fn acknowledge(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    let form = Form::read_verified(&request, payload, &visitor).await?;
    visitor.caller.needs(Role::Operate)?;
    let body = AcknowledgeRequest { note: Some(form.get("note").to_owned()).filter(|note| !note.trim().is_empty()) };
    let deadline = service.deadline_of(&request)?;
    let result = acknowledge_conflict(&service, &visitor.caller, form.get("id").to_owned(), &body, deadline).await;
    let notice = match &result {
        Ok(done) => html! { p.notice.good role="status" { "Acknowledged: " (done.id) "." } },
        Err(problem) => html! { p.notice.bad role="alert" { "Not acknowledged: " (sanitize(&problem.detail)) } },
    };
    let page = render(&request, &service, &visitor, layout::form_outcome(&notice), result.is_err().then_some(&form)).await?;
    Ok(match result {
        Ok(_) => layout::ok(page),
        Err(problem) => with_status_of(&problem, page),
    })
}

/// Renders the page. `rejected` is the form of an acknowledgement that failed, whose note is filled in again.
async fn render(
    request: &HttpRequest,
    service: &Service,
    visitor: &Visitor,
    notice: Markup,
    rejected: Option<&Form>,
) -> Result<Markup, PageError> {
    visitor.caller.needs(Role::Operate)?;
    let params = Params::read_known(request, &["topic", "open", "record", "cursor"])?;
    scope(service, visitor, params.get("topic")).await?;
    let found = list_conflicts(service, request, &visitor.caller, &params, PAGE_SIZE).await?;
    let content = html! {
        h1 { "Conflicts" }
        (notice)
        p {
            "These keys were accepted in two regions, so their work may have run twice. "
            "Conflicts occur only in topics whose consistency is available or eventual."
        }
        (filters(service, visitor, &params))
        @if params.get("record").is_some() { p { "Showing the conflicts of one key. " a href=(with_changes(PATH, &params, &[("record", "")])) { "Show all" } } }
        @if !found.incomplete.is_empty() { p.notice.bad { "Incomplete list. No response from: " (found.incomplete.join(", ")) } }
        section {
            @if found.conflicts.is_empty() { p { "No conflicts found." } }
            table.claims { @for conflict in &found.conflicts { (row(visitor, conflict, &with_changes(PATH, &params, &[]), rejected)) } }
        }
        @if let Some(next) = &found.next_cursor { p { a href=(with_changes(PATH, &params, &[("cursor", next)])) { "Older conflicts" } } }
    };
    Ok(layout::page(service, visitor, Tab::Conflicts, &content))
}

fn filters(service: &Service, visitor: &Visitor, params: &Params) -> Markup {
    html! {
        form."ask" method="get" action=(PATH) {
            (topic_filter(service, visitor, params.get("topic")))
            div {
                label for="open" { "Status" }
                select #open name="open" {
                    option value="" { "all" }
                    option value="true" selected[params.get("open") == Some("true")] { "unacknowledged" }
                }
            }
            button.main type="submit" { "Show" }
        }
    }
}

fn row(visitor: &Visitor, conflict: &ConflictDetails, page_url: &str, rejected: Option<&Form>) -> Markup {
    html! {
        tr {
            th scope="row" {
                (key_link(visitor, &conflict.topic, &conflict.group, conflict.key.as_deref()))
                small { (conflict.topic) " · " bdi { (sanitize(&conflict.group)) } " · detected " (clock_text(conflict.found_at.as_deref())) }
            }
            td {
                @for (n, grant) in conflict.sides.iter().enumerate() { (grant_summary(grant, n == 0)) }
                @match &conflict.acknowledged_by {
                    Some(who) => p {
                        span.mark.good { "Acknowledged" } " by " bdi { (sanitize(who)) }
                        @if let Some(note) = &conflict.note { ": “" bdi { (sanitize(note)) } "”" }
                        small { (clock_text(conflict.acknowledged_at.as_deref())) }
                    },
                    None => (acknowledge_form(visitor, conflict, page_url, rejected)),
                }
            }
        }
    }
}

/// Renders one of the two grants, in its state when the conflict was detected.
fn grant_summary(grant: &ConflictGrant, takes_precedence: bool) -> Markup {
    let (mark, state) = match (grant.state.as_str(), grant.outcome) {
        ("done", Some("failed")) => ("bad", "Failed"),
        ("done", _) => ("good", "Done"),
        ("in_progress", _) => ("busy", "In progress"),
        _ => ("none", "Released"),
    };
    html! {
        p {
            span.mark.(mark) { (state) } " in " b { (grant.decided_in) } @if let Some(owner) = &grant.owner { " by " bdi { (sanitize(owner)) } }
            small { "accepted " (clock_text(grant.first_seen_at.as_deref())) @if takes_precedence { "; this record takes precedence" } }
        }
    }
}

fn acknowledge_form(visitor: &Visitor, conflict: &ConflictDetails, page_url: &str, rejected: Option<&Form>) -> Markup {
    let field = format!("note-{}", conflict.id);
    let note = rejected.filter(|form| form.get("id") == conflict.id).map(|form| form.get("note"));
    html! {
        details open[note.is_some()] {
            summary { "Acknowledge " (conflict.id) }
            form.stack method="post" action=(page_url) {
                input type="hidden" name="proof" value=(visitor.csrf_token);
                input type="hidden" name="id" value=(conflict.id);
                label for=(field) { "Note on the action taken (optional)" }
                input id=(field) name="note" value=[note] maxlength="1024" autocomplete="off";
                button.main type="submit" { "Acknowledge" }
            }
        }
    }
}
