//! The list of topics, and a topic's page with every setting. That page also compares the window (how long keys are retained) with
//! the ages of duplicates (how long after the first request they arrived).

use std::time::Instant;

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{Consistency, KeepKey, Keys, Mode, OnFailure, TopicPolicy, Window};
use dedup_runtime::config::Role;
use maud::{Markup, html};

use super::formatting::{exact_duration, grouped, percent, pluralize, share};
use super::layout::{self, Tab};
use super::links::{self, with_query};
use super::page_error::PageError;
use super::scope::no_such_topic;
use super::session::authenticate;
use super::visitor::Visitor;
use crate::http::query::Params;
use crate::service::Service;
use crate::stats::READ_TIMEOUT;
use crate::stats::ages::DuplicateAges;

pub async fn page(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    visitor.caller.needs(Role::Use)?;
    let params = Params::read_known(&request, &["topic"])?;
    let _permit = service.list_limit.acquire(&request, service.deadline_of(&request)?).await?;
    let mut topics = service.store.topics().list().await;
    topics.retain(|(policy, _)| policy.topic.machine().is_none() && visitor.caller.may_use(&policy.topic));
    let content = match params.get("topic") {
        None => html! {
            h1 { "Topics" }
            (unreachable_homes(&service))
            section {
                @if topics.is_empty() {
                    p { "No topics yet. Create one with " code { "dedup topics create" } ", or see " a href="/docs" { "the API's page" } "." }
                } @else {
                    table.topics {
                        thead { tr { @for title in ["Topic", "Window", "On failure", "Consistency"] { th scope="col" { (title) } } } }
                        tbody { @for (policy, versions) in &topics { (row(&service, policy, versions)) } }
                    }
                }
            }
        },
        Some(name) => {
            let (policy, versions) = topics.iter().find(|(policy, _)| policy.topic.as_str() == name).ok_or_else(|| no_such_topic(name))?;
            let ages = DuplicateAges::read(&service, name, Instant::now() + READ_TIMEOUT).await;
            topic_page(&service, &visitor, policy, versions, &ages)
        }
    };
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Topics, &content)))
}

fn unreachable_homes(service: &Service) -> Markup {
    let homes: Vec<String> = service.store.homes().health().into_iter().filter(|home| !home.up).map(|home| home.name).collect();
    html! { @if !homes.is_empty() { p.notice.none { "The settings in " (homes.join(", ")) " are unknown, because that home is unreachable." } } }
}

/// Renders a badge if a reachable home has an older version of the topic's policy.
fn outdated_homes(service: &Service, policy: &TopicPolicy, versions: &[(String, i64)]) -> Markup {
    let homes = versions.iter().zip(service.store.homes().health());
    let behind: Vec<String> =
        homes.filter(|((_, version), home)| home.up && *version < policy.version).map(|(_, home)| home.name).collect();
    html! { @if !behind.is_empty() { " " span.mark.bad { "Policy out of date in " (behind.join(", ")) } } }
}

fn window_text(window: Window) -> String {
    match window {
        Window::Ms(ms) => exact_duration(ms),
        Window::Forever => "forever".to_owned(),
    }
}

fn row(service: &Service, policy: &TopicPolicy, versions: &[(String, i64)]) -> Markup {
    let policies = &policy.policies;
    html! {
        tr {
            th.wraps scope="row" {
                a href=(with_query("/console/topics", [("topic", policy.topic.as_str())])) { (policy.topic) }
                @if policies.mode == Mode::Observe { " " span.mark.busy { "observe mode" } }
                (outdated_homes(service, policy, versions))
            }
            td { (window_text(policy.window)) }
            td { (policies.on_failure.as_str()) }
            td { (policies.consistency.as_str()) }
        }
    }
}

fn topic_page(service: &Service, visitor: &Visitor, policy: &TopicPolicy, versions: &[(String, i64)], ages: &DuplicateAges) -> Markup {
    let name = policy.topic.as_str();
    html! {
        div.head {
            h1.wraps { (name) (outdated_homes(service, policy, versions)) }
            @if visitor.caller.may(Role::Operate) {
                a href=(links::overview(name, "")) { "Counts and rates of all regions" }
                a href=(with_query("/console/audit", [("topic", name)])) { "Changes and actions" }
            }
        }
        (unreachable_homes(service))
        div.columns {
            section #settings {
                h2 { "Settings, version " (policy.version) }
                table { @for (setting, value, meaning) in settings(policy) {
                    tr { th scope="row" { code { (setting) } } td { b { (value) } small { (meaning) } } }
                } }
            }
            section #ages { h2 { "How late duplicates arrive" } (late_duplicates(policy.window, ages)) }
        }
    }
}

/// Returns the name, value and meaning of every setting.
fn settings(policy: &TopicPolicy) -> [(&'static str, String, &'static str); 13] {
    let policies = &policy.policies;
    let or_none = |value: Option<String>| value.unwrap_or_else(|| "not set".to_owned());
    let on_failure = match policies.on_failure {
        OnFailure::Retry => "After a failure or an expired lease, the next claim runs the work again.",
        OnFailure::Hold => "After a failure or an expired lease, the key is held in doubt.",
    };
    let consistency = match policies.consistency {
        Consistency::Strong => "While a key's home is unreachable, its requests fail.",
        Consistency::Available => "While a key's home is unreachable, a fallback home decides.",
        Consistency::Eventual => "The receiving region decides at once, and updates the key's home later.",
    };
    let mode = match policies.mode {
        Mode::Enforce => "Duplicates are reported as such.",
        Mode::Observe => "Every request gets the verdict first.",
    };
    let keys = match policies.keys {
        Keys::Any => "Callers choose their keys.",
        Keys::Issued => "Only issued keys are accepted.",
    };
    let keep_key = match policy.keep_key {
        KeepKey::Open => "A key's text is stored until its claim is completed.",
        KeepKey::Always => "A key's text is always stored.",
        KeepKey::Never => "A key's text is never stored.",
    };
    let max_attempts = if policies.max_attempts > 0 { pluralize(policies.max_attempts, "attempt") } else { "no limit".to_owned() };
    [
        ("window_ms", window_text(policy.window), "How long keys are retained."),
        ("lease_ms", exact_duration(policy.lease_ms), "The lease of a claim that requests none."),
        ("lease_max_ms", exact_duration(policy.lease_max_ms), "The longest lease that a claim may request."),
        ("on_failure", policies.on_failure.as_str().into(), on_failure),
        ("max_attempts", max_attempts, "How often a key may be claimed before it is exhausted."),
        ("consistency", policies.consistency.as_str().into(), consistency),
        ("mode", policies.mode.as_str().into(), mode),
        ("pinned_region", or_none(policies.pinned_region.clone()), "The region that stores every key. Keys then have no prefix."),
        ("default_region", or_none(policy.default_region.clone()), "The region of keys without a prefix."),
        (
            "keep_results_ms",
            or_none(policy.keep_results_ms.map(exact_duration)),
            "How long results are retained, if not for the whole window.",
        ),
        ("keep_key", policy.keep_key.as_str().into(), keep_key),
        ("keys", policies.keys.as_str().into(), keys),
        ("token_lifetime_ms", exact_duration(policies.token_lifetime_ms), "How long an issued key may wait for its first use."),
    ]
}

/// Renders how many duplicates each shorter window would have missed.
fn late_duplicates(window: Window, ages: &DuplicateAges) -> Markup {
    // A partial count could suggest a window that lets duplicates through.
    if !ages.unknown.is_empty() {
        return html! { p { span.mark.none { "Unknown" } " for " (ages.unknown.join("; ")) } };
    }
    let is_shorter = |ms: i64| if let Window::Ms(window_ms) = window { ms < window_ms } else { true };
    let rows: Vec<(i64, u64)> = ages.missed_by_window().filter(|(ms, _)| is_shorter(*ms)).collect();
    // The table ends at the shortest window that would have missed nothing.
    let enough = rows.iter().position(|(_, missed)| *missed == 0);
    let (all, unmeasured) = (ages.duplicates, ages.unmeasured());
    let is_exact = unmeasured == 0 && !ages.has_gap;
    html! {
        p {
            "All regions together had " (pluralize(all, "duplicate")) " in the past 24 hours"
            @match enough.filter(|_| all > 0 && is_exact) {
                Some(index) => { ", all within " b { (exact_duration(rows[index].0)) } " of the first request." }
                None => ".",
            }
        }
        @if unmeasured > 0 {
            p.notice.none { "The age of " (grouped(unmeasured)) " of them is unknown, because they come from SQL callers or from before an upgrade. Any shorter window may miss those." }
        }
        @if ages.has_gap { p.notice.none { "An instance crashed or lost its connection in that time, so its last duplicates are missing." } }
        @if all > unmeasured {
            table {
                thead { tr { th scope="col" { "A window of" } th.n scope="col" { "would have missed" } } }
                tbody { @for (ms, missed) in rows.iter().take(enough.map_or(rows.len(), |index| index + 1)).rev() {
                    tr {
                        th scope="row" { (exact_duration(*ms)) }
                        td.n { @if !is_exact { "at least " } (grouped(*missed)) " of " (grouped(all)) " (" (percent(share(*missed, all))) ")" }
                    }
                } }
            }
            p.hint { "One day says nothing about a rare replay, so keep the window longer than your broker or sender can redeliver." }
        }
    }
}
