//! `dedup raise-epoch`: keeps fences (the fencing tokens of claims) increasing after `pg_upgrade` has reset the Postgres timeline.
//! A fence consists of the home's epoch, the timeline and a counter, in that order, so a higher epoch outweighs a lower timeline.

use std::process::ExitCode;

use anyhow::{Context, bail};
use dedup_core::Suspension;
use dedup_maintenance::doctor::{Finding, Severity, probe_hosts};
use dedup_store::{Survey, raise_epoch};

use super::config::ConfigArgs;
use super::migrate::owner_target;
use super::ownership;
use dedup_runtime::output::{note, print_line};

/// Options of `dedup raise-epoch`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Run this after pg_upgrade, so that no fence is issued twice. After a restore, run `dedup recover` instead, which
includes this step.

Environment:
  DEDUP_OWNER_PASSWORD  password of --owner")]
pub struct RaiseEpochArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Name of the home
    #[arg(long, value_name = "NAME")]
    home: String,
    /// Connect as this Postgres user, which must own the schema (default: the user in the home's `postgres` setting)
    #[arg(long, value_name = "USER")]
    owner: Option<String>,
    /// Reason to record in the audit log
    #[arg(long)]
    reason: String,
}

/// Raises the home's epoch, after checking that this is safe.
pub async fn run(args: RaiseEpochArgs) -> anyhow::Result<ExitCode> {
    let config = args.config.load()?;
    let Some(home) = config.homes.iter().find(|h| h.name == args.home) else {
        bail!("--home {}: unknown home; pass a name from [[homes]] in the configuration", args.home);
    };
    let target = owner_target(home, args.owner.as_deref())?;
    // The new epoch must also exceed any epoch that only other homes have recorded.
    let logins = ownership::logins(&config, &home.name, args.owner.as_deref())?;
    ownership::check_targets(&config, &logins, |other| other.name == home.name).await?;
    // Stop if the home's hosts conflict: with a higher epoch, a replaced primary would outrank the current one.
    if let (_, Some(Finding { severity: Severity::Fail, what, advice })) = probe_hosts(logins[0].clone()).await {
        bail!("home {}: {what}; {}. Nothing was changed", home.name, advice.unwrap_or_default());
    }
    // Read the state of all homes, and give each of them the merged ownership map, which includes each home's latest position.
    let mut survey = Survey::read(&logins).await;
    survey.publish().await;
    // `checkpoint` is dedup's own counter, not Postgres's, and stays 0 until the home issues a fence or id. A home with `inherited`
    // prefixes was upgraded from a version without that counter, so it may have keys even at 0.
    let is_empty = survey.state(&home.name).is_some_and(|state| state.inherited.is_empty() && state.next_position().checkpoint == 0);
    // A suspended home rejects all requests. Continue only if its database is behind the home's last known state, or has replaced the
    // known database and is not empty.
    match survey.suspension(&home.name) {
        None => {}
        Some(why @ Suspension::Replaced) if is_empty => bail!("{}. Nothing was changed", why.message(&home.name)),
        Some(Suspension::Restored | Suspension::Superseded(_) | Suspension::Replaced) => {
            note("if the home was restored, keys granted since its backup are lost; `dedup recover` reports the period");
        }
        Some(why) => bail!("{}. Nothing was changed", why.message(&home.name)),
    }
    let epoch = raise_epoch(&target, &args.reason).await.with_context(|| format!("home {}", home.name))?;
    survey.publish().await;
    print_line(format!("{}: raised the epoch to {epoch}; running instances pick it up within about 2 s", home.name));
    Ok(ExitCode::SUCCESS)
}
