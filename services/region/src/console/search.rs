//! Renders the results of searching for a key without its topic or group. Each match is a record: the key's stored state in one topic and
//! group.

use maud::{Markup, html};

use super::formatting::grouped;
use super::history;
use super::key_status::{lookup_hints, status_of};
use super::key_view::key_link;
use super::sanitize::sanitize;
use super::visitor::Visitor;
use crate::api::{FoundRecord, FoundRecords};
use crate::wire::AuditResponse;

/// Renders the matches. `actions` has the key's entries in the audit log, if it has no record and the visitor may read them.
pub fn matches(visitor: &Visitor, key: &str, found: &FoundRecords<'_>, actions: Option<&AuditResponse>) -> Markup {
    html! {
        h1 { bdi { (sanitize(key)) } }
        @if !found.incomplete.is_empty() { p.notice.bad { "Incomplete search. No response from: " (found.incomplete.join(", ")) } }
        @if found.truncated { p.notice.bad { "The search reached its limit. Enter a topic or a group to search the rest." } }
        section #matches {
            @if !found.matches.is_empty() {
                table.claims {
                    thead { tr { th scope="col" { "Key" } th scope="col" { "Topic and group" } th scope="col" { "State" } } }
                    tbody { @for record in &found.matches { (row(visitor, record)) } }
                }
            } @else if !found.incomplete.is_empty() {
                p { "The key's state is unknown, because a home is unreachable. It may have a record there." }
            } @else if actions.is_some() {
                p { "The key has no record now. The audit log has these actions on it." }
            } @else {
                p { "No record was found. The key was never seen, has expired or was forgotten, or its group is not known." }
                (lookup_hints(key))
            }
        }
        @if let Some(actions) = actions { (history::render(actions)) }
        p.hint { "Pairs of topic and group searched: " (grouped(found.searched.len() as u64)) "." }
    }
}

fn row(visitor: &Visitor, FoundRecord { policy, group, key, home }: &FoundRecord<'_>) -> Markup {
    let status = status_of(home, policy);
    html! {
        tr {
            th scope="row" { (key_link(visitor, policy.topic.as_str(), group.as_str(), Some(key.as_str()))) }
            td.wraps { (policy.topic) small { bdi { (sanitize(group.as_str())) } } }
            td { span.mark.(status.mark) { (status.label) } }
        }
    }
}
