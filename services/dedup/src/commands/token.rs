//! `dedup token new`.

use std::process::ExitCode;

use sha2::{Digest, Sha256};

use super::fresh;
use dedup_stdio::output::say;

/// What `dedup token` can do.
#[derive(Debug, clap::Subcommand)]
pub enum TokenCommand {
    /// Print a fresh bearer token for a caller, and the digest that the configuration knows it by
    New,
}

/// Runs it.
pub fn run(command: &TokenCommand) -> anyhow::Result<ExitCode> {
    let TokenCommand::New = command;
    let token = fresh::hex()?;
    say(format!("token         {token}"));
    say(format!("token_sha256  {}", fresh::hex_of(&Sha256::digest(token.as_bytes()))));
    Ok(ExitCode::SUCCESS)
}
