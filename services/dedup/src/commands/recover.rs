//! `dedup recover`: brings a restored or damaged home back into service.
//!
//! A restored home could issue the same fences (fencing tokens) again, so the recovery raises its epoch, the high bits of every fence.
//! With `--as-copy`, the restored homes form a "copy": a separate deployment that cannot affect the original.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use dedup_maintenance::Session;
use dedup_maintenance::recover::{Purpose, Recovered, Recovery, RecoveryPlan, separate};
use dedup_runtime::output::print_line;
use dedup_store::upgrade_schema;

use super::config::{self, ConfigArgs};
use super::{init, ownership, start};

/// Options of `dedup recover`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Run this after every restore, to repair the schema, and to acknowledge a possible loss of keys. It first prints its plan:
the server that it changes, the other candidates, and the period whose keys may be lost. On a terminal, it then asks for
confirmation. It copies back the records of a move that the home has missed, raises its epoch, and invalidates its cached records.
A home that has lost nothing and cannot repeat a fence keeps its epoch.

To test a backup, pass --as-copy for each restored home, before you start any instance on it. Without it, the command fails
if it sees that another database still serves the home, because the recovery would suspend that one.

Instances can keep running. Repeating the command is safe. Without --config, it uses the running `dedup start`.

Environment:
  DEDUP_OWNER_PASSWORD        password of --owner, in this home and in those that took part in a move with it
  DEDUP_HOME_<NAME>_PASSWORD  password of the service user in each other home
  PGPASSWORD                  password of the database of `dedup start --postgres`, unless DEDUP_POSTGRES_URL has it"
)]
pub struct RecoverArgs {
    /// Instance configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Without --config: the directory of `dedup start`, if it is not the default
    #[arg(long, value_name = "DIR", env = "DEDUP_DATA_DIR")]
    data_dir: Option<PathBuf>,
    /// Name of the restored home
    #[arg(long, value_name = "NAME")]
    home: String,
    /// Connect as this Postgres user, which must own the schema (default: the user in the home's `postgres` setting)
    #[arg(long, value_name = "USER")]
    owner: Option<String>,
    /// Reason to record in the audit log
    #[arg(long, default_value = "dedup recover", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    reason: String,
    /// Make the restored home part of a separate deployment, which cannot affect the original through its homes or a shared Redis
    #[arg(long, requires = "config")]
    as_copy: bool,
    /// Confirm that the copy's Postgres, which has archive_mode on, does not write to the original's WAL archive
    #[arg(long, requires = "as_copy")]
    own_wal_archive: bool,
    /// Print the plan without changing anything
    #[arg(long)]
    dry_run: bool,
}

/// Prints the plan, recovers the home and prints the result.
pub async fn run(args: RecoverArgs) -> anyhow::Result<ExitCode> {
    let (name, owner) = (args.home.as_str(), args.owner.as_deref());
    let config = match args.config {
        Some(config) => ConfigArgs { config }.load()?,
        None => start::running_config(args.data_dir, name)?,
    };
    let home = config.homes.iter().find(|home| home.name == name);
    let home = home.with_context(|| format!("--home {name}: unknown home; pass a name from [[homes]] in the configuration"))?;
    let redis = config.redis.as_ref().map(dedup_region::redis_settings);
    let logins = ownership::logins(&config, name, owner)?;
    if !args.as_copy {
        ownership::check_targets(&config, &logins, |other| other.name == name).await?;
    }
    let purpose = if args.as_copy { Purpose::Copy { has_own_wal_archive: args.own_wal_archive } } else { Purpose::Original };
    let plan = RecoveryPlan::read(logins, redis.as_ref(), purpose).await;
    let RecoveryPlan { logins, redis_positions, lines } = plan.with_context(|| format!("home {name}"))?;
    lines.iter().for_each(|line| print_line(format!("{name}: plan: {line}")));
    if args.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    if std::io::stdin().is_terminal() && std::io::stdout().is_terminal() {
        let confirmation = init::prompt_line(&format!("Recover home {name}? [y/N]")).unwrap_or_default();
        ensure!(matches!(confirmation.to_lowercase().as_str(), "y" | "yes"), "the recovery was not confirmed. Nothing was changed");
    }

    let (target, table) = (logins[0].owner.as_ref().unwrap_or(&logins[0].service), config.home_table());
    let upgraded = upgrade_schema(target, &table, config::home_id(&config, home)).await;
    for step in upgraded.with_context(|| format!("cannot use home {name} as the schema's owner (--owner, DEDUP_OWNER_PASSWORD)"))?.applied {
        print_line(format!("{name}: applied {step}"));
    }
    if args.as_copy {
        let copy = separate(target, &logins[1..]).await.with_context(|| format!("home {name}"))?;
        print_line(format!("{name}: belongs to the copy {copy}; run the same command for each other restored home"));
    }
    let home =
        Session { name: name.to_owned(), connection: dedup_janitor::connect_to(target, &config, home, super::janitor::failpoint).await? };
    let recovery = Recovery { home, table: &table, logins: &logins, redis_positions, reason: &args.reason, report: print_line };
    // After a `dedup reshard`, the recovery may need data from another restored home, which it can read only once that is in the copy.
    let order = if args.as_copy { " (if you restored other homes, run the command for them and then repeat it)" } else { "" };
    let Recovered { epoch, has_new_epoch, loss } = recovery.run().await.with_context(|| format!("home {name}{order}"))?;
    let effect = if has_new_epoch {
        "instances drop its cached records and resume within a few seconds"
    } else {
        "the epoch is unchanged, because no fence can repeat"
    };
    print_line(format!("{name}: recovered with epoch {epoch}; {effect}"));
    print_line(format!("{name}: {loss}"));
    Ok(ExitCode::SUCCESS)
}
