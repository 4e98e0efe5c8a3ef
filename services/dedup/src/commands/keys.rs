//! `dedup keys`: looks up, forgets, releases and resolves keys.

use std::process::ExitCode;

use anyhow::anyhow;
use dedup_client::{Client, ForgetAll, ForgetJob};
use dedup_runtime::output::{print_error, print_line};

use super::connect::{ConnectArgs, PENDING, describe_error};
use super::forget::{ForgetArgs, forget};
use super::forget_all::{forget_all, forget_range};
use super::key_args::KeyArgs;
use super::key_lookup::{LookupArgs, lookup};
use super::resolve::{ResolveArgs, resolve};

/// Subcommands of `dedup keys`.
#[derive(Debug, clap::Subcommand)]
pub enum KeysCommand {
    /// Show a key's state in each tier without claiming it
    Lookup {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        key: LookupArgs,
    },
    /// Forget a key or a file of keys in every tier and region, so that they can be accepted again (audited)
    ///
    /// Exits with code 1 if a key is in progress, in doubt or exhausted, or if no key has a record. Exits with code 5 if the caches of a
    /// region have not confirmed.
    Forget {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        keys: Box<ForgetArgs>,
    },
    /// Forget all keys of a topic or consumer group in every tier and region (audited)
    ///
    /// It changes nothing while a home is unreachable, or claims are in progress, in doubt or exhausted. Exits with code 5 if a home or
    /// cache has not confirmed. It then forgets the keys automatically later.
    ForgetAll {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        keys: KeysArgs,
        /// Also forget up to this many claims that are in progress, in doubt or exhausted, whose work may then run twice
        #[arg(long, value_name = "NUMBER")]
        free_unfinished: Option<u32>,
        /// Check the topic and group, count the unfinished claims, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Forget the keys first seen in a time range (audited)
    ///
    /// The topic must have keep_key = "always". The janitors run the job, and this command shows its progress until it ends. It leaves
    /// unfinished claims, and archived keys that may be outside the range, and then exits with code 1. Exits with code 5
    /// if the job did not complete in every home.
    ForgetRange {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        keys: KeysArgs,
        /// Start of the range, inclusive, for example 2026-12-24T18:00:00Z (default: no lower bound). Pass --from, --to or both
        #[arg(long)]
        from: Option<String>,
        /// End of the range, exclusive (default: now)
        #[arg(long)]
        to: Option<String>,
        /// Count the matching keys without forgetting them
        #[arg(long)]
        dry_run: bool,
        /// Resume watching this job, and start it in any home that it has not reached
        #[arg(long, value_name = "UUID")]
        job: Option<String>,
    },
    /// Release an open claim regardless of its owner, unless it is in doubt (audited)
    ///
    /// The next claim returns `first`, unless the topic's `max_attempts` is used up. On a topic that holds failed work, the key is in
    /// doubt instead. Make sure that the owner has stopped processing the key.
    ForceRelease {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        key: KeyArgs,
        /// Reason to record in the audit log
        #[arg(long)]
        reason: String,
    },
    /// Set the outcome of a claim that is in doubt, exhausted or abandoned by its owner, or of many held keys (audited)
    ///
    /// `--as retry` and `--as failed` must name the attempt that you have checked: pass --fence, or lines of `dedup claims list`. On a
    /// terminal, the command shows the attempt and asks instead.
    ///
    /// With --file, it prints what happened to each key. Exits with code 1 if a key failed, is still running or has changed, or if none
    /// has a record.
    Resolve {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        keys: Box<ResolveArgs>,
    },
}

/// Selects the keys for a bulk forget, and gives the reason.
#[derive(Debug, clap::Args)]
pub struct KeysArgs {
    /// Topic whose keys to forget
    #[arg(long)]
    topic: String,
    /// Only this consumer group (default: all of them)
    #[arg(long)]
    group: Option<String>,
    /// Reason to record in the audit log
    #[arg(long)]
    reason: String,
}

/// Runs the subcommand.
pub async fn run(command: KeysCommand) -> anyhow::Result<ExitCode> {
    match command {
        KeysCommand::Lookup { connect, key } => lookup(&connect.client()?, key).await,
        KeysCommand::Forget { connect, keys } => forget(&connect.client()?, &keys).await,
        KeysCommand::ForgetAll { connect, keys: KeysArgs { topic, group, reason }, free_unfinished, dry_run } => {
            forget_all(&connect.client()?, &topic, &ForgetAll { group, reason, free_unfinished, dry_run }).await
        }
        KeysCommand::ForgetRange { connect, keys: KeysArgs { topic, group, reason }, from, to, dry_run, job } => {
            // Choose the job id here, so that a retried request does not start a second job.
            let job = Some(job.unwrap_or_else(dedup_client::new_request_id));
            forget_range(&connect.client()?, &topic, &ForgetJob { job_id: job, group, from, to, dry_run, reason }).await
        }
        KeysCommand::ForceRelease { connect, key, reason } => force_release(&connect.client()?, key, reason).await,
        KeysCommand::Resolve { connect, keys } => resolve(&connect.client()?, &keys).await,
    }
}

async fn force_release(client: &Client, key: KeyArgs, reason: String) -> anyhow::Result<ExitCode> {
    let (topic, text) = (key.topic.clone(), key.stored_key());
    let released = client.force_release(&topic, &key.record(Some(reason))).await.map_err(describe_error)?;
    let owner = released.owner.as_deref().unwrap_or("an unnamed owner");
    let attempt = format!("attempt {} by {owner} (fence {})", released.attempt, released.fence);
    print_line(match released.replayed {
        true => format!("{text}: {attempt} has already been released"),
        false if released.extra.get("state").is_some_and(|state| state == "in_doubt") => {
            format!("{text}: released {attempt}; the key is in doubt until it is verified or resolved")
        }
        false => format!("{text}: released {attempt}; the next claim returns first, unless max_attempts is used up"),
    });
    report_homes(released.decided_in.as_deref(), &released.incomplete)
}

/// Reports the home that granted the claim in place of the key's own (`decided_in`), and the homes in which a claim may still be open
/// (`incomplete`).
pub fn report_homes(decided_in: Option<&str>, incomplete: &[String]) -> anyhow::Result<ExitCode> {
    if let Some(fallback) = decided_in {
        print_line(format!("  the claim was granted by the fallback home {fallback}"));
    }
    if incomplete.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    print_error(&anyhow!("a claim on this key may still be open in {}; check `dedup claims list` later", incomplete.join(", ")));
    Ok(ExitCode::from(PENDING))
}
