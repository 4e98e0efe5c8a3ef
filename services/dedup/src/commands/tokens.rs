//! `dedup tokens issue`.

use std::process::ExitCode;

use dedup_client::IssueTokens;

use super::connect::{ConnectArgs, explained};
use dedup_stdio::output::say;

/// What `dedup tokens` can do.
#[derive(Debug, clap::Subcommand)]
pub enum TokensCommand {
    /// Issue keys of a topic with keys = "issued", one a line; each is first once
    Issue {
        #[command(flatten)]
        connect: ConnectArgs,
        /// Topic
        #[arg(long)]
        topic: String,
        /// How many
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1_000))]
        count: u64,
        /// How long each can be used for the first time, ms (default: the topic's)
        #[arg(long)]
        lifetime_ms: Option<u64>,
        /// Prefix they shall have (default: the region's that is asked)
        #[arg(long)]
        region: Option<String>,
    },
}

/// Runs it.
pub async fn run(command: TokensCommand) -> anyhow::Result<ExitCode> {
    let TokensCommand::Issue { connect, topic, count, lifetime_ms, region } = command;
    let what = IssueTokens { count: Some(count), lifetime_ms, region };
    let issued = connect.client()?.issue_tokens(&topic, &what).await.map_err(explained)?;
    issued.tokens.iter().for_each(|token| say(&token.key));
    Ok(ExitCode::SUCCESS)
}
