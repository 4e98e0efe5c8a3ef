//! The filters of the console's overview: topic, region, period, name and page. All are in the URL, so that a link shows the same page.

use actix_web::HttpRequest;
use maud::{Markup, html};

use super::NOW;
use crate::console::links::{with_changes, with_query};
use crate::http::problem::{Code, Problem};
use crate::http::query::{Params, parameter};
use crate::service::Service;

/// Each period's value in the URL, and its name. The indexes are `NOW`, `HOUR` and `DAY`.
pub const PERIODS: [(&str, &str); 3] = [("", "Now"), ("1h", "1 hour"), ("24h", "24 hours")];

pub struct Filters {
    params: Params,
    /// An index of [`PERIODS`].
    pub period: usize,
    /// The page of the grid (the table of topics or groups by region), from 1.
    pub page: usize,
}

impl Filters {
    pub fn read(request: &HttpRequest, service: &Service) -> Result<Self, Problem> {
        let params = Params::read_known(request, &["topic", "region", "period", "name", "page"])?;
        if let Some(region) = params.get("region").filter(|region| service.store.table().iter().all(|(_, home)| home.region != *region)) {
            return Err(Problem::new(Code::NotFound, format!("No such region: {region}.")));
        }
        let period = params.get("period").map_or(Some(NOW), |chosen| PERIODS.iter().position(|(value, _)| *value == chosen));
        let page = params.get("page").map_or(Some(1), |page| page.parse().ok().filter(|page| *page > 0));
        let (period, page) =
            (period.ok_or_else(|| parameter("period", "must be 1h or 24h"))?, page.ok_or_else(|| parameter("page", "must be 1 or more"))?);
        Ok(Self { params, period, page })
    }

    pub fn topic(&self) -> Option<&str> {
        self.params.get("topic")
    }

    /// Returns the text that the names of the grid's rows must contain.
    pub fn name(&self) -> &str {
        self.params.get("name").unwrap_or_default().trim()
    }

    pub fn shows(&self, region: &str) -> bool {
        self.params.get("region").is_none_or(|chosen| chosen == region)
    }

    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.params.iter()
    }

    /// Returns the address of this page with some filters changed.
    pub fn link(&self, changes: &[(&str, &str)]) -> String {
        with_changes("/console", &self.params, changes)
    }

    /// Returns the address of another topic and region, for the same period.
    pub fn link_to(&self, topic: &str, region: &str) -> String {
        with_query("/console", [("topic", topic), ("region", region), ("period", PERIODS[self.period].0)])
    }

    /// Renders the title and the controls, which the script does not refresh.
    pub fn heading(&self) -> Markup {
        let (topic, region) = (self.topic(), self.params.get("region"));
        html! {
            div.head {
                h1.wraps {
                    "Overview" @if let Some(topic) = topic { " of " (topic) } @if let Some(region) = region { " in " (region) }
                }
                form.search method="get" action="/console" role="search" {
                    @for (name, value) in self.pairs().filter(|(name, _)| !["name", "page"].contains(name)) {
                        input type="hidden" name=(name) value=(value);
                    }
                    @let label = if topic.is_some() { "Filter groups" } else { "Filter topics" };
                    input type="search" name="name" value=(self.name()) placeholder=(label) aria-label=(label) autocomplete="off" spellcheck="false";
                }
                nav.periods aria-label="Period" {
                    @for (index, (value, name)) in PERIODS.iter().enumerate() {
                        a href=(self.link(&[("period", value), ("page", "")])) aria-current=[(index == self.period).then_some("true")] { (name) }
                    }
                }
                button type="button" hidden data-pause { "Pause" }
            }
            p.related {
                @if region.is_some() { a href=(self.link(&[("region", "")])) { "All regions" } }
                @if let Some(topic) = topic {
                    a href=(self.link_to("", region.unwrap_or_default())) { "All topics" }
                    @for (page, title) in [("/console/claims", "Its claims"), ("/console/topics", "Its settings")] {
                        @if !topic.starts_with("machine/") { a href=(with_query(page, [("topic", topic)])) { (title) } }
                    }
                }
            }
        }
    }
}
