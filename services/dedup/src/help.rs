//! Groups the commands in `dedup --help` and adds examples to their own help.

#[cfg(all(test, feature = "lab"))]
mod references;

use std::fmt::Write;

use clap::Command;

/// Headings and their commands. A build without the `lab` feature lacks `demo` and `bench`.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Server", &["start", "serve", "janitor", "proxy"]),
    ("Topic and key", &["stats", "topics", "keys", "claims", "conflicts", "audit", "machines", "entities", "tokens"]),
    ("Data", &["filter", "import", "export", "reshard"]),
    ("Setup and maintenance", &["init", "migrate", "token", "check-config", "doctor", "healthcheck", "segments", "recover", "raise-epoch"]),
    ("Evaluation", &["demo", "bench"]),
    ("Reference", &["openapi", "completions", "man"]),
];

/// Arguments of example calls. Each appears in the help of the command that it starts with. `start` defines its own.
const EXAMPLES: [&str; 38] = [
    "serve --config eu.toml",
    "janitor --config eu.toml",
    "janitor --config eu.toml --dry-run",
    "proxy --upstream http://127.0.0.1:3000 --topic api-charges --caller-header X-Api-Key --listen 127.0.0.1:8090 --admin-listen 127.0.0.1:8091",
    "topics create payments --window 7d --pinned-region eu --on-failure hold",
    "topics update payments --window 30d",
    "topics list",
    "topics delete paymnets",
    "stats",
    "stats --by-group",
    "stats --period 15m --topic payments",
    "keys lookup order-123",
    "keys resolve --topic payments --as retry --reason outage --file keys.txt --dry-run",
    "keys forget --topic payments --reason refunded order-123",
    "claims list --topic payments",
    "claims list --group billing --error timeout --json",
    "conflicts list --topic payments",
    "audit --topic payments",
    "machines apply machines.toml",
    "entities lookup --machine orders eu:order-123",
    "tokens issue --topic checkout --count 10",
    "filter --region eu order-ids.txt",
    "filter --region eu --key /id events.jsonl",
    "import --config eu.toml --topic payments keys.txt",
    "export --config eu.toml --output eu.jsonl",
    "reshard --config eu.toml --owner dedup_owner --prefix eu",
    "init --region eu=pg-eu.example.net --region us=pg-us.example.net --certificate tls.crt --key tls.key",
    "migrate --config eu.toml",
    "token new",
    "check-config --config eu.toml",
    "doctor --config eu.toml",
    "healthcheck",
    "segments",
    "recover --config eu.toml --owner dedup_owner --home eu",
    "raise-epoch --config eu.toml --home eu --reason pg_upgrade",
    "demo --incident",
    "bench --seconds 3",
    "completions bash",
];

/// Adds the grouped command list and the examples.
pub fn with_groups_and_examples(root: Command) -> Command {
    let template = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}{{options}}{{after-help}}", command_list(&root));
    root.help_template(template)
        .after_help("Run `dedup start` to try it, or `dedup help <COMMAND>` for options and examples.")
        .mut_subcommands(with_examples)
}

/// Lists the commands by group, followed by the heading of the options. Clap has no groups for subcommands.
fn command_list(root: &Command) -> String {
    let (heading, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();
    let mut text = String::new();
    for (group, names) in GROUPS {
        let mut rows = String::new();
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            _ = writeln!(rows, "  {literal}{:width$}{literal:#}  {about}", command.get_name());
        }
        if !rows.is_empty() {
            _ = writeln!(text, "{heading}{group} commands:{heading:#}\n{rows}");
        }
    }
    _ = writeln!(text, "{heading}Options:{heading:#}");
    text
}

fn with_examples(command: Command) -> Command {
    let examples = EXAMPLES.iter().filter(|example| example.split(' ').next() == Some(command.get_name()));
    let lines: Vec<String> = examples.map(|example| format!("  dedup {example}")).collect();
    if lines.is_empty() {
        return command;
    }
    let notes = command.get_after_help().map(|notes| format!("\n\n{notes}")).unwrap_or_default();
    command.after_help(format!("Examples:\n{}{notes}", lines.join("\n")))
}
