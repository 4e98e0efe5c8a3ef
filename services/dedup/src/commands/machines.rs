//! `dedup machines`: creates, lists and shows state machines, which define the events that an entity, such as an order, accepts in each
//! state.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use dedup_client::{Client, Machine, MachineView, Window};
use serde::{Deserialize, Serialize};

use super::applied::{self, Applied};
use super::connect::{ConnectArgs, describe_error};
use super::listing::{OutputArgs, print_json};
use dedup_runtime::output::print_line;

/// Subcommands of `dedup machines`.
#[derive(Debug, clap::Subcommand)]
pub enum MachinesCommand {
    /// Create or update state machines from a TOML file
    ///
    /// Machines that are not in the file are left unchanged. Exits with code 1 if a machine failed, or 5 if a home is unreachable. That
    /// home applies the changes automatically later.
    Apply {
        #[command(flatten)]
        connect: ConnectArgs,
        /// TOML file with one `[machines.NAME]` table per machine, or `-` for standard input
        ///
        /// The fields are the same as in the REST API. `dedup machines show` prints an existing machine in this format.
        file: PathBuf,
    },
    /// List all state machines
    List {
        #[command(flatten)]
        connect: ConnectArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Print a state machine's definition in the TOML format that `apply` reads
    Show {
        #[command(flatten)]
        connect: ConnectArgs,
        /// Print a Mermaid state diagram instead
        #[arg(long, conflicts_with = "json")]
        mermaid: bool,
        #[command(flatten)]
        output: OutputArgs,
        /// Name of the state machine
        name: String,
    },
}

/// Runs the subcommand.
pub async fn run(command: MachinesCommand) -> anyhow::Result<ExitCode> {
    match command {
        MachinesCommand::Apply { connect, file } => apply(&connect.client()?, &file).await,
        MachinesCommand::List { connect, output } => list(&connect.client()?, output).await,
        MachinesCommand::Show { connect, mermaid, output, name } => show(&connect.client()?, &name, mermaid, output).await,
    }
}

/// The file format that `apply` reads and `show` prints.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    machines: BTreeMap<String, Machine>,
}

async fn apply(client: &Client, file: &Path) -> anyhow::Result<ExitCode> {
    let (name, text) = crate::input::text(file)?;
    let file: File = toml::from_str(&text).context("invalid state machines file").context(name)?;
    let machines: Vec<_> = file.machines.into_iter().collect();
    Ok(applied::apply_all(&machines, async |name, machine| apply_one(client, name, machine).await).await)
}

/// Sends one definition. The service validates it, and raises the version only if it has changed.
async fn apply_one(client: &Client, name: &str, machine: &Machine) -> anyhow::Result<Applied> {
    let before = match client.get_machine(name).await {
        Ok(view) => Some(view.version),
        Err(error) if error.code() == Some("machine-not-found") => None,
        Err(error) => return Err(describe_error(error)),
    };
    let put = client.put_machine(name, machine).await.map_err(|error| {
        let entities = error.problem().and_then(|problem| problem.extra.get("entities")).map(ToString::to_string);
        let error = describe_error(error);
        entities.map_or(error.to_string(), |entities| format!("{error}: {entities}"))
    });
    let put = put.map_err(anyhow::Error::msg)?;
    let action = match before {
        None => "created",
        Some(version) if version == put.version => "unchanged",
        Some(_) => "updated",
    };
    Ok(Applied::put(name, action, &put))
}

async fn list(client: &Client, output: OutputArgs) -> anyhow::Result<ExitCode> {
    let machines = client.list_machines().await.map_err(describe_error)?.machines;
    output.print(machines.iter().collect(), ["MACHINE", "VERSION", "ORDER", "WINDOW_MS", "KEEP_FINAL_MS", "STATES", "HOMES"], row);
    Ok(ExitCode::SUCCESS)
}

fn row(view: &MachineView) -> [String; 7] {
    let machine = &view.definition;
    let window = |window: Option<Window>| match window {
        Some(Window::Forever) => "forever".to_owned(),
        Some(Window::Ms(ms)) => ms.to_string(),
        None => "-".to_owned(),
    };
    // A home that is behind is shown with its own version.
    let home = |(home, version_in_home): (&String, &u64)| {
        if *version_in_home == view.version { home.clone() } else { format!("{home}@{version_in_home}") }
    };
    [
        view.machine.clone(),
        view.version.to_string(),
        machine.order.clone().unwrap_or_else(|| "-".to_owned()),
        window(machine.window_ms),
        window(machine.keep_final_ms),
        (machine.transitions.len() + machine.finals.len()).to_string(),
        view.homes.iter().map(home).collect::<Vec<_>>().join(","),
    ]
}

async fn show(client: &Client, name: &str, mermaid: bool, output: OutputArgs) -> anyhow::Result<ExitCode> {
    let view = client.get_machine(name).await.map_err(describe_error)?;
    if output.json {
        print_json(&view);
        return Ok(ExitCode::SUCCESS);
    }
    let machine = view.definition;
    let text = if mermaid { diagram(&machine) } else { toml::to_string(&File { machines: [(name.to_owned(), machine)].into() })? };
    print_line(text.trim_end());
    Ok(ExitCode::SUCCESS)
}

/// Renders a Mermaid state diagram. States get numbered ids, because Mermaid reserves some words (`end`, `state`) and characters.
fn diagram(machine: &Machine) -> String {
    let states: Vec<&String> = machine.transitions.keys().chain(&machine.finals).collect();
    let number = |name: &String| states.iter().position(|state| *state == name).map_or_else(|| name.clone(), |n| format!("s{n}"));
    let mut lines = vec!["stateDiagram-v2".to_owned()];
    lines.extend(states.iter().map(|state| format!("  state \"{state}\" as {}", number(state))));
    lines.push(format!("  [*] --> {}", number(&machine.initial)));
    for (from, events) in &machine.transitions {
        lines.extend(events.iter().map(|(event, to)| format!("  {} --> {}: {event}", number(from), number(to))));
    }
    lines.extend(machine.finals.iter().map(|state| format!("  {} --> [*]", number(state))));
    lines.join("\n")
}
