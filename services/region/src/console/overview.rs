//! The overview: what is answered, what is up, what needs a person.

use actix_web::web::{Bytes, Data};
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use maud::{PreEscaped, html};
use serde_json::json;

use super::history::{STEP_SECONDS, Step};
use super::layout::{self, Tab};
use super::needs::{needs, open_conflicts};
use super::overview_view::shown;
use super::refused::Refused;
use super::session::enter;
use super::state::Console;
use super::visitor::Visitor;
use crate::service::Service;

/// Returns the part of the overview that changes, limited to the visitor's topics.
async fn live_part(service: &Service, console: &Console, visitor: &Visitor) -> Bytes {
    let conflicts = open_conflicts(service, &visitor.caller).await;
    let hot = service.store.hot().map(|hot| hot.health().up);
    let up: Vec<bool> = service.store.homes().health().iter().map(|home| home.up).chain(hot).collect();
    console.renderings.get(visitor.caller.topics(), up, || {
        let reading = console.history.read(|topic| visitor.caller.may_use(topic));
        let needs = needs(service, &console.figures, &visitor.caller, &conflicts, &reading.lanes);
        Bytes::from(shown(console, service, &reading, &needs).into_string())
    })
}

/// The whole page. Whoever may only use keys is led to where they are found.
pub async fn page(request: HttpRequest, service: Data<Service>, console: Data<Console>) -> Result<HttpResponse, Refused> {
    let visitor = enter(&request, &service).await?;
    if !visitor.caller.may(Role::Operate) {
        return Ok(layout::see_other("/console/key"));
    }
    let now = live_part(&service, &console, &visitor).await;
    let content = html! {
        div.head {
            h1 { "Overview" }
            p.stale role="alert" hidden data-stale { "Cannot reach " (service.instance) ". This page is out of date." }
            button.link type="button" hidden data-pause aria-pressed="false" { "Pause" }
        }
        div data-live="/console/live" { (PreEscaped(String::from_utf8_lossy(&now))) }
    };
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Overview, &content)))
}

/// The part of it that changes.
pub async fn live(request: HttpRequest, service: Data<Service>, console: Data<Console>) -> Result<HttpResponse, Refused> {
    let visitor = enter(&request, &service).await?;
    visitor.caller.needs(Role::Operate)?;
    Ok(layout::part(live_part(&service, &console, &visitor).await))
}

/// The hour's duplicate rates by home, in percent, for the picture: the latest step last, and under way.
pub async fn hour(request: HttpRequest, service: Data<Service>, console: Data<Console>) -> Result<HttpResponse, Refused> {
    let visitor = enter(&request, &service).await?;
    visitor.caller.needs(Role::Operate)?;
    let reading = console.history.read(|topic| visitor.caller.may_use(topic));
    let homes = service.store.table().iter().map(|(id, spec)| {
        let mut sums: Vec<Step> = Vec::new();
        for lane in reading.lanes.iter().filter(|lane| lane.now.home == id) {
            if sums.len() < lane.steps.len() {
                sums.splice(..0, vec![Step::default(); lane.steps.len() - sums.len()]);
            }
            sums.iter_mut().rev().zip(lane.steps.iter().rev()).for_each(|(sum, step)| sum.add(*step));
        }
        let rates: Vec<Option<f64>> = sums.iter().map(|step| step.duplicate_rate().map(|rate| (rate * 1000.0).round() / 10.0)).collect();
        json!({ "name": spec.name, "rates": rates })
    });
    let homes: Vec<_> = homes.collect();
    Ok(layout::data(&json!({ "step_seconds": STEP_SECONDS, "homes": homes })))
}
