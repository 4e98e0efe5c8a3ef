//! Prompts on the terminal for the values that were not given as options.

use std::io::Write;

use anyhow::ensure;

use super::{ListenerArgs, Region};

/// Prompts for the regions, and returns them in the order entered.
pub fn regions() -> anyhow::Result<Vec<Region>> {
    let names = prompt_line("Region names, separated by spaces (for example eu us ap)")?;
    ensure!(!names.is_empty(), "no regions given; enter at least one name");
    let mut regions = Vec::new();
    for name in names.split_whitespace() {
        let address = prompt_line(&format!("Postgres server for {name} (HOST, HOST:PORT or a postgres:// URL)"))?;
        let mut region = Region::new(name, &address)?;
        region.redis =
            Some(prompt_line(&format!("Redis URL for {name} (redis://HOST:PORT, or empty for none)"))?).filter(|url| !url.is_empty());
        regions.push(region);
    }
    Ok(regions)
}

/// Prompts for the API's certificate and key, or for the choice of plain HTTP.
pub fn certificate(listeners: &mut ListenerArgs) -> anyhow::Result<()> {
    let entered = prompt_line("PEM file with the API's certificate (or plain-http, if a load balancer encrypts the traffic)")?;
    listeners.plain_http = entered == "plain-http";
    if !listeners.plain_http && !entered.is_empty() {
        (listeners.certificate, listeners.key) = (Some(entered.into()), Some(prompt_line("PEM file with its private key")?.into()));
    }
    Ok(())
}

/// Prints a prompt, and returns the trimmed line that the user enters.
pub fn prompt_line(prompt: &str) -> anyhow::Result<String> {
    let mut errors = std::io::stderr().lock();
    write!(errors, "{prompt}: ")?;
    errors.flush()?;
    let mut line = String::new();
    ensure!(std::io::stdin().read_line(&mut line)? > 0, "input ended before setup was complete");
    Ok(line.trim().to_owned())
}
