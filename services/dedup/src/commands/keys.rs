//! `dedup keys`: look-up, the ways to forget, and forced release.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use dedup_client::{Client, ForgetAll, ForgetJob, Job, JobInHome};

use super::connect::{ConnectArgs, PENDING, explained};
use super::key_args::KeyArgs;
use super::key_lookup::{LookupArgs, NO_RECORD_HINT, lookup};
use super::resolve::{ResolveArgs, resolve};
use dedup_stdio::output::{complain, say};

/// What `dedup keys` can do.
#[derive(Debug, clap::Subcommand)]
pub enum KeysCommand {
    /// Show a key's state in each tier without claiming it
    Lookup {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        key: LookupArgs,
    },
    /// Forget a key in every tier and region, so that it can be accepted again (audited)
    ///
    /// Exits with code 0 even if the key has no record.
    Forget {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        key: KeyArgs,
        /// Reason to record in the audit log
        #[arg(long)]
        reason: String,
    },
    /// Forget all keys of a topic or consumer group in every tier and region (audited)
    ///
    /// Exits with code 5 if a home is unreachable or blocked by an open transaction. That home forgets the keys automatically later.
    ForgetAll {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        keys: KeysArgs,
    },
    /// Forget the keys first seen in a time range (audited)
    ///
    /// The topic must have keep_key = "always". Archived keys are not affected. The janitors run the job, and this command shows its
    /// progress until it ends. Exits with code 5 if the job did not complete in every home.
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
    /// Release an open claim regardless of its owner (audited)
    ///
    /// The next claim returns `first`, unless the topic's `max_attempts` is used up. Make sure that the owner has stopped
    /// processing the key.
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
    /// With --file, it prints what happened to each key. Exits with code 1 if a key failed, or if none has a record.
    Resolve {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        keys: Box<ResolveArgs>,
    },
}

/// Which keys, and why.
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

/// Runs it.
pub async fn run(command: KeysCommand) -> anyhow::Result<ExitCode> {
    match command {
        KeysCommand::Lookup { connect, key } => lookup(&connect.client()?, key).await,
        KeysCommand::Forget { connect, key, reason } => forget(&connect.client()?, key, reason).await,
        KeysCommand::ForgetAll { connect, keys: KeysArgs { topic, group, reason } } => {
            forget_all(&connect.client()?, &topic, &ForgetAll { group, reason }).await
        }
        KeysCommand::ForgetRange { connect, keys: KeysArgs { topic, group, reason }, from, to, dry_run, job } => {
            // An id of our own, so that a repetition of the call begins no second job.
            let job = Some(job.unwrap_or_else(dedup_client::new_request_id));
            forget_range(&connect.client()?, &topic, &ForgetJob { job_id: job, group, from, to, dry_run, reason }).await
        }
        KeysCommand::ForceRelease { connect, key, reason } => force_release(&connect.client()?, key, reason).await,
        KeysCommand::Resolve { connect, keys } => resolve(&connect.client()?, &keys).await,
    }
}

async fn forget(client: &Client, key: KeyArgs, reason: String) -> anyhow::Result<ExitCode> {
    let (topic, text) = (key.topic.clone(), key.stored_key());
    let forgotten = client.forget(&topic, &key.record(Some(reason))).await;
    let forgotten = forgotten.map_err(explained)?;
    say(if forgotten.removed { format!("{text}: forgotten") } else { format!("{text}: no record found, nothing to forget") });
    if !forgotten.removed {
        say(format!("  {NO_RECORD_HINT}"));
    }
    say_regions(&forgotten.regions, &forgotten.unheard);
    Ok(ExitCode::SUCCESS)
}

/// Whose caches have heard of it.
fn say_regions(regions: &BTreeMap<String, String>, unheard: &BTreeMap<String, Vec<String>>) {
    for (region, state) in regions {
        let meaning = if state == "pending" { "pending (connected instances drop their cached copies within 1 s)" } else { state };
        say(format!("  caches in {region}: {meaning}"));
    }
    for (region, instances) in unheard {
        let names = instances.join(", ");
        say(format!(
            "  caches in {region}: no contact with {names} (a stopped instance has no cache, but a disconnected one may \
             still return duplicate)"
        ));
    }
}

async fn forget_all(client: &Client, topic: &str, what: &ForgetAll) -> anyhow::Result<ExitCode> {
    let done = client.forget_all(topic, what).await.map_err(explained)?;
    let of = what.group.as_ref().map_or_else(|| format!("topic {topic}"), |group| format!("group {group} of topic {topic}"));
    let homes: Vec<String> = done.homes.iter().map(|(home, state)| format!("{home} {state}")).collect();
    let pending = done.homes.values().any(|state| state != "applied");
    let outcome = if pending { "keys forgotten in some homes; the others will follow" } else { "all keys forgotten" };
    say(format!("{of}: {outcome} (generation {}; homes: {})", done.generation, homes.join(", ")));
    say_regions(&done.regions, &done.unheard);
    Ok(if pending { ExitCode::from(PENDING) } else { ExitCode::SUCCESS })
}

async fn forget_range(client: &Client, topic: &str, what: &ForgetJob) -> anyhow::Result<ExitCode> {
    let started = client.start_forget_job(topic, what).await.map_err(explained)?;
    say(format!("job {}", started.job_id));
    let mut last = String::new();
    loop {
        let job: Job = client.job(&started.job_id).await.map_err(explained)?;
        let line = |(home, at): (&String, &JobInHome)| {
            format!("{home} {}: {} scanned, {} {}", at.state, at.looked, at.matched, if what.dry_run { "matched" } else { "forgotten" })
        };
        let line: Vec<String> = job.homes.iter().map(line).collect();
        let line = line.join("; ");
        if line != last {
            say(&line);
            last = line;
        }
        if job.homes.values().all(|at| !matches!(at.state.as_str(), "queued" | "running")) {
            let everywhere = job.homes.values().all(|at| at.state == "done");
            if !everywhere {
                complain(&anyhow::anyhow!("the job did not complete in every home; run the command again with --job {}", started.job_id));
            }
            return Ok(if everywhere { ExitCode::SUCCESS } else { ExitCode::from(PENDING) });
        }
        tokio::time::sleep(WATCH_PAUSE).await;
    }
}

/// Between two looks at a job.
const WATCH_PAUSE: Duration = Duration::from_millis(500);

async fn force_release(client: &Client, key: KeyArgs, reason: String) -> anyhow::Result<ExitCode> {
    let (topic, text) = (key.topic.clone(), key.stored_key());
    let ended = client.force_release(&topic, &key.record(Some(reason))).await.map_err(explained)?;
    let owner = ended.owner.as_deref().unwrap_or("an unnamed owner");
    say(format!(
        "{text}: released attempt {} by {owner} (fence {}); the next claim returns first, unless max_attempts is used up",
        ended.attempt, ended.fence
    ));
    say_where(ended.decided_in.as_deref(), &ended.incomplete);
    Ok(ExitCode::SUCCESS)
}

/// Where a claim was open, if not in the key's home, and where it may still be.
pub fn say_where(decided_in: Option<&str>, incomplete: &[String]) {
    if let Some(stand_in) = decided_in {
        say(format!("  the claim was granted by the fallback home {stand_in}"));
    }
    if !incomplete.is_empty() {
        say(format!(
            "  no response from {}; any claim on this key there is still open, so run the command again later",
            incomplete.join(", ")
        ));
    }
}
