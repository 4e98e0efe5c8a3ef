//! `dedup tokens issue`: requests idempotency keys, which the API calls tokens, for a topic that accepts only keys issued by the service.

use std::process::ExitCode;

use dedup_client::IssueTokens;

use super::connect::{ConnectArgs, describe_error};
use dedup_runtime::output::print_line;

/// Subcommands of `dedup tokens`.
#[derive(Debug, clap::Subcommand)]
pub enum TokensCommand {
    /// Issue idempotency keys and print one per line
    ///
    /// The topic must have keys = "issued". Each key is accepted as `first` once. To create a bearer token for a caller, use `dedup token
    /// new`.
    Issue {
        #[command(flatten)]
        connect: ConnectArgs,
        /// Topic to issue the keys for
        #[arg(long)]
        topic: String,
        /// Number of keys to issue, 1 to 1000
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1_000))]
        count: u64,
        /// Time within which each key must first be used, in milliseconds (default: the topic's token_lifetime_ms)
        #[arg(long)]
        lifetime_ms: Option<u64>,
        /// Region prefix of the keys (default: the prefix of the region that serves the request)
        #[arg(long)]
        region: Option<String>,
    },
}

/// Runs the subcommand.
pub async fn run(command: TokensCommand) -> anyhow::Result<ExitCode> {
    let TokensCommand::Issue { connect, topic, count, lifetime_ms, region } = command;
    let request = IssueTokens { count: Some(count), lifetime_ms, region };
    let issued = connect.client()?.issue_tokens(&topic, &request).await.map_err(describe_error)?;
    issued.tokens.iter().for_each(|token| print_line(&token.key));
    Ok(ExitCode::SUCCESS)
}
