//! `dedup janitor`: maintains the stored keys of one region: it starts new partitions, archives old ones and drops expired keys.

use std::process::ExitCode;

use super::config::ConfigArgs;
use dedup_runtime::output::print_line;

/// Options of `dedup janitor`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Environment:
  DEDUP_JANITOR_PASSWORD       password of janitor.user
  DEDUP_JANITOR_PASSWORD_FILE  file with that password, read for each new connection")]
pub struct JanitorArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Print the maintenance tasks that are due without running them
    #[arg(long)]
    dry_run: bool,
}

/// Runs the janitor until a shutdown signal arrives. A dry run only prints the tasks that are due.
pub async fn run(args: JanitorArgs) -> anyhow::Result<ExitCode> {
    let config = args.config.load()?;
    if args.dry_run {
        for (home, plan) in dedup_janitor::plan(&config).await? {
            if plan.is_empty() {
                print_line(format!("{home}: no maintenance is due"));
            }
            for step in plan {
                print_line(format!("{home}: would {step}"));
            }
        }
        return Ok(ExitCode::SUCCESS);
    }
    dedup_runtime::logs::init(&config.log);
    tracing::info!(version = env!("CARGO_PKG_VERSION"), region = %config.process.region, "janitor started");
    dedup_janitor::run(&config, failpoint).await?;
    Ok(ExitCode::SUCCESS)
}

/// Called at each named step of the janitor, a reshard or a recovery. If the file at `DEDUP_FAILPOINT_FILE` contains the step's name, the
/// process aborts, which simulates `kill -9`. Only builds with the `lab` feature do this.
#[cfg(feature = "lab")]
pub(super) fn failpoint(point: &'static str) {
    let Some(file) = dedup_runtime::variable("DEDUP_FAILPOINT_FILE") else { return };
    if std::fs::read_to_string(&file).is_ok_and(|wanted| wanted.trim() == point) {
        // Remove the file, so that a restarted process gets past this step.
        let _ = std::fs::remove_file(&file);
        std::process::abort();
    }
}

#[cfg(not(feature = "lab"))]
pub(super) fn failpoint(_: &'static str) {}
