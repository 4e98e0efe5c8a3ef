//! `dedup token new`: generates a bearer token with which a caller authenticates to the API.

use std::process::ExitCode;

use sha2::{Digest, Sha256};

use super::listing::{OutputArgs, print_json};
use super::random;
use dedup_runtime::output::print_line;

/// Subcommands of `dedup token`.
#[derive(Debug, clap::Subcommand)]
pub enum TokenCommand {
    /// Generate a bearer token for an API caller, and its SHA-256 digest
    ///
    /// Give the token to the caller, and put the digest in `token_sha256` under `[[callers]]` in the configuration. To issue idempotency
    /// keys, use `dedup tokens issue`.
    New(OutputArgs),
}

/// Runs the subcommand.
pub fn run(command: &TokenCommand) -> anyhow::Result<ExitCode> {
    let TokenCommand::New(output) = command;
    let token = random::hex()?;
    let digest = dedup_core::hex(&Sha256::digest(token.as_bytes()));
    if output.json {
        print_json(&serde_json::json!({"token": token, "token_sha256": digest}));
    } else {
        print_line(format!("token         {token}\ntoken_sha256  {digest}"));
    }
    Ok(ExitCode::SUCCESS)
}
