//! `dedup keys resolve`, for one key or a list of keys.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow, bail, ensure};
use dedup_client::{Client, FindKey, Resolve, ResolveBatch, ResolveItem, ResolveResult};
use dedup_stdio::output::{note, say};

use super::connect::explained;
use super::key_args::ScopeArgs;
use super::keys::say_where;
use crate::reader::{Content, ExtraColumns, FormatArgs, RECORD_BYTES_MAX, Reader, decode};

/// The whole input is read first, so that a bad line changes nothing.
const KEYS_MAX: usize = 1_000_000;
/// Longer than any stored key, and short enough for a batch to fit in a request.
const KEY_BYTES_MAX: usize = 1024;
const INPUT_BYTES_MAX: u64 = 256 << 20;
/// Small enough to end well within the service's deadline.
const BATCH_KEYS: usize = 250;
/// How many of the keys that are not held are searched for in other groups.
const SEARCHED_MAX: usize = 20;

#[derive(Debug, clap::Args)]
pub struct ResolveArgs {
    /// Topic of the keys
    #[arg(long)]
    topic: String,
    #[command(flatten)]
    scope: ScopeArgs,
    /// Outcome to record
    #[arg(long = "as", value_name = "OUTCOME")]
    outcome: ResolveAs,
    /// Reason to record in the audit log
    #[arg(long)]
    reason: String,
    /// Read the keys from this file, or from standard input with `-`, and resolve those that are in doubt or exhausted
    #[arg(long, value_name = "FILE", conflicts_with = "one_key")]
    file: Option<PathBuf>,
    /// Show which keys are in doubt or exhausted, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Key, as `<region>:<id>`. The prefix is optional if the topic has a default region; pinned topics use none
    #[arg(value_name = "KEY", required_unless_present = "file")]
    one_key: Option<String>,
    #[command(flatten)]
    format: FormatArgs,
}

/// What became of a key's work.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum ResolveAs {
    /// The work completed successfully
    Succeeded,
    /// The work failed permanently
    Failed,
    /// Allow the work to be retried, starting at attempt 1
    Retry,
}

impl ResolveAs {
    /// Returns its name in the API, and its effect.
    fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::Succeeded => ("succeeded", "marked as succeeded, so further requests return duplicate"),
            Self::Failed => ("failed", "marked as failed, so further requests return duplicate with outcome failed"),
            Self::Retry => ("retry", "the next claim returns first and starts at attempt 1"),
        }
    }
}

pub async fn resolve(client: &Client, args: &ResolveArgs) -> anyhow::Result<ExitCode> {
    match (&args.one_key, &args.file) {
        (Some(key), _) if !args.dry_run => resolve_one(client, args, args.scope.stored_key(key)).await,
        (Some(key), _) => resolve_many(client, args, &[args.scope.stored_key(key)]).await,
        (None, file) => resolve_many(client, args, &read_keys(file.as_deref(), args)?).await,
    }
}

async fn resolve_one(client: &Client, args: &ResolveArgs, key: String) -> anyhow::Result<ExitCode> {
    let (word, meaning) = args.outcome.describe();
    let (group, reason) = (args.scope.group.clone(), args.reason.clone());
    let request = Resolve { key: key.clone(), group, outcome: word.to_owned(), result: None, reason };
    let resolved = client.resolve(&args.topic, &request).await.map_err(|error| {
        let is_held_elsewhere = error.problem().is_some_and(|problem| problem.extra.contains_key("held_in_groups"));
        if is_held_elsewhere { anyhow!("{}; pass that group with --group", explained(error)) } else { explained(error) }
    })?;
    let owner = resolved.owner.map_or_else(String::new, |owner| format!(" by {owner}"));
    say(format!("{key}: resolved attempt {}{owner}; {meaning}", resolved.attempt));
    say_where(resolved.decided_in.as_deref(), &resolved.incomplete);
    Ok(ExitCode::SUCCESS)
}

/// Returns the distinct keys in their order.
fn read_keys(path: Option<&Path>, args: &ResolveArgs) -> anyhow::Result<Vec<String>> {
    let (name, file) = crate::input::open(path)?;
    let read = || {
        let source = decode(file, args.format.encoding)?.stream;
        let mut reader = Reader::new(source, &args.format, &ExtraColumns::default(), RECORD_BYTES_MAX);
        let (mut keys, mut seen) = (Vec::new(), HashSet::new());
        while let Some(content) = reader.advance()? {
            let line = reader.line;
            ensure!(reader.position() <= INPUT_BYTES_MAX, "it has over {KEYS_MAX} keys or 256 MiB; split it");
            let key = match content {
                Content::Entry => std::str::from_utf8(&reader.entry.key).with_context(|| format!("line {line}: pass --encoding"))?,
                Content::Header | Content::Blank => continue,
                Content::Bad(bad) => bail!("line {line}: {bad}"),
            };
            ensure!(key.len() <= KEY_BYTES_MAX, "line {line}: the key has {} bytes, which no stored key has", key.len());
            if !key.trim().is_empty() && seen.insert(key.to_owned()) {
                ensure!(keys.len() < KEYS_MAX, "it has over {KEYS_MAX} keys or 256 MiB; split it");
                keys.push(args.scope.stored_key(key));
            }
        }
        reader.warnings(false).iter().for_each(|warning| note(warning));
        ensure!(!keys.is_empty(), "it has no keys");
        Ok(keys)
    };
    read().context(name)
}

/// What happened to the keys so far.
#[derive(Default)]
struct Tally<'k> {
    resolved: usize,
    not_held: usize,
    /// Those among `not_held` that have no record.
    absent: usize,
    failed: usize,
    /// The first few of `not_held`.
    examples: Vec<&'k str>,
}

impl<'k> Tally<'k> {
    /// Counts a result, and returns its description.
    fn add(&mut self, key: &'k str, result: &ResolveResult) -> String {
        let state = result.state.as_deref().unwrap_or_default();
        match result.status.as_deref() {
            None => {
                self.failed += 1;
                format!("failed: {}", result.problem.as_ref().and_then(|problem| problem.detail.as_deref()).unwrap_or("no result"))
            }
            Some(_) if !result.incomplete.is_empty() => {
                self.failed += 1;
                format!("failed: it may still be held in {}, which did not respond", result.incomplete.join(", "))
            }
            Some(status @ ("resolved" | "would_resolve")) => {
                self.resolved += 1;
                format!("{} ({state})", if status == "resolved" { "resolved" } else { "would be resolved" })
            }
            Some(_) => {
                self.not_held += 1;
                self.absent += usize::from(state == "absent");
                if self.examples.len() < SEARCHED_MAX {
                    self.examples.push(key);
                }
                format!("not held ({state})")
            }
        }
    }
}

/// Prints a line for each key, and a summary.
async fn resolve_many(client: &Client, args: &ResolveArgs, keys: &[String]) -> anyhow::Result<ExitCode> {
    let (mut tally, mut rest, mut batch_keys) = (Tally::default(), keys, BATCH_KEYS);
    while !rest.is_empty() {
        let (batch, later) = rest.split_at(batch_keys.min(rest.len()));
        let results = match client.resolve_batch(&args.topic, &request(args, batch)).await {
            Ok(response) => response.results,
            Err(error) if batch_keys > 1 && matches!(error.code(), Some("batch-too-large" | "payload-too-large")) => {
                batch_keys /= 2;
                continue;
            }
            Err(error) => {
                return Err(explained(error).context(format!("stopped after {} of {} keys", keys.len() - rest.len(), keys.len())));
            }
        };
        for (key, result) in batch.iter().zip(&results) {
            say(format!("{}: {}", printable(key), tally.add(key, result)));
        }
        rest = later;
    }
    let done = if args.dry_run { "would be resolved (dry run)" } else { "resolved" };
    note(&format!("{} {done}, {} not held, {} failed", tally.resolved, tally.not_held, tally.failed));
    for key in &tally.examples {
        name_holding_groups(client, args, key).await;
    }
    ensure!(tally.failed == 0, "some keys failed; fix the cause, and run the command again with those keys");
    ensure!(tally.absent < keys.len(), "none of the keys has a record; check --topic and --group, and pass --key-column for a table");
    Ok(ExitCode::SUCCESS)
}

fn request(args: &ResolveArgs, keys: &[String]) -> ResolveBatch {
    ResolveBatch {
        outcome: args.outcome.describe().0.to_owned(),
        reason: args.reason.clone(),
        group: args.scope.group.clone(),
        dry_run: args.dry_run,
        items: keys.iter().map(|key| ResolveItem { key: Some(key.clone()), ..ResolveItem::default() }).collect(),
    }
}

/// Reveals a missing or wrong `--group`. This is only a hint, so a failed search is ignored.
async fn name_holding_groups(client: &Client, args: &ResolveArgs, key: &str) {
    let found = client.find_key(&FindKey { key: key.to_owned(), topic: Some(args.topic.clone()), group: None }).await;
    for held in found.into_iter().flat_map(|found| found.matches).filter(|found| matches!(found.state.as_str(), "in_doubt" | "exhausted")) {
        note(&format!("{} is held in group {}; pass that group with --group", printable(key), held.group));
    }
}

/// The service rejects a key with control characters, and they must not reach the terminal.
fn printable(key: &str) -> String {
    key.replace(char::is_control, "\u{fffd}")
}
