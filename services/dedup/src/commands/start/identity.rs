//! Ties a data directory to its databases. A start on any other database would accept every stored key again.

use anyhow::{Context, bail};
use dedup_runtime::Config;
use dedup_store::{HomeDescription, describe_home};

use super::data_dir::{Manifest, NEW_DIRECTORY_WARNING, StoredRegion};
use crate::commands::config;

/// Fails unless the database is the one that the region has used before. `found` holds its ids, or `None` if it has no dedup schema.
pub fn check(manifest: &Manifest, region: &StoredRegion, found: Option<&HomeDescription>) -> anyhow::Result<()> {
    let problem = match (found, &region.first_home_id) {
        (None, _) if manifest.initialized => "has no key store that this login can read, but this data directory has used one",
        (Some(hello), Some(id)) if id_of(hello) != *id => "has a different key store than this data directory has used",
        _ => return Ok(()),
    };
    let remedy = if manifest.external_postgres { "pass the original URL to --postgres, or restore" } else { "restore" };
    bail!("the database of region {} {problem}; {remedy} the database from a backup ({NEW_DIRECTORY_WARNING})", region.name)
}

/// Checks the database of every region, and records its id in the manifest, the data directory's `start.toml`.
pub async fn check_and_record(manifest: &mut Manifest, config: &Config) -> anyhow::Result<()> {
    for (index, home) in config.homes.iter().enumerate().take(manifest.regions.len()) {
        let found =
            describe_home(&config::target(home)?).await.with_context(|| format!("cannot open the database of region {}", home.name))?;
        check(manifest, &manifest.regions[index], found.as_ref())?;
        manifest.regions[index].first_home_id = found.as_ref().map(id_of);
    }
    Ok(())
}

/// Identifies a database by the id that it was created with. Its current id changes in a recovery, and its secret is not unique.
fn id_of(hello: &HomeDescription) -> String {
    hello.shards.first_home_id.to_string()
}
