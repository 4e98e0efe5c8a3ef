//! The alerts on the console's overview, for all regions. Each says what is wrong, where, and if it is known, since when.

mod claims;
mod components;
mod failures;
mod jumps;

use dedup_store::WalArchive;
use maud::{Markup, html};

use super::formatting::pluralize;
use super::overview::{Deployment, Home};
use super::runbook;
use super::sanitize::sanitize;
use crate::stats::regions::UnknownReason;

/// How many items an alert lists, because an incident can affect hundreds of topics.
const DETAILS_MAX: usize = 5;

/// How bad an alert is, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// Work may run twice, or requests get no verdict.
    Urgent,
    /// Traffic is unusual, or keys wait for an operator.
    Attention,
    /// Nothing is affected yet.
    Maintenance,
}

/// An active alert.
pub struct Alert {
    severity: Severity,
    /// The name of the Prometheus alert for the same condition, and of its section in the runbook.
    name: &'static str,
    summary: String,
    /// The affected items, the worst first.
    details: Vec<Detail>,
    /// The consequence, or the recommended action.
    advice: &'static str,
    /// The page that shows more.
    page: String,
}

/// One line about an affected item.
struct Detail {
    text: String,
    page: Option<String>,
}

impl Alert {
    fn new(severity: Severity, name: &'static str, summary: String, advice: &'static str) -> Self {
        Self { severity, name, summary, details: Vec::new(), advice, page: "#components".into() }
    }

    /// Sets details that have no link.
    fn with_notes(self, notes: impl IntoIterator<Item = String>) -> Self {
        Self { details: notes.into_iter().map(|text| Detail { text, page: None }).collect(), ..self }
    }
}

/// The active alerts, the worst first.
pub struct Alerts<'a> {
    list: Vec<Alert>,
    /// The topics and regions whose requests are failing.
    pub failing: Vec<(&'a str, &'a str)>,
    /// The topics and regions whose duplicate rate has jumped.
    pub jumping: Vec<(&'a str, &'a str)>,
}

impl<'a> Alerts<'a> {
    pub async fn of(deployment: &'a Deployment<'_>) -> Self {
        let (failures, jumps) = (failures::find(&deployment.regions), jumps::find(&deployment.regions));
        // The sort is stable, so causes stay ahead of their effects.
        let mut list = components::alerts(deployment);
        list.extend(failures::alerts(deployment, &failures));
        list.extend(jumps::alert(deployment, &jumps).await);
        list.extend(claims::alerts(deployment).await);
        list.sort_by_key(|alert| alert.severity);
        Self {
            list,
            failing: failures.iter().map(|failure| (failure.topic, failure.region.name)).collect(),
            jumping: jumps.iter().map(|jump| (jump.topic, jump.region.name)).collect(),
        }
    }

    /// Renders the alerts. Screen readers announce only the heading, because the durations in the list change constantly.
    pub fn render(&self, deployment: &Deployment<'_>) -> Markup {
        let starting = deployment.regions.iter().filter(|region| region.unknown.is_some_and(|why| why != UnknownReason::NoInstanceReports));
        let starting: Vec<&str> = starting.map(|region| region.name).collect();
        let has_unknown_wal_archive =
            |home: &&Home| home.snapshot.as_ref().is_some_and(|snapshot| snapshot.server.wal_archive == WalArchive::Unknown);
        let (mark, heading) = match self.list.first() {
            Some(worst) => (if worst.severity == Severity::Urgent { "bad" } else { "busy" }, pluralize(self.list.len(), "active alert")),
            None if !starting.is_empty() => ("none", format!("Waiting for the first reports from {}", starting.join(", "))),
            None if let Some(home) = deployment.homes.iter().find(has_unknown_wal_archive) => {
                ("none", format!("No active alerts, but the state of the WAL archive of home {} is unknown", home.health.name))
            }
            None => ("good", "No active alerts".to_owned()),
        };
        html! {
            section #alerts.needs.(mark) {
                h2 role="status" { (heading) }
                @if !self.list.is_empty() { ul { @for alert in &self.list { (item(alert)) } } }
            }
        }
    }
}

fn item(alert: &Alert) -> Markup {
    html! {
        li {
            p {
                @if alert.severity == Severity::Urgent { span.mark.bad { "Urgent" } " " }
                b { (sanitize(&alert.summary)) } " " a href=(alert.page) { "Details" }
            }
            @if !alert.details.is_empty() {
                ul {
                    @for Detail { text, page } in alert.details.iter().take(DETAILS_MAX) {
                        li { @match page { Some(page) => a href=(page) { (sanitize(text)) }, None => (sanitize(text)) } }
                    }
                    @if alert.details.len() > DETAILS_MAX { li { "and " (alert.details.len() - DETAILS_MAX) " more" } }
                }
            }
            small { (alert.advice) " " a href=(runbook::link(alert.name)) { "Runbook: " (alert.name) } }
        }
    }
}
