//! How the overview looks.

use std::array;

use dedup_core::{Tier, Topic};
use dedup_store::{HomeFigures, HomeHealth};
use maud::{Markup, html};

use super::history::{Lane, Reading, Step};
use super::inert::inert;
use super::needs::Need;
use super::state::Console;
use super::words::{a_second, many, percent, span};
use crate::service::Service;
use crate::telemetry::metrics::Tally;

/// Rows of topics; the busiest ones.
const ROWS: usize = 24;

/// The part that changes.
pub fn shown(console: &Console, service: &Service, reading: &Reading, needs: &[Need]) -> Markup {
    let sum = |of: fn(&Tally) -> u64| reading.lanes.iter().map(|lane| of(&lane.now)).sum::<u64>();
    let (first, duplicate) = (sum(|t| t.first), sum(|t| t.duplicate));
    let hour = Step::sum(reading.lanes.iter().flat_map(|lane| &lane.steps));
    #[expect(clippy::cast_precision_loss, reason = "rates for people")]
    let rate = |n: u64| n as f64 / reading.seconds;
    html! {
        (attention(needs))
        dl.figures {
            div { dt { "Duplicate rate now" } dd { (percent(share(duplicate, first + duplicate))) } }
            div { dt { "Duplicate rate, 1 h" } dd { (percent(hour.duplicate_rate())) } }
            div { dt { "Verdicts per second" } dd { (a_second(rate(sum(|t| t.all() - t.undecided)))) } }
            div { dt { "Failed with 503" } dd { (percent(share(sum(|t| t.undecided), sum(Tally::all)))) } }
        }
        // (A script draws here, and sees to it that this part is left alone.)
        section #hour hidden data-hour="/console/hour" {
            h2 { "Duplicate rate by home region" }
            div {}
            p.hint { "Requests served by " (service.instance) ", for up to one hour. Times are UTC." }
        }
        (topics(service, reading))
        div.columns {
            section {
                h2 { "Verdicts per second by type" }
                (verdicts(&sum, &rate))
            }
            section {
                h2 { "Duplicates by tier" }
                (tiers(array::from_fn(|tier| reading.lanes.iter().map(|lane| lane.now.told_by[tier]).sum())))
            }
        }
        (parts(console, service))
    }
}

#[expect(clippy::cast_precision_loss, reason = "a share for people")]
fn share(part: u64, all: u64) -> Option<f64> {
    (all > 0).then(|| part as f64 / all as f64)
}

/// The one thing to read at three in the morning. (Only its heading is told to screen readers when it changes: the sentences have times in them.)
fn attention(needs: &[Need]) -> Markup {
    let urgent = needs.iter().any(|need| need.is_urgent);
    html! {
        section.needs.(if urgent { "bad" } else if needs.is_empty() { "good" } else { "busy" }) {
            h2 role="status" { @if needs.is_empty() { "No active alerts" } @else { (many(needs.len() as i64, "active alert")) } }
            @if !needs.is_empty() {
                ul {
                    @for need in needs {
                        li {
                            @if need.is_urgent { span.mark.bad { "Urgent" } " " }
                            (inert(&need.what))
                            @if let Some(page) = need.page { " " a href=(page) { "Details" } }
                            @if !need.details.is_empty() { ul { @for detail in &need.details { li { (inert(detail)) } } } }
                            small { (need.then) " Runbook: " (need.alert) }
                        }
                    }
                }
            }
        }
    }
}

fn topics(service: &Service, reading: &Reading) -> Markup {
    let mut lanes: Vec<&Lane> = reading.lanes.iter().collect();
    let hour = |lane: &Lane| lane.steps.iter().map(|step| u64::from(step.first) + u64::from(step.duplicate)).sum::<u64>();
    lanes.sort_by_cached_key(|lane| std::cmp::Reverse((lane.now.all(), hour(lane))));
    let more = lanes.len().saturating_sub(ROWS);
    lanes.truncate(ROWS);
    let longest = lanes.iter().map(|lane| lane.steps.len()).max().unwrap_or_default();
    // By name, so that a row stays where it is.
    lanes.sort_by(|a, b| (&a.now.topic, a.now.home).cmp(&(&b.now.topic, b.now.home)));
    html! {
        section {
            h2 { "Duplicate rate by topic and home region" }
            @if lanes.is_empty() {
                p { (service.instance) " has not received any checks, claims or events yet." }
            } @else {
                table.topics {
                    thead { tr { th scope="col" { "Topic, home" } th scope="col" { "Now" } th scope="col" { "Past hour" } th scope="col" { "Per second" } } }
                    tbody { @for lane in lanes { (row(service, lane, reading.seconds, longest)) } }
                }
                @if more > 0 { p.hint { "Showing the " (ROWS) " busiest of " (ROWS + more) "." } }
            }
        }
    }
}

fn row(service: &Service, lane: &Lane, seconds: f64, longest: usize) -> Markup {
    let Lane { now, steps } = lane;
    let hour = Step::sum(steps);
    #[expect(clippy::cast_precision_loss, reason = "a rate for people")]
    let a_second = a_second(now.all() as f64 / seconds);
    html! {
        tr #{ "t-" (Topic::as_str(&now.topic)) "-" (now.home.0) } {
            th.wraps scope="row" { (now.topic) small { (service.store.table().get(now.home).name) } }
            td.n { (percent(now.duplicate_rate())) }
            td.n { (line(steps, longest)) " " (percent(hour.duplicate_rate())) }
            td.n { (a_second) }
        }
    }
}

/// Height of a sparkline in its own units.
const LINE_HEIGHT: f64 = 20.0;

/// The hour's duplicate rate, 0 to 100 %, two steps a point. (The figure beside it says the same in words.)
///
/// The width stands for `longest` steps, so that the rows share one time axis.
fn line(steps: &[Step], longest: usize) -> Markup {
    let pairs: Vec<Option<f64>> = steps.rchunks(2).rev().map(|pair| Step::sum(pair).duplicate_rate()).collect();
    let width = longest.div_ceil(2).max(1);
    let begin = width.saturating_sub(pairs.len());
    let mut path = String::new();
    let mut drawn = false;
    for (at, rate) in pairs.iter().enumerate() {
        if let Some(rate) = rate {
            let (x, y) = (begin + at, LINE_HEIGHT - rate * (LINE_HEIGHT - 2.0) - 1.0);
            path.push_str(&if drawn { format!("L{} {y:.0}", x + 1) } else { format!("M{x} {y:.0}h1") });
        }
        drawn = rate.is_some();
    }
    html! { svg.line viewBox={ "0 0 " (width) " " (LINE_HEIGHT) } preserveAspectRatio="none" aria-hidden="true" { path d=(path) {} } }
}

fn verdicts(sum: &dyn Fn(fn(&Tally) -> u64) -> u64, rate: &dyn Fn(u64) -> f64) -> Markup {
    let usual: [(&str, u64); 3] =
        [("first", sum(|t| t.first)), ("duplicate", sum(|t| t.duplicate)), ("in progress", sum(|t| t.in_progress))];
    let others: [(&str, u64); 6] = [
        ("replayed", sum(|t| t.replayed)),
        ("mismatch", sum(|t| t.mismatch)),
        ("outside window", sum(|t| t.outside_window)),
        ("exhausted", sum(|t| t.exhausted)),
        ("in doubt", sum(|t| t.in_doubt)),
        ("no verdict (503)", sum(|t| t.undecided)),
    ];
    html! {
        table { @for (word, n) in usual.into_iter().chain(others.into_iter().filter(|(_, n)| *n > 0)) {
            tr { th scope="row" { (word) } td.n { (a_second(rate(n))) } }
        } }
    }
}

fn tiers(told: [u64; Tier::ALL.len()]) -> Markup {
    let all = told.iter().sum();
    let names = ["Memory (local)", "Redis (hot)", "Postgres (warm)", "Archive (cold)"];
    html! {
        table { @for (name, n) in names.into_iter().zip(told) {
            tr {
                th scope="row" { (name) }
                td.bar {
                    svg.lane viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true" {
                        rect.all width="100" height="1" {}
                        rect.warm width=(format!("{:.1}", share(n, all).unwrap_or_default() * 100.0)) height="1" {}
                    }
                }
                td.n { (percent(share(n, all))) }
            }
        } }
    }
}

/// Stores and helpers: up or not, since when, why.
fn parts(console: &Console, service: &Service) -> Markup {
    let figures = console.figures.homes();
    let filters = service.store.homes().filters();
    let part = |name: &str, is_up: bool, word: &str, more: &str| {
        html! { tr { th scope="row" { (name) } td { span.mark.(if is_up { "good" } else { "bad" }) { (word) } " " (inert(more)) } } }
    };
    let since = |at: std::time::Instant| span(i64::try_from(at.elapsed().as_millis()).unwrap_or(i64::MAX));
    let home = |home: &HomeHealth| {
        let loaded = filters.iter().find(|(name, _)| *name == home.name).map_or(0, |(_, filters)| filters.filters);
        let more = match (&home.why, home.round_trip) {
            (Some(why), _) => format!("for {}: {why}", since(home.since)),
            (None, trip) => {
                let trip = trip.map(|trip| format!(", round trip {:.1} ms", trip.as_secs_f64() * 1000.0)).unwrap_or_default();
                let filters = if loaded > 0 { format!(", {}", many(loaded as i64, "filter")) } else { String::new() };
                format!("for {}{trip}{filters}", since(home.since))
            }
        };
        part(&format!("Home {}", home.name), home.up, if home.up { "Up" } else { "Down" }, &more)
    };
    let janitor = |(name, figures): &(String, HomeFigures)| {
        let is_late = figures.open_segment_ms > 26 * 3_600_000 || figures.layout_wait_ms > 3_600_000;
        let more = format!("the open segment is {} old and rotates daily", span(figures.open_segment_ms));
        part(&format!("Janitor {name}"), !is_late, if is_late { "Late" } else { "On time" }, &more)
    };
    html! {
        section {
            h2 { "Components" }
            table.parts {
                @for health in service.store.homes().health() { (home(&health)) }
                @match service.store.hot().map(dedup_store::HotTier::health) {
                    None => (part("Redis", true, "Off", "not configured")),
                    Some(hot) => {
                        @let why = hot.why.map(|why| format!(": {why}")).unwrap_or_default();
                        (part("Redis", hot.up, if hot.up { "Up" } else { "Down" }, &format!("for {}{why}", since(hot.since))))
                    }
                }
                @for figures in &figures { (janitor(figures)) }
            }
        }
    }
}
