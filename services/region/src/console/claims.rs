//! The console's list of open claims, from which an operator resolves held keys: those in doubt (the work's outcome is unknown) or
//! exhausted (out of attempts). To resolve a key is to set its outcome, or to allow a retry.

use std::collections::HashSet;

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use dedup_store::{COUNTED_MAX, OpenState};
use maud::{Markup, html};

use super::action_kind::OUTCOMES;
use super::form::Form;
use super::formatting::{duration_text, grouped, state_label};
use super::key_view::key_link;
use super::layout::{self, Tab};
use super::links::with_changes;
use super::page_error::{PageError, with_status_of};
use super::sanitize::{sanitize, shortened};
use super::scope::{scope, topic_filter};
use super::selection::{self, checkbox_value};
use super::session::authenticate;
use super::visitor::Visitor;
use crate::api::{count_open, list_open};
use crate::http::problem::Problem;
use crate::http::query::Params;
use crate::service::Service;
use crate::wire::OpenClaimDetails;

const PARAMETERS: [&str; 7] = ["topic", "state", "group", "note", "owner", "limit", "cursor"];
/// The states, most urgent first. `Lapsed` means that the lease has expired.
const STATES: [OpenState; 5] = [OpenState::InDoubt, OpenState::Exhausted, OpenState::Lapsed, OpenState::InProgress, OpenState::Released];
/// The list cuts a claim's note, usually its error, to this length. The key's page has the whole note.
const NOTE_CHARS: usize = 200;

pub async fn page(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    visitor.caller.needs(Role::Operate)?;
    let params = Params::read_known(&request, &PARAMETERS)?;
    scope(&service, &visitor, params.get("topic")).await?;
    let list = list(&request, &service, &visitor, &params, None).await?;
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Claims, &html! { h1 { "Open claims" } (list) })))
}

/// Resolves the selected keys, and shows the same list as it is afterwards.
pub async fn resolve(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    visitor.caller.needs(Role::Operate)?;
    let params = Params::read_known(&request, &PARAMETERS)?;
    let form = selection::read_form(&request, payload, &visitor).await?;
    let report = selection::resolve(&form, &service, &visitor).await;
    // The operator must see which keys were resolved, even if loading the list fails.
    let list = list(&request, &service, &visitor, &params, Some(&form)).await;
    let or_error = |part: &Result<Markup, Problem>| match part {
        Ok(part) => part.clone(),
        Err(problem) => html! { p.notice.bad role="alert" { (sanitize(&problem.detail)) } },
    };
    let content = html! { h1 { "Open claims" } (layout::form_outcome(&or_error(&report))) (or_error(&list)) };
    let page = layout::page(&service, &visitor, Tab::Claims, &content);
    Ok(match report {
        Ok(_) => layout::ok(page),
        Err(problem) => with_status_of(&problem, page),
    })
}

/// Renders the list. `sent` is the form that was just submitted. Its outcome and reason stay filled in for the next selection.
async fn list(
    request: &HttpRequest,
    service: &Service,
    visitor: &Visitor,
    params: &Params,
    sent: Option<&Form>,
) -> Result<Markup, Problem> {
    let mut found = list_open(service, request, &visitor.caller, params, params.limit()?).await?;
    found.claims.sort_by_key(|claim| std::cmp::Reverse(claim.age_ms));
    let (counts, mut incomplete) = count_open(service, request, &visitor.caller, params.get("topic"), &found.incomplete).await?;
    incomplete.sort();
    // Keys whose claims are unchanged stay selected, for example after an invalid reason.
    let selected: HashSet<&str> = sent.into_iter().flat_map(|form| form.all("claim")).collect();
    let has_held = found.claims.iter().any(is_held);
    Ok(html! {
        (state_counts(params, &counts))
        (filters(service, visitor, params))
        @if !incomplete.is_empty() { p.notice.bad { "Incomplete list. No response from: " (incomplete.join(", ")) } }
        @if has_held { (resolve_form(visitor, params, sent)) }
        section {
            @if found.claims.is_empty() { p { "No claims found." } } @else {
                table.claims.open {
                    thead { tr {
                        @if has_held {
                            th.pick scope="col" { input type="checkbox" data-select-all autocomplete="off" aria-label="Select all held keys on this page" hidden; }
                        } @else {
                            td.pick {}
                        }
                        th scope="col" { "Key" }
                        th scope="col" { "State" }
                        th scope="col" { "Error" }
                    } }
                    tbody { @for claim in &found.claims { (row(visitor, claim, &selected)) } }
                }
            }
        }
        p.pages {
            @if params.get("cursor").is_some() { a href=(list_url(params, &[("cursor", "")])) { "First page" } }
            @if let Some(next) = &found.next_cursor { a href=(list_url(params, &[("cursor", next)])) { "Next page" } }
            span.hint { (grouped(found.claims.len() as u64)) " shown" @if found.next_cursor.is_some() { ", more follow" } }
        }
    })
}

/// Renders the number of claims in each state. The counts cover the chosen topic, and ignore the other filters.
fn state_counts(params: &Params, counts: &[(OpenState, i64)]) -> Markup {
    // A home stops counting at `COUNTED_MAX`, and all states except `Released` share that limit.
    let open: i64 = counts.iter().filter(|(state, _)| *state != OpenState::Released).map(|(_, count)| count).sum();
    html! {
        nav.states aria-label="Claims by state" {
            @for state in STATES {
                @let count: i64 = counts.iter().filter(|(other, _)| *other == state).map(|(_, count)| count).sum();
                @let is_exact = count < COUNTED_MAX.into() && (state == OpenState::Released || open < COUNTED_MAX.into());
                @let link = list_url(params, &[("state", state.as_str()), ("group", ""), ("note", ""), ("owner", ""), ("cursor", "")]);
                a href=(link) aria-current=[(params.get("state") == Some(state.as_str())).then_some("true")] {
                    b { (grouped(count.unsigned_abs())) @if !is_exact { "+" } } " " (state_label(state.as_str()))
                }
            }
        }
    }
}

fn filters(service: &Service, visitor: &Visitor, params: &Params) -> Markup {
    let selected = |name, value: &str| params.get(name) == Some(value);
    html! {
        form."ask".filters method="get" action="/console/claims" {
            (topic_filter(service, visitor, params.get("topic")))
            div {
                label for="state" { "State" }
                select #state name="state" {
                    option value="" { "all except released" }
                    @for state in STATES.map(OpenState::as_str) { option value=(state) selected[selected("state", state)] { (state_label(state)) } }
                }
            }
            @for (name, label) in [("group", "Group"), ("note", "Error contains"), ("owner", "Owner contains")] {
                div {
                    label for=(name) { (label) }
                    input id=(name) name=(name) value=(params.get(name).unwrap_or_default()) autocomplete="off" spellcheck="false";
                }
            }
            div.rows {
                label for="limit" { "Rows" }
                select #limit name="limit" {
                    option value="" { "100" }
                    option value="1000" selected[selected("limit", "1000")] { "1,000" }
                }
            }
            button type="submit" { "Show" }
        }
    }
}

/// Renders the form that resolves the selected keys. The checkboxes refer to it by its id, because each key's link is a form too, and forms
/// cannot be nested.
fn resolve_form(visitor: &Visitor, params: &Params, sent: Option<&Form>) -> Markup {
    let sent = |name| sent.map_or("", |form| form.get(name));
    html! {
        section {
            form #resolve.stack method="post" action=(list_url(params, &[])) {
                input type="hidden" name="proof" value=(visitor.csrf_token);
                fieldset {
                    legend { "Find out what happened to the work, select its keys below, and record the outcome" }
                    @for (form_value, _, description) in OUTCOMES {
                        label.choice { input type="radio" name="as" value=(form_value) checked[sent("as") == form_value] required; span { (description) } }
                    }
                }
                div."ask" {
                    div {
                        label for="reason" { "Reason (saved in the audit log)" }
                        input #reason name="reason" value=(sent("reason")) required maxlength="1024" autocomplete="off";
                    }
                    button.main type="submit" { "Resolve selected keys" }
                }
            }
        }
    }
}

fn is_held(claim: &OpenClaimDetails) -> bool {
    matches!(claim.state, "in_doubt" | "exhausted") && claim.verification.is_none()
}

fn row(visitor: &Visitor, claim: &OpenClaimDetails, selected: &HashSet<&str>) -> Markup {
    let mark = if matches!(claim.state, "in_progress" | "released") || claim.verification.is_some() { "busy" } else { "bad" };
    html! {
        tr {
            td.pick {
                @if is_held(claim) {
                    @let label = format!("Select {}", sanitize(claim.key.as_deref().unwrap_or(&claim.record)));
                    @let value = checkbox_value(claim);
                    // Without `autocomplete="off"`, the browser restores the ticks by position, even if the rows have changed.
                    input type="checkbox" form="resolve" name="claim" value=(value) checked[selected.contains(value.as_str())]
                        autocomplete="off" aria-label=(label);
                }
            }
            th scope="row" {
                // The key of a state machine's event is `<entity>#<event id>`, and the key page cannot show it.
                @if claim.topic.starts_with("machine/") {
                    bdi { (sanitize(claim.key.as_deref().unwrap_or_default())) }
                } @else {
                    (key_link(visitor, &claim.topic, &claim.group, claim.key.as_deref()))
                }
                small { (claim.topic) " · " bdi { (sanitize(&claim.group)) } @if let Some(owner) = &claim.owner { " · " bdi { (sanitize(owner)) } } }
            }
            td.state {
                span.mark.(mark) { (state_label(claim.state)) }
                small {
                    (duration_text(claim.age_ms)) " old"
                    @if claim.attempt > 1 { ", attempt " (claim.attempt) }
                    @if let Some(left) = claim.lease_ms_left.filter(|left| *left > 0) { ", lease expires in " (duration_text(left)) }
                }
                @if let Some(verification) = &claim.verification {
                    small {
                        bdi { (sanitize(verification.name())) } " is verifying it, lease expires in " (duration_text(verification.lease_ms_left))
                    }
                }
            }
            td.error {
                @match &claim.note {
                    Some(note) => bdi { (sanitize(&shortened(note, NOTE_CHARS))) },
                    None => small { "No error reported" },
                }
            }
        }
    }
}

/// Returns the address of this list with some parameters replaced or removed.
fn list_url(params: &Params, changes: &[(&str, &str)]) -> String {
    with_changes("/console/claims", params, changes)
}
