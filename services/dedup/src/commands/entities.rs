//! `dedup entities`: shows the state and latest events of an entity, which is one object that a state machine tracks, such as an order.

use std::process::ExitCode;

use dedup_client::PastEvent;

use super::connect::{ConnectArgs, describe_error};
use super::listing::{OutputArgs, print_json};
use dedup_runtime::output::{print_line, table};

/// Subcommands of `dedup entities`.
#[derive(Debug, clap::Subcommand)]
pub enum EntitiesCommand {
    /// Show an entity's state and latest events without changing it
    Lookup {
        #[command(flatten)]
        connect: ConnectArgs,
        /// State machine that the entity belongs to
        #[arg(long)]
        machine: String,
        /// Entity to look up, as `<region>:<id>`
        entity: String,
        #[command(flatten)]
        output: OutputArgs,
    },
}

/// Runs the subcommand.
pub async fn run(command: EntitiesCommand) -> anyhow::Result<ExitCode> {
    let EntitiesCommand::Lookup { connect, machine, entity, output } = command;
    let found = connect.client()?.lookup_entity(&machine, &entity).await.map_err(describe_error)?;
    if output.json {
        print_json(&found);
        return Ok(ExitCode::SUCCESS);
    }
    let home = found.home_region.as_deref().unwrap_or("-");
    let Some(state) = &found.state else {
        print_line(format!("{} was not found in machine {machine}; home {home}", found.entity));
        return Ok(ExitCode::SUCCESS);
    };
    let last = if found.is_final { " (final)" } else { "" };
    let changed = found.changed_at.as_deref().unwrap_or("-");
    print_line(format!("{} in machine {machine}: {state}{last}, version {} since {changed}; home {home}", found.entity, found.version));
    let mut rows = vec![["VERSION", "EVENT", "FROM", "TO", "AT", "OCCURRED_AT", "EVENT_ID"].map(str::to_owned)];
    rows.extend(found.events.into_iter().map(row));
    table(&rows);
    Ok(ExitCode::SUCCESS)
}

fn row(past: PastEvent) -> [String; 7] {
    let text = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let to = past.to.unwrap_or_else(|| "(skipped)".to_owned());
    [past.version.to_string(), past.event, past.from, to, text(past.at), text(past.occurred_at), text(past.event_id)]
}
