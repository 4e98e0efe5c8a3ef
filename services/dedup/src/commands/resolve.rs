//! `dedup keys resolve`: lets an operator set the outcome of one key, or of each key in a file.
//!
//! A key is held, and its work does not run again, if it is in doubt (the work may have had an effect) or exhausted (out of attempts).

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{anyhow, bail, ensure};
use dedup_client::{Client, FindKey, Resolve, ResolveBatch, ResolveItem, ResolveResult, StoredResult};
use dedup_runtime::output::{note, print_line};

use super::attempt;
use super::connect::describe_error;
use super::key_args::ScopeArgs;
use super::key_file::{self, KeyFile, printable};
use super::key_lookup::HTTP_KEY_HINT;
use super::keys::report_homes;
use crate::reader::FormatArgs;

/// The number of keys per request. It is small enough to finish well within the service's deadline.
const BATCH_KEYS: usize = 250;
/// A key that is not held in the given consumer group may be held in another. At most this many such keys are looked up.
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
    /// Read the keys from this file, or from standard input with `-`, and resolve those that are in doubt or exhausted. Lines of
    /// `dedup claims list`, with or without --json, also carry their fences
    #[arg(long, value_name = "FILE", conflicts_with = "one_key")]
    file: Option<PathBuf>,
    /// Show which keys are in doubt or exhausted, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Resolve the key only if it still has this fence, as `dedup claims list` shows it
    #[arg(long, conflicts_with = "file")]
    fence: Option<String>,
    /// Result that duplicates receive: the JSON of what the handler would have returned, or `null`
    #[arg(long, value_name = "JSON", value_parser = parse_result, conflicts_with_all = ["file", "dry_run"])]
    result: Option<StoredResult>,
    /// Resolve the key even if the lease of its owner or verifier is still active. Stop that worker first
    #[arg(long, conflicts_with_all = ["file", "dry_run"])]
    force: bool,
    /// Key, as `<region>:<id>`. The prefix is optional if the topic has a default region; pinned topics use none
    #[arg(value_name = "KEY", required_unless_present = "file")]
    one_key: Option<String>,
    #[command(flatten)]
    format: FormatArgs,
}

/// The outcome that an operator records for a key's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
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

fn parse_result(json: &str) -> Result<StoredResult, String> {
    serde_json::from_str::<serde::de::IgnoredAny>(json).map_err(|error| format!("it is not JSON ({error}); a text needs double quotes"))?;
    Ok(StoredResult::from_bytes("application/json", json.as_bytes()))
}

/// A key to resolve, with its name in the output.
type Target = (String, ResolveItem);

pub async fn resolve(client: &Client, args: &ResolveArgs) -> anyhow::Result<ExitCode> {
    let by_key = |key: String| (key.clone(), ResolveItem { key: Some(key), fence: args.fence.clone(), ..ResolveItem::default() });
    let targets = match &args.one_key {
        Some(key) if !args.dry_run => return resolve_one(client, args, args.scope.stored_key(key)).await,
        Some(key) => vec![by_key(args.scope.stored_key(key))],
        None => match key_file::read(args.file.as_deref(), &args.format, &args.scope)? {
            KeyFile::Keys(keys) => keys.into_iter().map(by_key).collect(),
            KeyFile::Claims(claims) => {
                ensure!(
                    args.scope.group.is_none(),
                    "the list names each claim's group; omit --group, and remove the lines that you do not mean"
                );
                if let Some(other) = claims.iter().find(|claim| claim.topic != args.topic) {
                    bail!("the list has a claim of topic {}; list only those of {} with --topic", printable(&other.topic), args.topic);
                }
                let item = |record, fence| ResolveItem { record: Some(record), fence: Some(fence), ..ResolveItem::default() };
                claims
                    .into_iter()
                    .map(|claim| (claim.key.unwrap_or_else(|| claim.record.clone()), item(claim.record, claim.fence)))
                    .collect()
            }
        },
    };
    resolve_many(client, args, &targets).await
}

async fn resolve_one(client: &Client, args: &ResolveArgs, key: String) -> anyhow::Result<ExitCode> {
    let (outcome_name, meaning) = args.outcome.describe();
    let (group, reason, fence) = (args.scope.group.clone(), args.reason.clone(), args.fence.clone());
    let (outcome, result) = (outcome_name.to_owned(), args.result.clone());
    let mut request = Resolve { key: key.clone(), group, outcome, result, reason, fence, force: args.force };
    let mut resolved = client.resolve(&args.topic, &request).await;
    if resolved.as_ref().is_err_and(attempt::can_confirm_after) {
        let action = format!("resolve it as {outcome_name}");
        request.fence = Some(attempt::confirm(client, &args.topic, &key, request.group.clone(), &action).await?);
        resolved = client.resolve(&args.topic, &request).await;
    }
    let resolved = resolved.map_err(|error| {
        let is_held_elsewhere = error.problem().is_some_and(|problem| problem.extra.contains_key("held_in_groups"));
        if is_held_elsewhere { anyhow!("{}; pass that group with --group", describe_error(error)) } else { describe_error(error) }
    })?;
    let owner = resolved.owner.map_or_else(String::new, |owner| format!(" by {owner}"));
    print_line(match resolved.replayed {
        true => format!("{key}: attempt {}{owner} has already been resolved as {outcome_name}", resolved.attempt),
        false => format!("{key}: resolved attempt {}{owner}; {meaning}", resolved.attempt),
    });
    report_homes(resolved.decided_in.as_deref(), &resolved.incomplete)
}

/// Counts the results so far.
#[derive(Default)]
struct Tally<'k> {
    resolved: usize,
    not_held: usize,
    /// Those among `not_held` that have no record.
    absent: usize,
    failed: usize,
    /// The first few keys of `not_held`.
    examples: Vec<&'k str>,
}

impl<'k> Tally<'k> {
    /// Counts a result, and returns its description.
    fn add(&mut self, item: &'k ResolveItem, result: &ResolveResult, outcome: ResolveAs) -> String {
        let state = result.state.as_deref().unwrap_or_default();
        let cause = match (result.status.as_deref(), state) {
            (None, _) if result.problem.as_ref().is_some_and(|problem| problem.code == "fence-required") => {
                "it names no attempt; pass its line of `dedup claims list`, or the key with --fence".to_owned()
            }
            (None, _) => result.problem.as_ref().and_then(|problem| problem.detail.clone()).unwrap_or_else(|| "no result".to_owned()),
            _ if !result.incomplete.is_empty() => {
                format!("it may still be held in {}, which did not respond", result.incomplete.join(", "))
            }
            (Some(status @ ("resolved" | "would_resolve" | "already_resolved")), _) => {
                self.resolved += 1;
                return match status {
                    "resolved" => format!("resolved ({state})"),
                    "would_resolve" => format!("would be resolved ({state})"),
                    _ if matches!(state, "in_doubt" | "exhausted") => format!("already resolved, but a later attempt is {state}"),
                    _ => "already resolved".to_owned(),
                };
            }
            (Some("changed"), _) => "a later attempt is held, so check the key again".to_owned(),
            (Some("verifying"), _) => "a consumer is verifying it".to_owned(),
            (_, "done") if item.fence.is_some() && outcome == ResolveAs::Retry => {
                "it is done, so it runs again only if you forget it".to_owned()
            }
            (_, "in_progress") => "its lease is active".to_owned(),
            (_, "lapsed" | "released") if outcome != ResolveAs::Retry => {
                format!("it is {state} and will run again, unless you resolve it by itself")
            }
            _ => {
                self.not_held += 1;
                self.absent += usize::from(state == "absent");
                self.examples.extend(item.key.as_deref().filter(|_| self.not_held <= SEARCHED_MAX));
                return format!("not held ({state})");
            }
        };
        self.failed += 1;
        format!("failed: {cause}")
    }
}

/// Prints a line for each key, and a summary.
async fn resolve_many(client: &Client, args: &ResolveArgs, targets: &[Target]) -> anyhow::Result<ExitCode> {
    let (mut tally, mut rest, mut batch_keys) = (Tally::default(), targets, BATCH_KEYS);
    while !rest.is_empty() {
        let (batch, later) = rest.split_at(batch_keys.min(rest.len()));
        let results = match client.resolve_batch(&args.topic, &request(args, batch)).await {
            Ok(response) => response.results,
            Err(error) if batch_keys > 1 && matches!(error.code(), Some("batch-too-large" | "payload-too-large")) => {
                batch_keys /= 2;
                continue;
            }
            Err(error) => {
                return Err(describe_error(error).context(format!(
                    "stopped after {} of {} keys",
                    targets.len() - rest.len(),
                    targets.len()
                )));
            }
        };
        for ((label, item), result) in batch.iter().zip(&results) {
            // A listed claim is resolved by its record, whatever key its line shows.
            let label = result.key.as_ref().filter(|_| item.record.is_some()).unwrap_or(label);
            print_line(format!("{}: {}", printable(label), tally.add(item, result, args.outcome)));
        }
        rest = later;
    }
    let done = if args.dry_run { "would be resolved (dry run)" } else { "resolved" };
    note(&format!("{} {done}, {} not held, {} failed", tally.resolved, tally.not_held, tally.failed));
    let mut is_held_elsewhere = false;
    for key in &tally.examples {
        is_held_elsewhere |= name_holding_groups(client, args, key).await;
    }
    ensure!(tally.failed == 0, "some keys failed; fix the cause, and run the command again with those keys");
    ensure!(
        targets.is_empty() || tally.absent < targets.len(),
        "none of the keys has a record; check --topic and --group, and pass --key-column for a table; {HTTP_KEY_HINT}"
    );
    ensure!(
        !is_held_elsewhere || args.scope.group.is_some(),
        "some keys are held in another group; pass the group that you mean with --group"
    );
    Ok(ExitCode::SUCCESS)
}

fn request(args: &ResolveArgs, targets: &[Target]) -> ResolveBatch {
    ResolveBatch {
        outcome: args.outcome.describe().0.to_owned(),
        reason: args.reason.clone(),
        group: args.scope.group.clone(),
        dry_run: args.dry_run,
        items: targets.iter().map(|(_, item)| item.clone()).collect(),
    }
}

/// Prints the consumer groups in which the key is held, to reveal a missing or wrong `--group`. Returns whether there are any.
async fn name_holding_groups(client: &Client, args: &ResolveArgs, key: &str) -> bool {
    let found = client.find_key(&FindKey { key: key.to_owned(), topic: Some(args.topic.clone()), group: None }).await;
    let matches = found.into_iter().flat_map(|found| found.matches);
    let held: Vec<_> = matches.filter(|found| matches!(found.state.as_str(), "in_doubt" | "exhausted")).collect();
    for found in &held {
        note(&format!("{} is held in group {}; pass that group with --group", printable(key), found.group));
    }
    !held.is_empty()
}
