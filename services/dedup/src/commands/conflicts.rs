//! `dedup conflicts list` and `dedup conflicts acknowledge`.
//!
//! A conflict is a key that two homes both accepted, which can happen in a topic that chooses availability. Its `sides` are the two
//! `first` verdicts, with the winner first.

use std::process::ExitCode;

use dedup_client::{Acknowledge, AcknowledgeMany, Client, Conflict, ConflictFilter, Granted};

use super::connect::{ConnectArgs, describe_error};
use super::listing::{OutputArgs, Page, list_pages};
use dedup_runtime::output::{print_error, print_line};

/// Subcommands of `dedup conflicts`.
#[derive(Debug, clap::Subcommand)]
pub enum ConflictsCommand {
    /// List keys that were accepted in two homes, newest first
    List {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        args: ListArgs,
    },
    /// Mark conflicts as handled, so that they no longer trigger alerts
    Acknowledge {
        #[command(flatten)]
        connect: ConnectArgs,
        /// Note for other operators on how the conflicts were handled
        #[arg(long)]
        note: Option<String>,
        /// Conflict ids, as shown by `dedup conflicts list`
        #[arg(required_unless_present = "topic", conflicts_with = "topic")]
        ids: Vec<String>,
        /// Acknowledge all open conflicts of this topic
        #[arg(long)]
        topic: Option<String>,
        /// With --topic: only conflicts found before this time (RFC 3339, or milliseconds since 1970)
        #[arg(long, requires = "topic", conflicts_with = "ids", value_name = "TIME")]
        before: Option<String>,
    },
}

/// Selects the conflicts to list.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Only conflicts in this topic (default: all topics that the caller may access)
    #[arg(long)]
    topic: Option<String>,
    /// Only conflicts in which this home accepted the key
    #[arg(long)]
    region: Option<String>,
    /// Only conflicts found since this time (RFC 3339, or milliseconds since 1970)
    #[arg(long)]
    since: Option<String>,
    /// Include acknowledged conflicts
    #[arg(long)]
    all: bool,
    /// List at most this many conflicts (default: fail if there are more than 1,000)
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs the subcommand.
pub async fn run(command: ConflictsCommand) -> anyhow::Result<ExitCode> {
    match command {
        ConflictsCommand::List { connect, args } => list(&connect.client()?, args).await,
        ConflictsCommand::Acknowledge { connect, note, topic: topic @ Some(_), before, .. } => {
            acknowledge_topic(&connect.client()?, &AcknowledgeMany { ids: None, topic, before, note }).await
        }
        ConflictsCommand::Acknowledge { connect, note, ids, .. } => acknowledge(&connect.client()?, note, &ids).await,
    }
}

async fn list(client: &Client, args: ListArgs) -> anyhow::Result<ExitCode> {
    let header = ["ID", "TOPIC", "GROUP", "KEY", "FOUND", "WINNER", "LOSER", "ACKNOWLEDGED"];
    let ListArgs { topic, region, since, all, limit, output } = args;
    let mut filter = ConflictFilter { topic, region, since, open: !all, limit: None, cursor: None };
    let fetch_page = async |limit, cursor| {
        (filter.limit, filter.cursor) = (Some(limit), cursor);
        let page = client.conflicts(&filter).await?;
        Ok(Page { entries: page.conflicts, next_cursor: page.next_cursor, incomplete: page.incomplete })
    };
    list_pages(limit, fetch_page, |conflicts| output.print(conflicts, header, row)).await
}

fn row(conflict: Conflict) -> [String; 8] {
    let text = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let side = |side: Option<&Granted>| side.map_or_else(|| "-".to_owned(), |side| format!("{} in {}", side.state, side.decided_in));
    let (winner, loser) = (side(conflict.sides.first()), side(conflict.sides.get(1)));
    [
        conflict.id,
        conflict.topic,
        conflict.group,
        text(conflict.key),
        text(conflict.found_at),
        winner,
        loser,
        text(conflict.acknowledged_by),
    ]
}

async fn acknowledge(client: &Client, note: Option<String>, ids: &[String]) -> anyhow::Result<ExitCode> {
    let request = Acknowledge { note };
    let mut code = ExitCode::SUCCESS;
    for id in ids {
        if let Err(error) = client.acknowledge(id, &request).await {
            print_error(&describe_error(error).context(id.clone()));
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

async fn acknowledge_topic(client: &Client, request: &AcknowledgeMany) -> anyhow::Result<ExitCode> {
    let mut total = 0;
    loop {
        let done = client.acknowledge_many(request).await.map_err(describe_error)?;
        total += done.acknowledged;
        if !done.more {
            print_line(format!("conflicts acknowledged: {total}"));
            anyhow::ensure!(done.incomplete.is_empty(), "no response from {}; run the command again later", done.incomplete.join(", "));
            return Ok(ExitCode::SUCCESS);
        }
    }
}
