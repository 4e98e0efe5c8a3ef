//! The audit log page, which lists operator actions on keys and changes to topics.
//! An entry identifies its key only by a record ID, which is a hash of the topic, group and key.

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use maud::{Markup, html};
use serde_json::Value;

use super::formatting::clock_text;
use super::history::action_text;
use super::layout::{self, Tab};
use super::links::{with_changes, with_query};
use super::page_error::PageError;
use super::sanitize::{sanitize, shortened};
use super::scope::{scope, topic_filter};
use super::session::authenticate;
use crate::api::list_actions;
use crate::http::query::Params;
use crate::service::Service;
use crate::wire::OperatorAction;

const PATH: &str = "/console/audit";
const PAGE_SIZE: usize = 100;

/// Shows one page of the audit log, newest first.
pub async fn page(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    visitor.caller.needs(Role::Operate)?;
    let params = Params::read_known(&request, &["topic", "record", "cursor"])?;
    scope(&service, &visitor, params.get("topic")).await?;
    let found = list_actions(&service, &request, &visitor.caller, &params, PAGE_SIZE).await?;
    let content = html! {
        h1 { "Audit" }
        p {
            "The log stores record IDs, not keys, so it cannot reveal a forgotten key. For the actions on one key, "
            a href="/console/key" { "find the key" } "."
        }
        form."ask" method="get" action=(PATH) {
            (topic_filter(&service, &visitor, params.get("topic")))
            div {
                label for="record" { "Record ID" }
                input #record name="record" value=(params.get("record").unwrap_or_default()) pattern="[0-9a-fA-F\\-]{32,36}" autocomplete="off" spellcheck="false";
            }
            button type="submit" { "Show" }
        }
        @if !found.incomplete.is_empty() { p.notice.bad { "Incomplete list. No response from: " (found.incomplete.join(", ")) } }
        section {
            @if found.entries.is_empty() { p { "No audit entries found." } }
            table.audit { @for entry in &found.entries { (row(entry)) } }
        }
        @if let Some(next) = &found.next_cursor { p { a href=(with_changes(PATH, &params, &[("cursor", next)])) { "Older entries" } } }
    };
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Audit, &content)))
}

fn row(entry: &OperatorAction) -> Markup {
    // An action on a whole topic or group has a record ID of zeros.
    let has_record = entry.record.contains(|digit| !matches!(digit, '0' | '-'));
    html! {
        tr {
            th scope="row" {
                b { bdi { (sanitize(&entry.actor)) } } " " (action_text(entry, "a key"))
                small { (clock_text(entry.at.as_deref())) " · home " (entry.home_region) }
            }
            td {
                @for (name, change) in &entry.changes {
                    div { (name) ": " @if entry.action != "create-topic" { (setting(&change.old)) " → " } (setting(&change.new)) }
                }
                @if !entry.reason.is_empty() { "“" bdi { (sanitize(&entry.reason)) } "”" }
                small {
                    (entry.topic) @if !entry.group.is_empty() { " · " bdi { (sanitize(&entry.group)) } }
                    @if has_record { " · record " a href=(with_query(PATH, [("record", entry.record.as_str())])) { code { (entry.record) } } }
                }
            }
        }
    }
}

/// Formats a setting's value. Long JSON, such as the definition of a state machine, is cut short.
fn setting(value: &Value) -> String {
    match value {
        Value::Null => "not set".to_owned(),
        Value::String(text) => sanitize(text).into_owned(),
        other => shortened(&other.to_string(), 200).into_owned(),
    }
}
