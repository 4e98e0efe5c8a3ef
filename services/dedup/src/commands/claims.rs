//! `dedup claims list`: prints unfinished claims, and parses those lines again for `dedup keys resolve --file`.
//!
//! FENCE is the claim's fencing token, which identifies one attempt. RECORD is the digest (hash) under which its key is stored.

use std::process::ExitCode;

use dedup_client::{ClaimFilter, Client, OpenClaim};
use dedup_core::Fence;
use uuid::Uuid;

use super::connect::{ConnectArgs, display_value};
use super::listing::{OutputArgs, Page, list_pages, one_line};

const HEADER: [&str; 12] = ["HOME", "TOPIC", "GROUP", "KEY", "STATE", "OWNER", "ATTEMPT", "AGE_S", "LEASE_S", "FENCE", "RECORD", "NOTE"];
const STATES: [&str; 6] = ["in_progress", "lapsed", "in_doubt", "verifying", "exhausted", "released"];

/// Subcommands of `dedup claims`.
#[derive(Debug, clap::Subcommand)]
pub enum ClaimsCommand {
    /// List unfinished claims across all homes
    ///
    /// A key in doubt that a consumer is verifying has the STATE `verifying`, and that consumer's OWNER and LEASE_S.
    /// `dedup keys resolve --file` reads these lines, also with --json, and resolves only the attempts that they show.
    List {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        args: ListArgs,
    },
}

/// Selects the claims to list.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Only claims in this topic (default: all topics that the caller may access)
    #[arg(long)]
    topic: Option<String>,
    /// Only claims in this state: in_progress, lapsed, in_doubt, exhausted or released (default: all except released)
    #[arg(long)]
    state: Option<String>,
    /// Only claims of this consumer group
    #[arg(long)]
    group: Option<String>,
    /// Only claims whose error (NOTE) contains this text, ignoring case
    #[arg(long, value_name = "TEXT")]
    error: Option<String>,
    /// List at most this many claims (default: fail if there are more than 1,000)
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs the subcommand.
pub async fn run(command: ClaimsCommand) -> anyhow::Result<ExitCode> {
    match command {
        ClaimsCommand::List { connect, args } => list(&connect.client()?, args).await,
    }
}

async fn list(client: &Client, args: ListArgs) -> anyhow::Result<ExitCode> {
    let ListArgs { topic, state, group, error, limit, output } = args;
    let mut filter = ClaimFilter { topic, state, group, note: error, limit: None, cursor: None };
    let fetch_page = async |limit, cursor| {
        (filter.limit, filter.cursor) = (Some(limit), cursor);
        let page = client.open_claims(&filter).await?;
        Ok(Page { entries: page.claims, next_cursor: page.next_cursor, incomplete: page.incomplete })
    };
    list_pages(limit, fetch_page, |claims| output.print(claims, HEADER, row)).await
}

fn row(mut claim: OpenClaim) -> [String; 12] {
    if let Some(verification) = claim.extra.get("verification") {
        claim.state = "verifying".to_owned();
        claim.owner = Some(display_value(verification.get("owner").or_else(|| verification.get("caller"))));
        claim.lease_ms_left = verification["lease_ms_left"].as_i64();
    }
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
        display_value(claim.extra.get("record")),
        text(claim.note),
    ]
}

/// A claim parsed from a line that `dedup claims list` has printed.
#[derive(serde::Deserialize)]
pub struct ListedClaim {
    pub topic: String,
    /// Used only in messages. `None` if the topic stores only the hash of the key.
    pub key: Option<String>,
    pub fence: String,
    /// The key's digest, as a UUID.
    pub record: String,
}

impl ListedClaim {
    /// Parses a table row. Keys, owners and notes may contain spaces, so the fence and the record are found by their format, not by column.
    pub fn parse(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut pairs = words.get(9..)?.windows(2).filter(|pair| Fence::parse(pair[0]).is_ok() && Uuid::try_parse(pair[1]).is_ok());
        let (Some(&[fence, record]), None) = (pairs.next(), pairs.next()) else { return None };
        let key: Vec<&str> = words[3..].iter().copied().take_while(|word| !STATES.contains(word)).collect();
        let key = (!key.is_empty() && key != ["-"]).then(|| key.join(" "));
        Some(Self { topic: words[1].to_owned(), key, fence: fence.to_owned(), record: record.to_owned() })
    }
}

pub fn is_list_header(line: &str) -> bool {
    line.split_whitespace().eq(HEADER)
}
