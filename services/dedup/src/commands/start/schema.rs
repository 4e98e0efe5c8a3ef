//! Migrates the databases of `dedup start` and creates the topic `default`.

use anyhow::{Context, anyhow, ensure};
use dedup_core::{KeyRouting, Secret};
use dedup_maintenance::doctor::{home_rejection, home_secret};
use dedup_runtime::Config;
use dedup_runtime::config::HomeConfig;
use dedup_store::{Access, MigrateError, chain, create_default_topic, describe_home, migrate, uses_separate_roles};
use futures_util::future::try_join_all;

use super::data_dir::Manifest;
use super::identity;
use super::urls::PostgresLogin;
use crate::commands::{config, random};
use dedup_runtime::output::note;

/// Checks that the database of `--postgres` is reachable and belongs to no other deployment.
pub async fn check_existing_database(config: &Config, login: &PostgresLogin, manifest: &Manifest) -> anyhow::Result<()> {
    let home = &config.homes[0];
    let target = config::target(home)?;
    let stored = describe_home(&target).await.map_err(|error| {
        anyhow!("--postgres ({}): {}; check the URL and the server (a remote server needs TLS)", home.postgres, chain(&error))
    })?;
    identity::check(manifest, &manifest.regions[0], stored.as_ref())?;
    if let Some(stored) = stored {
        ensure!(stored.name == home.name, "the database belongs to region {0}; pass --regions {0}, or use another database", stored.name);
        // It may be one home of several, and an instance that does not know the others would misroute their keys.
        ensure!(
            !uses_separate_roles(&target).await?,
            "the database uses separate roles; run `dedup migrate`, `dedup serve` and `dedup janitor` with its configuration file"
        );
    }
    if login.get("user") == "dedup" {
        note(
            "the Postgres user is named dedup, so by default its unqualified table names resolve in schema dedup. \
             If an application shares this user, run: ALTER ROLE dedup SET search_path = public",
        );
    }
    Ok(())
}

/// Brings every home up to date. Instances that share a database can do this concurrently.
pub async fn prepare(config: &Config) -> anyhow::Result<()> {
    let (first, others) = config.homes.split_first().expect("a configuration has a home");
    let routing = if others.is_empty() { KeyRouting::Pinned(&first.name) } else { KeyRouting::Default(&first.name) };
    let failed = |home: &HomeConfig| format!("cannot set up schema dedup ({})", home.postgres);
    let secret = migrate_first(config, first).await.with_context(|| failed(first))?;
    try_join_all(config.homes.iter().map(async |home| {
        let target = config::target(home)?;
        if home.name != first.name {
            migrate(&target, &config.home_table(), config::home_id(config, home), Some(&secret), Access::OwnerOnly)
                .await
                .with_context(|| failed(home))?;
        }
        // Skip a home that rejects all requests until it is repaired. The start goes on, so that the other regions can serve.
        if home_rejection(&target).await.is_some() {
            return Ok(());
        }
        create_default_topic(&target, routing).await.with_context(|| failed(home))
    }))
    .await?;
    Ok(())
}

/// Migrates the first home and returns its secret, which all homes share.
async fn migrate_first(config: &Config, home: &HomeConfig) -> anyhow::Result<Secret> {
    let (target, table, configured) = (config::target(home)?, config.home_table(), config::secret(config));
    let apply = async |secret: Option<&Secret>| migrate(&target, &table, config::home_id(config, home), secret, Access::OwnerOnly).await;
    let migrated = match apply(configured.as_ref()).await {
        Err(MigrateError::NoSecret) => match apply(Some(&Secret::new(random::bytes()?))).await {
            // Another instance may have created the home meanwhile, with its own secret.
            Err(error) => apply(None).await.map_err(|_| error),
            created => created,
        },
        migrated => migrated,
    }?;
    if migrated.new_home {
        note("created a new, empty key store");
    }
    home_secret(&target).await?.context("the Postgres user cannot read the home's secret")
}
