//! `dedup keys forget`: removes the stored record of one key, or of each key in a file, so that the key is accepted as `first` again.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{anyhow, bail, ensure};
use dedup_client::{Client, Error, Forgotten, RecordRef};
use dedup_runtime::output::{note, print_error, print_line};
use futures_util::{StreamExt, stream};

use super::attempt;
use super::connect::{PENDING, describe_error};
use super::key_args::ScopeArgs;
use super::key_file::{self, KeyFile, printable};
use super::key_lookup::{HTTP_KEY_HINT, NO_RECORD_HINT};
use crate::reader::FormatArgs;

/// Concurrent requests.
const CONCURRENCY: usize = 16;

#[derive(Debug, clap::Args)]
pub struct ForgetArgs {
    /// Topic of the keys
    #[arg(long)]
    topic: String,
    #[command(flatten)]
    scope: ScopeArgs,
    /// Reason to record in the audit log
    #[arg(long)]
    reason: String,
    /// Read the keys from this file, or from standard input with `-`. All of them are checked before the first is forgotten
    #[arg(long, value_name = "FILE", conflicts_with = "one_key")]
    file: Option<PathBuf>,
    /// Show which keys would be forgotten, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Forget the key only if it still has this fence, as `dedup keys lookup` shows it
    #[arg(long, conflicts_with = "file")]
    fence: Option<String>,
    /// Forget the key even if it is in progress, in doubt or exhausted, so that its work may run twice. Such a key also needs --fence
    #[arg(long)]
    force: bool,
    /// Key, as `<region>:<id>`. The prefix is optional if the topic has a default region; pinned topics use none
    #[arg(value_name = "KEY", required_unless_present = "file")]
    one_key: Option<String>,
    #[command(flatten)]
    format: FormatArgs,
}

impl ForgetArgs {
    async fn forget(&self, client: &Client, key: &str, fence: Option<String>, dry_run: bool) -> Result<Forgotten, Error> {
        let (group, reason) = (self.scope.group.clone(), Some(self.reason.clone()));
        client.forget(&self.topic, &RecordRef { key: key.to_owned(), group, reason, fence, force: self.force, dry_run }).await
    }
}

pub async fn forget(client: &Client, args: &ForgetArgs) -> anyhow::Result<ExitCode> {
    let Some(key) = &args.one_key else { return forget_file(client, args).await };
    let key = args.scope.stored_key(key);
    let mut forgotten = args.forget(client, &key, args.fence.clone(), args.dry_run).await;
    if forgotten.as_ref().is_err_and(attempt::can_confirm_after) {
        let fence = attempt::confirm(client, &args.topic, &key, args.scope.group.clone(), "forget the key").await?;
        forgotten = args.forget(client, &key, Some(fence), args.dry_run).await;
    }
    let forgotten = forgotten.map_err(with_advice)?;
    ensure!(forgotten.removed, "{key}: no record found, so nothing was forgotten; {NO_RECORD_HINT}; {HTTP_KEY_HINT}");
    print_line(format!("{key}: {}", describe(&forgotten, args.dry_run)));
    Ok(report_caches(&forgotten.regions, &forgotten.unheard))
}

fn describe(forgotten: &Forgotten, dry_run: bool) -> &'static str {
    match forgotten {
        Forgotten { removed: false, .. } => "no record",
        Forgotten { replayed: true, .. } => "already forgotten",
        _ if dry_run => "would be forgotten",
        _ => "forgotten",
    }
}

fn with_advice(error: Error) -> anyhow::Error {
    match error.code() {
        Some("record-not-found") => anyhow!("{}; pass the group that you mean with --group", describe_error(error)),
        _ => describe_error(error),
    }
}

async fn forget_file(client: &Client, args: &ForgetArgs) -> anyhow::Result<ExitCode> {
    let KeyFile::Keys(keys) = key_file::read(args.file.as_deref(), &args.format, &args.scope)? else {
        bail!("this is a list of unfinished claims; pass it to `dedup keys resolve --file`");
    };
    let preview = forget_each(client, args, &keys, true).await?;
    if args.dry_run {
        note(&format!("{} would be forgotten (dry run), {} without a record, {} refused", preview.removed, preview.absent, preview.failed));
    }
    ensure!(preview.failed == 0, "{} of {} keys cannot be forgotten, so nothing was changed", preview.failed, keys.len());
    ensure!(preview.removed > 0, "none of the keys has a record; check --topic and --group, and pass --key-column for a table");
    if args.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    let done = forget_each(client, args, &keys, false).await?;
    note(&format!("{} forgotten, {} without a record, {} failed", done.removed, done.absent, done.failed));
    ensure!(done.failed == 0, "some keys failed; fix the cause, and run the command again with those keys");
    Ok(report_caches(&done.pending, &done.unheard))
}

#[derive(Default)]
struct Tally {
    removed: usize,
    absent: usize,
    failed: usize,
    /// The regions that have not confirmed dropping some key from their caches, each with its status.
    pending: BTreeMap<String, String>,
    /// The instances that are out of contact, by region.
    unheard: BTreeMap<String, Vec<String>>,
}

/// Prints a line for each key. A dry run that precedes the real one prints only failures.
async fn forget_each(client: &Client, args: &ForgetArgs, keys: &[String], dry_run: bool) -> anyhow::Result<Tally> {
    let mut tally = Tally::default();
    let mut results = stream::iter(keys).map(async |key| (key, args.forget(client, key, None, dry_run).await)).buffered(CONCURRENCY);
    while let Some((key, result)) = results.next().await {
        match result {
            Ok(forgotten) => {
                if dry_run == args.dry_run {
                    print_line(format!("{}: {}", printable(key), describe(&forgotten, dry_run)));
                }
                *(if forgotten.removed { &mut tally.removed } else { &mut tally.absent }) += 1;
                tally.pending.extend(forgotten.regions.into_iter().filter(|(_, state)| state != "done"));
                tally.unheard.extend(forgotten.unheard);
            }
            Err(error) if concerns_one_key(&error) => {
                print_line(format!("{}: failed: {}", printable(key), with_advice(error)));
                tally.failed += 1;
            }
            Err(error) if dry_run => return Err(describe_error(error).context("nothing was changed")),
            Err(error) => {
                return Err(describe_error(error).context(format!("stopped at {}; run the command again from that key on", printable(key))));
            }
        }
    }
    Ok(tally)
}

/// Returns whether the error is specific to the key, so that the remaining keys can still be tried.
fn concerns_one_key(error: &Error) -> bool {
    let is_about_key = error.problem().is_some_and(|problem| problem.extra.get("pointer").is_some_and(|pointer| pointer == "/key"));
    is_about_key
        || matches!(error.code(), Some("unfinished-claims" | "fence-required" | "record-not-found" | "key-busy" | "unknown-region"))
}

/// Prints which regions have dropped the keys from their caches. The others may still return `duplicate` for a resent message.
/// `regions` has `done` or `pending` for each region, and `unheard` its instances that are out of contact.
pub fn report_caches(regions: &BTreeMap<String, String>, unheard: &BTreeMap<String, Vec<String>>) -> ExitCode {
    for (region, state) in regions {
        print_line(format!("  caches in {region}: {state}"));
    }
    for (region, instances) in unheard {
        let names = instances.join(", ");
        print_line(format!(
            "  caches in {region}: no contact with {names} (a stopped instance has no cache, but a disconnected one may still return duplicate)"
        ));
    }
    if regions.values().all(|state| state == "done") {
        return ExitCode::SUCCESS;
    }
    print_error(&anyhow!("some caches may still return duplicate; before you replay, check with `dedup keys lookup` in those regions"));
    ExitCode::from(PENDING)
}
