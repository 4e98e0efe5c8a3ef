//! The overview page, which is arranged for an incident: the alerts, then the topics with the worst first, then the components.
//! With a topic, it shows that topic's consumer groups in place of the topics.

mod components;
mod filters;
mod grid;
mod rates;
mod renderings;
mod snapshots;

use std::time::Instant;

use actix_web::web::{Bytes, Data};
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use maud::{Markup, PreEscaped, html};
use serde_json::json;

use self::filters::Filters;
use self::renderings::CacheKey;
pub use self::renderings::Renderings;
pub use self::snapshots::{DAY, HOUR, Home, NOW, Region, Snapshot, Snapshots};
use super::alerts::Alerts;
use super::layout::{self, Tab};
use super::links::with_query;
use super::page_error::PageError;
use super::scope::scope;
use super::session::authenticate;
use super::state::Console;
use super::visitor::Visitor;
use crate::api::parse_period;
use crate::http::problem::Problem;
use crate::http::query::Params;
use crate::service::Service;
use crate::stats::regions::by_region;
use crate::stats::{READ_TIMEOUT, history};

/// The state of all regions, limited to the topics that the page shows.
pub struct Deployment<'a> {
    pub service: &'a Service,
    pub homes: &'a [Home],
    pub regions: Vec<Region<'a>>,
    /// The sorted topics to show. `None` means all.
    pub scope: Option<&'a [String]>,
    /// The topic that the visitor has chosen.
    pub topic: Option<&'a str>,
}

impl Deployment<'_> {
    pub fn shows(&self, topic: &str) -> bool {
        self.scope.is_none_or(|topics| topics.binary_search_by_key(&topic, String::as_str).is_ok())
    }
}

/// Returns the part of the overview that `console.js` refreshes, from the cache if possible.
async fn live_part(service: &Service, console: &Console, visitor: &Visitor, filters: &Filters) -> Result<Bytes, Problem> {
    let topics = scope(service, visitor, filters.topic()).await?;
    let homes = console.snapshots.get(service).await;
    let redis = service.store.hot().map(|redis| redis.health().up);
    let up = homes.iter().flat_map(|home| [home.health.up, home.snapshot.is_some()]).chain(redis).collect();
    let render = async || {
        let scope = topics.as_deref();
        let regions = by_region(service, homes.iter().map(|home| home.snapshot.as_ref().map(|snapshot| &snapshot.stats)), scope);
        let deployment = Deployment { service, homes: &homes, regions, scope, topic: filters.topic() };
        Bytes::from(live_view(&deployment, &Alerts::of(&deployment).await, filters).into_string())
    };
    Ok(console.renderings.get(CacheKey { topics: topics.clone(), address: filters.link(&[]), up }, render).await)
}

fn live_view(deployment: &Deployment<'_>, alerts: &Alerts<'_>, filters: &Filters) -> Markup {
    let regions: Vec<&Region<'_>> = deployment.regions.iter().filter(|region| filters.shows(region.name)).collect();
    html! {
        (alerts.render(deployment))
        (rates::headline(&regions, filters.period))
        div.panes {
            div {
                (grid::render(deployment, &regions, alerts, filters))
                (rates::regions(&regions, filters))
                (rates::verdicts(&regions, filters.period))
            }
            div {
                (rates::chart())
                (components::render(deployment))
            }
        }
    }
}

/// Shows the whole page. Visitors without the role `operate` are redirected to the key search.
pub async fn page(request: HttpRequest, service: Data<Service>, console: Data<Console>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    if !visitor.caller.may(Role::Operate) {
        return Ok(layout::see_other("/console/key"));
    }
    let filters = Filters::read(&request, &service)?;
    let now = live_part(&service, &console, &visitor, &filters).await?;
    let content = html! {
        (filters.heading())
        p.notice.bad role="alert" hidden data-stale { "Cannot reach " (service.instance) ". This page is out of date." span {} }
        p.notice.none role="status" hidden data-paused {}
        div data-live=(with_query("/console/live", filters.pairs())) data-topic=(filters.topic().unwrap_or_default()) {
            (PreEscaped(String::from_utf8_lossy(&now)))
        }
    };
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Overview, &content)))
}

/// Serves [`live_part`] on its own, for a refresh.
pub async fn live(request: HttpRequest, service: Data<Service>, console: Data<Console>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    visitor.caller.needs(Role::Operate)?;
    Ok(layout::ok_html(live_part(&service, &console, &visitor, &Filters::read(&request, &service)?).await?))
}

/// Returns the chart's data: each region's numbers of `first` and `duplicate` verdicts per time step, with the step's start.
pub async fn chart(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    visitor.caller.needs(Role::Operate)?;
    let params = Params::read(&request, &["topic", "period"])?;
    let (scope, minutes) = (service.visible_topics(&visitor.caller, params.get("topic"))?, parse_period(&params)?.unwrap_or(60));
    let deadline = Instant::now() + READ_TIMEOUT;
    let _permit = service.list_limit.acquire(&request, deadline).await?;
    let history = history::read(&service.store, scope.as_deref(), None, minutes, deadline).await;
    let mut regions = Vec::from_iter(history.regions);
    regions.sort_by_key(|(name, _)| service.store.table().iter().position(|(_, home)| home.region == *name));
    let regions = regions.into_iter().map(|(name, points)| json!({ "name": name, "counts": points.map(Vec::from_iter) }));
    Ok(layout::ok_json(&json!({ "now_ms": history.now_ms, "step_ms": history.step_ms, "regions": regions.collect::<Vec<_>>() })))
}
