//! `dedup claims list`.

use std::process::ExitCode;

use dedup_client::{ClaimFilter, Client, OpenClaim};

use super::connect::ConnectArgs;
use super::listing::{Page, list_pages};

/// What `dedup claims` can do.
#[derive(Debug, clap::Subcommand)]
pub enum ClaimsCommand {
    /// List unfinished claims across all homes
    List {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        which: WhichArgs,
    },
}

/// Which claims.
#[derive(Debug, clap::Args)]
pub struct WhichArgs {
    /// Only claims in this topic (default: all topics that the caller may access)
    #[arg(long)]
    topic: Option<String>,
    /// Only claims in this state: in_progress, lapsed, in_doubt, exhausted or released (default: all except released)
    #[arg(long)]
    state: Option<String>,
    /// Maximum number of claims to list
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

/// Runs it.
pub async fn run(command: ClaimsCommand) -> anyhow::Result<ExitCode> {
    match command {
        ClaimsCommand::List { connect, which } => list(&connect.client()?, which).await,
    }
}

async fn list(client: &Client, which: WhichArgs) -> anyhow::Result<ExitCode> {
    let header = ["HOME", "TOPIC", "GROUP", "KEY", "STATE", "OWNER", "ATTEMPT", "AGE_S", "LEASE_S", "FENCE", "NOTE"];
    let WhichArgs { topic, state, limit } = which;
    let mut filter = ClaimFilter { topic, state, limit: None, cursor: None };
    list_pages(header, limit, async |limit, cursor| {
        (filter.limit, filter.cursor) = (Some(limit), cursor);
        let page = client.open_claims(&filter).await?;
        Ok(Page { rows: page.claims.into_iter().map(row).collect(), next_cursor: page.next_cursor, incomplete: page.incomplete })
    })
    .await
}

fn row(claim: OpenClaim) -> [String; 11] {
    let text = |text: Option<String>| text.map_or_else(|| "-".to_owned(), |text| one_line(&text));
    let seconds = |ms: i64| format!("{}.{}", ms / 1000, ms % 1000 / 100);
    [
        claim.home_region,
        claim.topic,
        claim.group,
        text(claim.key),
        claim.state,
        text(claim.owner),
        claim.attempt.to_string(),
        seconds(claim.age_ms),
        claim.lease_ms_left.map_or_else(|| "-".to_owned(), seconds),
        claim.fence,
        text(claim.note),
    ]
}

/// Notes may have line breaks; a row may not.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
