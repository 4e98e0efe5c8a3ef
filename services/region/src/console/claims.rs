//! Claims that are not done, the oldest first.

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use dedup_store::OpenState;
use maud::{Markup, html};

use super::inert::inert;
use super::key_view::linked;
use super::layout::{self, Tab};
use super::refused::Refused;
use super::session::enter;
use super::visitor::Visitor;
use super::words::span;
use crate::api::list_open;
use crate::http::query::Params;
use crate::service::Service;
use crate::wire::OpenClaimBody;

/// Claims that one page reads and sorts.
const READ: usize = 1000;
/// Claims that it shows.
const SHOWN: usize = 100;

/// The list, by topic, state and owner.
pub async fn page(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Refused> {
    let visitor = enter(&request, &service).await?;
    visitor.caller.needs(Role::Operate)?;
    let params = Params::read(&request, &["topic", "state", "owner", "cursor"])?;
    let found = list_open(&service, &request, &visitor.caller, &params, READ).await?;
    let read = found.claims.len();
    let owner = params.get("owner").unwrap_or_default();
    let mut claims: Vec<_> = found.claims.into_iter().filter(|claim| claim.owner.as_deref().unwrap_or_default().contains(owner)).collect();
    claims.sort_by_key(|claim| std::cmp::Reverse(claim.age_ms));
    let more = claims.len().saturating_sub(SHOWN);
    let content = html! {
        h1 { "Open claims" }
        (filters(&service, &visitor, &params))
        @if !found.incomplete.is_empty() { p.notice.bad { "Incomplete list. No response from: " (found.incomplete.join(", ")) } }
        @if claims.is_empty() {
            section { p { @if read == 0 { "No claims found." } @else { "No claims match this owner." } } }
        } @else {
            section { table.claims { @for claim in claims.iter().take(SHOWN) { (row(&visitor, claim)) } } }
        }
        @if more > 0 { p.hint { (more) " newer claims are not shown." } }
        @if let Some(next) = &found.next_cursor {
            p { "Showing the oldest in a batch of " (read) " claims. " a href=(further(&params, next)) { "Next batch" } }
        }
    };
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Claims, &content)))
}

fn filters(service: &Service, visitor: &Visitor, params: &Params) -> Markup {
    let topics = service.store.topics().names();
    let selected = |name, value: &str| params.get(name) == Some(value);
    html! {
        form.ask method="get" action="/console/claims" {
            div {
                label for="topic" { "Topic" }
                select #topic name="topic" {
                    option value="" { "all" }
                    @for topic in topics.iter().filter(|topic| visitor.caller.may_use(topic)) {
                        option value=(topic) selected[selected("topic", topic.as_str())] { (topic) }
                    }
                }
            }
            div {
                label for="state" { "State" }
                select #state name="state" {
                    option value="" { "all except released" }
                    @for state in OpenState::ALL { option value=(state.as_str()) selected[selected("state", state.as_str())] { (words(state.as_str())) } }
                }
            }
            div {
                label for="owner" { "Owner contains" }
                input #owner name="owner" value=(params.get("owner").unwrap_or_default()) autocomplete="off" spellcheck="false";
            }
            button.main type="submit" { "Show" }
        }
    }
}

/// A state as the page of a key calls it.
fn words(state: &str) -> &'static str {
    match state {
        "in_progress" => "in progress",
        "lapsed" => "lease expired",
        "in_doubt" => "in doubt",
        "exhausted" => "exhausted",
        _ => "released",
    }
}

fn row(visitor: &Visitor, claim: &OpenClaimBody) -> Markup {
    let mark = if matches!(claim.state, "in_progress" | "released") { "busy" } else { "bad" };
    html! {
        tr {
            th scope="row" {
                // The key page has no view of an event.
                @if claim.topic.starts_with("machine/") {
                    bdi { (inert(claim.key.as_deref().unwrap_or_default())) }
                } @else {
                    (linked(visitor, &claim.topic, &claim.group, claim.key.as_deref()))
                }
                small { (claim.topic) " · " (inert(&claim.group)) " · " (inert(claim.owner.as_deref().unwrap_or("no owner"))) }
            }
            td {
                span.mark.(mark) { (words(claim.state)) }
                small {
                    (span(claim.age_ms)) " old"
                    @if claim.attempt > 1 { ", attempt " (claim.attempt) }
                    @if let Some(left) = claim.lease_ms_left.filter(|left| *left > 0) { ", lease expires in " (span(left)) }
                }
            }
        }
    }
}

fn further(params: &Params, next: &str) -> String {
    let mut query = format!("/console/claims?cursor={next}");
    for name in ["topic", "state", "owner"] {
        if let Some(value) = params.get(name) {
            query.push_str(&format!("&{name}={}", layout::encoded(value)));
        }
    }
    query
}
