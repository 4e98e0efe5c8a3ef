//! `dedup audit`: lists operator actions on keys and changes to topics.

use std::process::ExitCode;

use dedup_client::{AuditEntry, AuditFilter};
use dedup_runtime::output::note;
use serde_json::Value;

use super::connect::{ConnectArgs, display_value};
use super::listing::{OutputArgs, Page, list_pages, one_line};

/// Options of `dedup audit`.
#[derive(Debug, clap::Args)]
#[command(after_help = "The log stores the RECORD that `dedup claims list` shows, but not the key. The console finds a key's entries.")]
pub struct AuditArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// Only entries of this topic, even a deleted one (default: all topics that the caller may access)
    #[arg(long)]
    topic: Option<String>,
    /// Only entries about this record
    #[arg(long, value_name = "UUID")]
    record: Option<String>,
    /// List at most this many of the latest entries
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the entries, newest first.
pub async fn run(args: AuditArgs) -> anyhow::Result<ExitCode> {
    let AuditArgs { connect, topic, record, limit, output } = args;
    let (client, mut filter) = (connect.client()?, AuditFilter { topic: topic.clone(), record, limit: None, cursor: None });
    let fetch_page = async |limit, cursor| {
        (filter.limit, filter.cursor) = (Some(limit), cursor);
        let page = client.audit_with(&filter).await?;
        Ok(Page { entries: page.entries, next_cursor: page.next_cursor, incomplete: page.incomplete })
    };
    let header = ["AT", "HOME", "ACTOR", "ACTION", "TOPIC", "GROUP", "RECORD", "DETAILS"];
    let print = |entries: Vec<AuditEntry>| {
        if let Some(topic) = topic.filter(|_| entries.is_empty()) {
            note(&format!("no entries were found for {topic}; `dedup topics list` shows the topics"));
        }
        output.print(entries, header, row);
    };
    list_pages(Some(limit), fetch_page, print).await
}

fn row(entry: AuditEntry) -> [String; 8] {
    let changes = entry.extra.get("changes").and_then(Value::as_object).into_iter().flatten();
    let changes =
        changes.map(|(name, change)| format!("{name}: {} -> {}", display_value(change.get("old")), display_value(change.get("new"))));
    let details: Vec<String> = Some(entry.reason).filter(|reason| !reason.is_empty()).into_iter().chain(changes).collect();
    // `record` is the hash of the affected key, as a UUID. It is all zeros for an action on a whole topic or group.
    let record = Some(display_value(entry.extra.get("record"))).filter(|record| *record != uuid::Uuid::nil().to_string());
    [
        entry.at.unwrap_or_default(),
        entry.home_region,
        entry.actor,
        entry.action,
        entry.topic,
        entry.group,
        record.unwrap_or_default(),
        details.join("; "),
    ]
    .map(|cell| if cell.is_empty() { "-".to_owned() } else { one_line(&cell) })
}
