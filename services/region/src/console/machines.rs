//! The console's pages for state machines and for an entity's history. An entity is one object, such as an order, whose state a machine
//! tracks by applying events.

use std::time::Instant;

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::Topic;
use dedup_runtime::config::Role;
use maud::{Markup, html};
use serde_json::Value;

use super::form::Form;
use super::formatting::{clock_text, exact_duration};
use super::layout::{self, Tab};
use super::links;
use super::page_error::{PageError, with_status_of};
use super::sanitize::sanitize;
use super::session::authenticate;
use super::visitor::Visitor;
use crate::api::{list_machines, look_up_entity};
use crate::http::problem::Problem;
use crate::service::Service;
use crate::wire::{EntityEvent, EntityResponse, MachineResponse, MachinesResponse};

/// Lists all state machines.
pub async fn page(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    visitor.caller.needs(Role::Use)?;
    let all = list_machines(&service, &request, &visitor.caller).await?;
    let content = html! {
        h1 { "State machines" }
        @if all.machines.is_empty() { section { p { "No state machines yet. Create one with " code { "dedup machines apply" } ", or see " a href="/docs" { "the API's page" } "." } } } @else {
            (search_form(&service, &visitor, &all, "", ""))
            @for machine in &all.machines { (definition(machine)) }
        }
    };
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Machines, &content)))
}

/// Shows an entity's current state and the events that led to it.
pub async fn entity(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    visitor.caller.needs(Role::Use)?;
    let form = Form::read_verified(&request, payload, &visitor).await?;
    let (machine, key) = (form.get("machine"), form.get("entity"));
    let found = find_entity(&service, &request, &visitor, machine, key).await;
    let all = list_machines(&service, &request, &visitor.caller).await?;
    let content = html! {
        (layout::reload_url(&links::entity(machine, key)))
        @match &found {
            Ok(entity) => (entity_history(entity, machine, all.machines.iter().find(|known| known.machine == machine))),
            Err(problem) => p.notice.bad role="alert" { (sanitize(&problem.detail)) },
        }
        h2 { "Find another entity" }
        (search_form(&service, &visitor, &all, machine, key))
    };
    let page = layout::page(&service, &visitor, Tab::Machines, &content);
    Ok(match found {
        Ok(_) => layout::ok(page),
        Err(problem) => with_status_of(&problem, page),
    })
}

async fn find_entity(
    service: &Service,
    request: &HttpRequest,
    visitor: &Visitor,
    machine: &str,
    key: &str,
) -> Result<EntityResponse, Problem> {
    let topic = Topic::of_machine(machine).map_err(|error| Problem::field("/machine", error))?;
    let policy = service.policy(&visitor.caller, topic).await?;
    look_up_entity(service, request, &visitor.caller, &policy, key, Instant::now() + service.deadline).await
}

fn search_form(service: &Service, visitor: &Visitor, all: &MachinesResponse, machine: &str, entity: &str) -> Markup {
    // A machine with a `pinned_region` stores all entities there, so their names have no region prefix.
    let example =
        |known: &MachineResponse| if known.pinned_region.is_some() { "order-1".to_owned() } else { format!("{}:order-1", service.region) };
    let selected = all.machines.iter().find(|known| known.machine == machine).or(all.machines.first());
    html! {
        form."ask" method="post" action="/console/machines" data-lookup data-from-link {
            input type="hidden" name="proof" value=(visitor.csrf_token);
            div {
                label for="entity" { "Entity" }
                input #entity name="entity" value=(entity) required placeholder=[selected.map(example)] autocomplete="off" autocapitalize="off" spellcheck="false" dir="ltr";
            }
            div {
                label for="machine" { "State machine" }
                select #machine name="machine" {
                    @for known in &all.machines {
                        option value=(known.machine) data-example=(example(known)) selected[known.machine == machine] { (known.machine) }
                    }
                }
            }
            button.main type="submit" { "Look up" }
        }
    }
}

fn definition(machine: &MachineResponse) -> Markup {
    html! {
        section {
            h2.wraps { (machine.machine) }
            table.transitions { @for (state, events) in &machine.transitions {
                tr {
                    th scope="row" { span.mark { (state) } @if *state == machine.initial { small { "initial state" } } }
                    td { @for (event, to) in events { div { (event) " → " b { (to) } } } }
                }
            } }
            @for (state, events) in &machine.compensate {
                @for (event, action) in events { p.wraps { "If " (event) " arrives in " span.mark { (state) } ", its compensation is " b { (action) } "." } }
            }
            dl.settings { @for (name, value) in settings(machine) { div { dt { (name) } dd { (value) } } } }
        }
    }
}

fn settings(machine: &MachineResponse) -> [(&'static str, String); 9] {
    let duration = |ms: &Value| ms.as_i64().map_or_else(|| "forever".to_owned(), exact_duration);
    let or_none = |names: Vec<String>| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    [
        ("Final states", or_none(machine.finals.clone())),
        (
            "Events that create an entity",
            machine.begins_with.clone().map_or_else(|| "any that the initial state allows".to_owned(), or_none),
        ),
        ("Order of events", if machine.order == "event_time" { "by the time at which they occurred" } else { "by arrival" }.to_owned()),
        ("Event IDs are retained for", duration(&machine.window_ms)),
        ("Final entities are retained for", duration(&machine.keep_final_ms)),
        ("Events kept per entity", machine.history.to_string()),
        ("Region", machine.pinned_region.clone().unwrap_or_else(|| "by the entity's prefix".to_owned())),
        ("Replaced states", or_none(machine.migrate.iter().map(|(old, new)| format!("{old} → {new}")).collect())),
        ("Version", machine.version.to_string()),
    ]
}

/// Renders the entity's latest transitions, ending with its current state. `known` is the definition of its machine.
fn entity_history(entity: &EntityResponse, machine: &str, known: Option<&MachineResponse>) -> Markup {
    let next = entity.state.as_ref().and_then(|state| known?.transitions.get(state));
    html! {
        article.key {
            p.of { (machine) " · home " (entity.home_region) }
            h1 { bdi { (sanitize(&entity.entity)) } }
            @match &entity.state {
                None => {
                    p { "Entity not found. It has no accepted events, or it was removed after reaching a final state." }
                    @if entity.entity.trim() != entity.entity { p { "The name begins or ends with white space. Try it without." } }
                    @if known.is_some_and(|known| known.pinned_region.is_some()) && entity.entity.contains(':') {
                        p { "This state machine is pinned to a region, so its entities need no region prefix." }
                    }
                }
                Some(state) => {
                    p.standing {
                        span.mark.(if entity.is_final { "good" } else { "busy" }) { (state) }
                        @if entity.is_final { " (final state)" }
                    }
                    ol.events { @for event in &entity.events { (event_item(event)) } }
                    @if entity.version > entity.events.len() as i64 {
                        p.hint { "Showing the last " (entity.events.len()) " of " (entity.version) " events." }
                    }
                    @if let Some(next) = next { p.wraps { "Allowed next events: " (next.keys().cloned().collect::<Vec<_>>().join(", ")) "." } }
                }
            }
            p.hint { a href=(links::entity(machine, &entity.entity)) { "Link to this entity" } }
        }
        @if let Some(known) = known { (definition(known)) }
    }
}

fn event_item(event: &EntityEvent) -> Markup {
    html! {
        li {
            b { (event.event) } " " span.mark { (event.from) } " → "
            @match &event.to { Some(to) => span.mark { (to) }, None => span.mark.bad { "skipped: invalid transition" } }
            small {
                @match &event.event_id { Some(id) => { "Event ID " bdi { (sanitize(id)) } }, None => "No event ID" }
                @if event.occurred_at.is_some() { " · occurred " (clock_text(event.occurred_at.as_deref())) }
                " · recorded " (clock_text(event.at.as_deref()))
            }
        }
    }
}
