//! `dedup check-config`.

use std::process::ExitCode;

use super::config::ConfigArgs;
use dedup_stdio::output::say;

/// What `dedup check-config` takes.
#[derive(Debug, clap::Args)]
pub struct CheckConfigArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Print the effective configuration, including defaults and environment overrides. Secrets are omitted
    #[arg(long)]
    print: bool,
}

/// Prints every mistake on a line of its own, or what the configuration amounts to.
pub fn run(args: &CheckConfigArgs) -> ExitCode {
    match args.config.read() {
        Ok(config) => {
            say(if args.print { config.to_toml() } else { format!("ok: {}", config.redacted_summary()) });
            ExitCode::SUCCESS
        }
        Err(errors) => {
            errors.0.iter().for_each(|error| say(error.to_string()));
            ExitCode::FAILURE
        }
    }
}
