//! Renders the key page: the search form, one key's state in each storage tier, its stored result and the operator's actions.

use dedup_core::{Group, HomeId, Key, State, StoredResult, Tier, TopicPolicy};
use dedup_runtime::config::Role;
use dedup_store::KeyLookup;
use maud::{Markup, html};

use super::action_kind::ActionKind;
use super::formatting::bytes;
use super::key_fields::KeyFields;
use super::key_status::{describe, is_archived, is_expired, predict, status_of};
use super::sanitize::{hex_dump, sanitize};
use super::visitor::Visitor;
use super::{layout, links};
use crate::api::state_now;
use crate::http::problem::Problem;
use crate::service::Service;

/// The number of bytes shown of a binary result.
const DUMP_BYTES_MAX: usize = 1024;

/// The data for a key's page.
pub struct KeyView<'a> {
    pub service: &'a Service,
    pub visitor: &'a Visitor,
    pub policy: &'a TopicPolicy,
    pub key: &'a Key<'a>,
    pub group: &'a Group<'a>,
    pub lookup: &'a KeyLookup,
    /// The key's entries in the audit log, already rendered.
    pub history: Markup,
    /// The notice, already rendered, that two regions have accepted the key. It is empty if there is no unacknowledged conflict.
    pub conflict: Markup,
}

/// Renders the search form.
pub fn search_form(service: &Service, visitor: &Visitor, fields: &KeyFields<'_>) -> Markup {
    let topics = service.store.topics().names();
    let topics: Vec<_> =
        topics.iter().filter(|topic| topic.machine().is_none() && visitor.caller.may_use(topic)).take(SUGGESTED_TOPICS_MAX).collect();
    html! {
        form."ask" method="post" action="/console/key" data-lookup data-from-link {
            input type="hidden" name="proof" value=(visitor.csrf_token);
            div {
                label for="key" { "Key" }
                input #key name="key" value=(fields.key) required placeholder="eu:order-1" autocomplete="off" autocapitalize="off" spellcheck="false" dir="ltr";
            }
            div {
                label for="topic" { "Topic" }
                input #topic name="topic" value=(fields.topic) placeholder="any" list="topics" autocomplete="off" autocapitalize="off" spellcheck="false";
                datalist #topics { @for topic in topics { option value=(topic.as_str()) {} } }
            }
            div {
                label for="group" { "Group" }
                input #group name="group" value=(fields.group) placeholder="any" autocomplete="off" autocapitalize="off" spellcheck="false";
            }
            button.main type="submit" { "Look up" }
            details.http-key {
                summary { "The key is a webhook delivery id or a caller's Idempotency-Key" }
                div.fields {
                    @for (name, label, example) in HTTP_KEY_FIELDS {
                        div {
                            label for=(name) { (label) }
                            input id=(name) name=(name) placeholder=(example) autocomplete="off" autocapitalize="off" spellcheck="false";
                        }
                    }
                }
            }
        }
    }
}

/// The name, label and example of each field that `searched_key` reads.
const HTTP_KEY_FIELDS: [(&str, &str, &str); 4] = [
    ("path", "Webhook path and query", "/webhooks/stripe"),
    ("method", "Webhook method", "POST"),
    ("caller", "Caller", ""),
    ("region", "Region prefix", "eu"),
];

/// The number of topics that the form suggests. Any other topic can be typed in.
const SUGGESTED_TOPICS_MAX: usize = 200;

/// Renders the key's state and the available actions.
pub fn key_content(view: &KeyView<'_>, fields: &KeyFields<'_>, notice: Option<&Markup>) -> Markup {
    let prediction = predict(view.lookup, view.policy, view.key, view.service.store.secret());
    html! {
        (layout::reload_url(&link(view)))
        @if let Some(notice) = notice { (notice) }
        article.key {
            p.of { (view.policy.topic) @if *view.group != Group::default() { " · group " (sanitize(view.group.as_str())) } }
            h1 { bdi { (sanitize(view.key.as_str())) } }
            @match &view.lookup.home {
                Ok(home) => {
                    @let status = status_of(home, view.policy);
                    p.standing { span.mark.(status.mark) { (status.label) } }
                    (view.conflict)
                    (describe(home, view.policy, view.group.as_str(), view.key.as_str()))
                    @if let Some(fallback) = home.decided_in {
                        p { span.mark.busy { "Provisional" } " " (home_name(view, fallback)) " decided this instead of the key's home." }
                    }
                }
                Err(rejection) => {
                    p.standing { span.mark.bad { "Home unavailable" } }
                    p { (sanitize(&Problem::from_rejection(*rejection).detail)) ". The key's state is unknown. This region's cached copies are shown below." }
                }
            }
            section."told" aria-label="Expected verdict" {
                p { "A new request would get " strong { (prediction.label) } @if let Some(tier) = prediction.tier { " from " (tier_location(view, tier)) } ":" }
                p { (prediction.why) "." }
            }
            (actions(view))
        }
        (view.history)
        (tiers(view))
        @if let Ok(home) = &view.lookup.home && let Some(result) = home.record.as_ref().and_then(|record| record.result.as_ref()) {
            (stored_result(view, result, fields.with_result))
        }
        (details(view))
        h2 { "Find another key" }
        (search_form(view.service, view.visitor, &KeyFields { topic: "", group: "", ..*fields }))
    }
}

fn home_name<'a>(view: &KeyView<'a>, home: HomeId) -> &'a str {
    &view.service.store.table().get(home).name
}

/// Describes where a tier stores its data, such as "Redis in eu".
fn tier_location(view: &KeyView<'_>, tier: Tier) -> String {
    let fallback = view.lookup.home.as_ref().ok().and_then(|home| home.decided_in);
    let home = home_name(view, fallback.unwrap_or(view.key.home()));
    match tier {
        Tier::Local => format!("memory on {}", view.service.instance),
        Tier::Hot => format!("Redis in {}", view.service.region),
        Tier::Warm => format!("Postgres in home {home}"),
        Tier::Cold => format!("the archive in home {home}"),
    }
}

/// Renders whether each tier has the key, and whether a cached entry is valid (the state `believed`).
fn tiers(view: &KeyView<'_>) -> Markup {
    let row = |tier: Tier, mark: &'static str, label: &str, detail: &str| {
        html! {
            tr {
                th scope="row" { (tier.as_str()) small { (tier_location(view, tier)) } }
                td { span.mark.(mark) { (label) } " " (detail) }
            }
        }
    };
    // A positive location is a segment (a partition of recent keys, the warm tier). A negative one is an archive (the cold tier).
    let segment = view.lookup.home.as_ref().ok().and_then(|home| home.segment.as_ref());
    let in_home = |tier: Tier| match (&view.lookup.home, segment) {
        (Err(_), _) => row(tier, "bad", "Unavailable", ""),
        (Ok(_), Some((location, state))) if (*location < 0) == (tier == Tier::Cold) => {
            let kind = if *location < 0 { "archive" } else { "segment" };
            row(tier, "good", "Found", &format!("in {kind} {} ({state})", location.unsigned_abs()))
        }
        (Ok(_), _) => row(tier, "none", "Not found", ""),
    };
    html! {
        section {
            h2 { "Lookup by tier" }
            table {
                @for report in &view.lookup.caches {
                    @match report.state {
                        "absent" => (row(report.tier, "none", "Not found", "")),
                        "believed" => (row(report.tier, "good", "Found", "and valid")),
                        reason => (row(report.tier, "busy", "Outdated", &format!("and not used ({reason})"))),
                    }
                }
                (in_home(Tier::Warm))
                (in_home(Tier::Cold))
            }
            p.hint { "A key's home is the Postgres database that stores it. Memory and Redis only cache completed keys." }
        }
    }
}

/// Renders the stored result as text if it is UTF-8, and otherwise as a hex dump. Its media type is never interpreted.
fn stored_result(view: &KeyView<'_>, result: &StoredResult, is_requested: bool) -> Markup {
    html! {
        section #result {
            h2 { "Stored result" }
            @if result.omitted {
                p { "The result was not stored or has expired. Duplicates get only the outcome." }
            } @else if !is_requested {
                p { "The result is hidden, because it can contain tokens and personal data." }
                form.actions method="post" action="/console/key#result" {
                    (key_inputs(view))
                    button type="submit" name="show" value="result" { "Show result" }
                }
            } @else {
                p.of {
                    @if let Some(status) = result.status { "Status " (status) " · " }
                    (sanitize(result.media_type.as_deref().unwrap_or("no media type")))
                    @if let Some(body) = &result.body { " · " (bytes(body.len())) }
                }
                @if result.headers != "{}" && !result.headers.is_empty() { pre tabindex="0" aria-label="Headers" { (sanitize(&result.headers)) } }
                @match result.body.as_deref().map(|body| (body, std::str::from_utf8(body))) {
                    None | Some(([], _)) => p { "No body." },
                    Some((_, Ok(text))) => pre tabindex="0" aria-label="Body" dir="ltr" { (sanitize(text)) },
                    Some((body, Err(_))) => {
                        pre tabindex="0" aria-label="Body, as bytes" { (hex_dump(&body[..body.len().min(DUMP_BYTES_MAX)])) }
                        @if body.len() > DUMP_BYTES_MAX { p.hint { "Showing the first " (DUMP_BYTES_MAX) " bytes." } }
                    }
                }
            }
        }
    }
}

/// Renders a button for each action that applies to the key's record (its stored state). Each leads to a confirmation page.
fn actions(view: &KeyView<'_>) -> Markup {
    let record = view.lookup.home.as_ref().ok().and_then(|home| Some((home.record.as_deref()?, home.home_ms)));
    let Some((record, now)) = record.filter(|(record, now)| !is_expired(record, *now) && view.visitor.caller.may(Role::Operate)) else {
        return html! {};
    };
    let state = state_now(record, view.policy.rules(), now);
    // While a claim is in progress, `ends_ms` is the end of its lease.
    let is_verifying = view.lookup.home.as_ref().is_ok_and(|home| home.verification.is_some());
    let is_running = is_verifying || record.state == State::InProgress && now < record.ends_ms;
    let kinds: &[ActionKind] = match record.state {
        _ if matches!(state, "in_doubt" | "exhausted") => &[ActionKind::Resolve],
        _ if is_running => &[ActionKind::Resolve, ActionKind::ForceRelease],
        State::InProgress | State::InDoubt => &[ActionKind::Resolve, ActionKind::ForceRelease, ActionKind::Forget],
        State::Released => &[ActionKind::Resolve, ActionKind::Forget],
        State::Done | State::Issued => &[ActionKind::Forget],
    };
    html! {
        form.actions method="post" action="/console/key/confirm" {
            (key_inputs(view))
            input type="hidden" name="fence" value=(record.fence);
            input type="hidden" name="running" value=(is_running);
            @for kind in kinds { button.main[*kind == ActionKind::Resolve] type="submit" name="kind" value=(kind.as_str()) { (kind.title()) "…" } }
        }
    }
}

fn key_inputs(view: &KeyView<'_>) -> Markup {
    hidden_inputs(
        view.visitor,
        &KeyFields { topic: view.policy.topic.as_str(), group: view.group.as_str(), key: view.key.as_str(), with_result: false },
    )
}

/// Renders the hidden fields that pass a key to the next page.
pub fn hidden_inputs(visitor: &Visitor, fields: &KeyFields<'_>) -> Markup {
    html! {
        input type="hidden" name="proof" value=(visitor.csrf_token);
        input type="hidden" name="topic" value=(fields.topic);
        input type="hidden" name="group" value=(fields.group);
        input type="hidden" name="key" value=(fields.key);
    }
}

/// Renders a key in a list, as a button that opens its page.
pub fn key_link(visitor: &Visitor, topic: &str, group: &str, key: Option<&str>) -> Markup {
    html! {
        @match key {
            Some(key) => form method="post" action="/console/key" data-lookup {
                (hidden_inputs(visitor, &KeyFields { topic, group, key, with_result: false }))
                button.link type="submit" { bdi { (sanitize(key)) } }
            },
            None => "(key not stored, or forgotten)",
        }
    }
}

fn details(view: &KeyView<'_>) -> Markup {
    let digest = view.policy.scope(view.service.store.secret(), view.group).digest(view.key);
    let record = view.lookup.home.as_ref().ok().filter(|home| !is_archived(home)).and_then(|home| home.record.as_ref());
    html! {
        details {
            summary { "Technical details" }
            dl {
                dt { "Home" } dd { (view.service.store.table().get(view.key.home()).name) }
                dt { "Record ID in the audit log" } dd { code { (digest.0) } }
                @if let Some(record) = record {
                    dt { "Fence" } dd { code { (record.fence) } }
                    dt { "Fingerprint" } dd { @if record.fingerprint.is_some() { "present" } @else { "none" } }
                }
                dt { "Link to this page" }
                dd { a href=(link(view)) { "/console/key#…" } " (the key is in the URL fragment, so it is not logged)" }
            }
        }
    }
}

fn link(view: &KeyView<'_>) -> String {
    links::key(view.policy.topic.as_str(), view.group.as_str(), view.key.as_str())
}
