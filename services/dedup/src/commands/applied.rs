//! Prints the result of creating or updating ("applying") each topic or state machine, and derives the exit code from all results.

use std::process::ExitCode;

use dedup_client::{PutTopic, TopicView};
use futures_util::{StreamExt, stream};
use serde_json::Value;

use super::connect::{PENDING, display_value};
use super::forget_all::describe;
use dedup_runtime::output::{note, print_error, print_line};

/// The result of applying one topic or machine: its output, and whether every home has it.
pub struct Applied {
    line: String,
    everywhere: bool,
    /// A line for each changed setting.
    changes: Vec<String>,
}

impl Applied {
    /// `action` is `created`, `updated` or `unchanged`. `homes` pairs each home's name with `applied` or `pending`.
    pub fn new(name: &str, action: &str, version: u64, homes: &[(String, String)]) -> Self {
        let states: Vec<String> = homes.iter().map(|(home, state)| format!("{home} {state}")).collect();
        let line = format!("{name}: {action}, version {version} ({})", states.join(", "));
        Self { line, everywhere: homes.iter().all(|(_, state)| state == "applied"), changes: Vec::new() }
    }

    /// Builds the result from the service's response to a PUT.
    pub fn put(name: &str, action: &str, put: &PutTopic) -> Self {
        let homes: Vec<_> = put.homes.iter().map(|(home, state)| (home.clone(), state.clone())).collect();
        let changes = if action == "created" { Vec::new() } else { changes(put) };
        Self { changes, ..Self::new(name, action, put.version, &homes) }
    }

    /// The result of a dry run, whose changes belong to the standard output.
    pub fn preview(name: &str, action: &str, put: &PutTopic) -> Self {
        let first = if action == "unchanged" { format!("{name}: unchanged") } else { format!("{name}: would be {action} (dry run)") };
        Self { line: [vec![first], changes(put)].concat().join("\n"), everywhere: true, changes: Vec::new() }
    }

    /// A topic that already has the wanted settings.
    pub fn unchanged(topic: &str, view: &TopicView) -> Self {
        let state = |version: &Value| if version.as_u64() == view.version { "applied" } else { "pending" };
        let homes: Vec<_> = home_versions(view).map(|(home, version)| (home.clone(), state(version).to_owned())).collect();
        Self::new(topic, "unchanged", view.version.unwrap_or_default(), &homes)
    }
}

/// Returns a line for each changed setting, and one that counts the unfinished claims whose work the change lets run again.
fn changes(put: &PutTopic) -> Vec<String> {
    let freed = (put.unfinished.total() > 0).then(|| format!("  freed: {}", describe(put.unfinished)));
    put.changes()
        .map(|(setting, old, new)| format!("  {setting}: {} -> {}", display_value(Some(old)), display_value(Some(new))))
        .chain(freed)
        .collect()
}

/// Returns the version of a topic that each home has.
pub fn home_versions(view: &TopicView) -> impl Iterator<Item = (&String, &Value)> {
    view.policy.other.get("homes").and_then(Value::as_object).into_iter().flatten()
}

/// How many topics or machines are applied concurrently.
const CONCURRENCY: usize = 8;

/// Applies each entry, and prints the results in input order. A failure does not stop the remaining entries.
pub async fn apply_all<T>(all: &[(String, T)], apply: impl AsyncFn(&str, &T) -> anyhow::Result<Applied>) -> ExitCode {
    let (mut failed, mut pending) = (false, false);
    let mut done = stream::iter(all).map(async |(name, entry)| (name, apply(name, entry).await)).buffered(CONCURRENCY);
    while let Some((name, done)) = done.next().await {
        match done {
            Ok(applied) => {
                print_line(applied.line);
                // Scripts read one line per topic from standard output.
                applied.changes.iter().for_each(|line| note(line));
                pending |= !applied.everywhere;
            }
            Err(error) => {
                print_line(format!("{name}: failed"));
                print_error(&error.context(name.clone()));
                failed = true;
            }
        }
    }
    if pending {
        print_error(&anyhow::anyhow!(
            "some homes or instances have not applied the changes yet; the service keeps retrying, and the same command confirms them"
        ));
    }
    match (failed, pending) {
        (true, _) => ExitCode::FAILURE,
        (false, true) => ExitCode::from(PENDING),
        (false, false) => ExitCode::SUCCESS,
    }
}
