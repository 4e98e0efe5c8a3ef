//! The overview: what is answered, what is up, what needs a person.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use actix_web::web::{Bytes, Data};
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::{Role, TopicPattern};
use maud::{PreEscaped, html};
use serde_json::json;

use super::history::{STEP_SECONDS, Step};
use super::layout::{self, Tab};
use super::needs::{needs, open_conflicts};
use super::overview_view::shown;
use super::refused::Refused;
use super::session::{Visitor, enter};
use crate::service::Service;

/// How old a rendering may be that another visitor gets, too. Less than the pages' pause between two.
const FRESH: Duration = Duration::from_millis(900);
/// Renderings kept at once; visitors with the same topics share one.
const KEPT: usize = 16;

/// The latest renderings, so that many who look cost what one does.
#[derive(Default)]
pub struct Renderings(Mutex<Vec<Rendering>>);

struct Rendering {
    topics: Option<Vec<TopicPattern>>,
    /// Which stores were up: a change is shown at once.
    up: Vec<bool>,
    made: Instant,
    html: Bytes,
}

impl Renderings {
    /// What visitors with these topics see.
    async fn get(&self, service: &Service, visitor: &Visitor) -> Bytes {
        let conflicts = open_conflicts(service, &visitor.caller).await;
        let topics = visitor.caller.topics();
        let hot = service.ladder.hot().map(|hot| hot.health().up);
        let up: Vec<bool> = service.ladder.homes().health().iter().map(|home| home.up).chain(hot).collect();
        // (Held while one is made: whoever comes meanwhile waits for it, a millisecond or two, and shares it.)
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(made) = all.iter().find(|r| r.topics.as_deref() == topics && r.up == up && r.made.elapsed() < FRESH) {
            return made.html.clone();
        }
        let reading = service.console.history.read(|topic| visitor.caller.may_use(topic));
        let html = Bytes::from(
            shown(&service.console, service, &reading, &needs(service, &visitor.caller, &conflicts, &reading.lanes)).into_string(),
        );
        all.retain(|rendering| rendering.topics.as_deref() != topics);
        if all.len() >= KEPT {
            all.remove(0);
        }
        all.push(Rendering { topics: topics.map(<[TopicPattern]>::to_vec), up, made: Instant::now(), html: html.clone() });
        html
    }
}

/// The whole page. Whoever may only use keys is led to where they are found.
pub async fn page(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Refused> {
    let visitor = enter(&request, &service).await?;
    if !visitor.caller.may(Role::Operate) {
        return Ok(layout::see_other("/console/key"));
    }
    let now = service.console.renderings.get(&service, &visitor).await;
    let content = html! {
        div.head {
            h1 { "Overview" }
            p.stale role="alert" hidden data-stale { "No answer from " (service.instance) ": what you see is old." }
            button.link type="button" hidden data-pause aria-pressed="false" { "Pause" }
        }
        div data-live="/console/live" { (PreEscaped(String::from_utf8_lossy(&now))) }
    };
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Overview, &content)))
}

/// The part of it that changes.
pub async fn live(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Refused> {
    let visitor = enter(&request, &service).await?;
    visitor.caller.needs(Role::Operate)?;
    Ok(layout::part(service.console.renderings.get(&service, &visitor).await))
}

/// The hour's duplicate rates by home, in percent, for the picture: the latest step last, and under way.
pub async fn hour(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Refused> {
    let visitor = enter(&request, &service).await?;
    visitor.caller.needs(Role::Operate)?;
    let reading = service.console.history.read(|topic| visitor.caller.may_use(topic));
    let homes = service.ladder.table().iter().map(|(id, spec)| {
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
