//! Lets an operator on a terminal confirm the attempt that an action applies to, instead of passing its fence.

use std::io::IsTerminal;

use anyhow::{Context, ensure};
use dedup_client::{Client, Error, RecordRef};
use dedup_runtime::output::print_line;

use super::connect::{describe_error, display_value};
use super::init::prompt_line;
use super::key_file::printable;

/// Returns whether the service wants a fence, and there is a person to ask.
pub fn can_confirm_after(error: &Error) -> bool {
    error.code() == Some("fence-required") && std::io::stdin().is_terminal() && std::io::stdout().is_terminal()
}

/// Shows the key's current attempt, and returns its fence if the operator confirms `action`.
pub async fn confirm(client: &Client, topic: &str, key: &str, group: Option<String>, action: &str) -> anyhow::Result<String> {
    let found = client.lookup(topic, &RecordRef { group, ..RecordRef::new(key) }).await.map_err(describe_error);
    let found = found.context("cannot show the key's attempt; pass --fence from `dedup claims list`")?;
    let home = found.extra.get("home").cloned().unwrap_or_default();
    let fence = home["record"]["fence"].as_str().context("the key has just changed; look it up again")?;
    print_line(format!("{} is {}:", printable(key), display_value(home.get("state"))));
    for name in ["attempt", "first_seen_at", "ends_at", "owner", "note", "fence"] {
        print_line(format!("  {name:<14} {}", printable(&display_value(home["record"].get(name)))));
    }
    let entered = prompt_line(&format!("Have you checked this attempt's work, and want to {action}? [y/N]")).unwrap_or_default();
    ensure!(matches!(entered.to_lowercase().as_str(), "y" | "yes"), "the action was not confirmed. Nothing was changed");
    Ok(fence.to_owned())
}
