//! The history on a key's page: operators' actions, and verifications, in which a consumer found out whether work in doubt happened.

use actix_web::HttpRequest;
use dedup_core::Digest;
use maud::{Markup, html};

use super::formatting::clock_text;
use super::sanitize::sanitize;
use crate::api::record_history;
use crate::http::problem::Problem;
use crate::service::Service;
use crate::wire::{AuditResponse, OperatorAction};

const ENTRIES_MAX: usize = 20;

/// Returns the audit log's entries for a key, or `None` if it certainly has none. `records` has the key's digests (hashes), one for each
/// topic and group. Call it only for a visitor with the role `operate`.
pub async fn read(service: &Service, request: &HttpRequest, records: &[Digest]) -> Result<Option<AuditResponse>, Problem> {
    let found = record_history(service, request, records, ENTRIES_MAX).await?;
    Ok(Some(found).filter(|found| !found.entries.is_empty() || !found.incomplete.is_empty()))
}

pub fn render(found: &AuditResponse) -> Markup {
    html! {
        section #history {
            h2 { "History" }
            @if !found.incomplete.is_empty() { p { "It may be incomplete. No response from: " (found.incomplete.join(", ")) } }
            table { @for entry in &found.entries { (row(entry)) } }
            @if found.next_cursor.is_some() { p.hint { "Showing the latest " (ENTRIES_MAX) " actions." } }
        }
    }
}

/// Describes an audited action as what its actor did. `key` is the wording for the affected key, such as "it" or "a key".
pub fn action_text(entry: &OperatorAction, key: &str) -> String {
    let topic = entry
        .topic
        .strip_prefix("machine/")
        .map_or_else(|| format!("the topic {}", entry.topic), |name| format!("the state machine {name}"));
    match entry.action.as_str() {
        "resolve-succeeded" => format!("resolved {key} as succeeded"),
        "resolve-failed" => format!("resolved {key} as failed"),
        "resolve-retry" => format!("resolved {key} for a retry"),
        "force-release" => format!("force-released {key}"),
        "forget" => format!("forgot {key}"),
        "verify-failed" => format!("failed to verify {key}"),
        "verify-happened" => "verified that the work happened".into(),
        "verify-not-happened" => "verified that the work did not happen".into(),
        "forget-group" => "forgot all keys of a group".into(),
        "forget-topic" => format!("forgot all keys of {topic}"),
        "forget-job" => "forgot the keys of a time range".into(),
        "create-topic" => format!("created {topic}"),
        "update-topic" => format!("changed {topic}"),
        "delete-topic" => format!("deleted {topic}"),
        // The epoch is the first part of every fence. An operator raises it so that fences keep increasing, as after `pg_upgrade`.
        "raise-epoch" => "raised the home's epoch".into(),
        other => other.into(),
    }
}

fn row(entry: &OperatorAction) -> Markup {
    let is_verification = entry.action.starts_with("verify-");
    html! {
        tr {
            th scope="row" {
                b { bdi { (sanitize(&entry.actor)) } } " " (action_text(entry, "it"))
                small { (clock_text(entry.at.as_deref())) }
                small.wraps { (entry.topic) " · " bdi { (sanitize(&entry.group)) } }
            }
            td {
                dl {
                    @if !is_verification { dt { "Reason" } dd { bdi { (sanitize(&entry.reason)) } } }
                    @if let Some(attempt) = entry.attempt {
                        dt { @if is_verification { "Verifier" } @else { "Owner" } @if attempt > 0 { " of attempt " (attempt) } }
                        dd { bdi { (sanitize(entry.owner.as_deref().unwrap_or("not named"))) } }
                    }
                    @if let Some(note) = &entry.note { dt { "Error" } dd { bdi { (sanitize(note)) } } }
                }
            }
        }
    }
}
