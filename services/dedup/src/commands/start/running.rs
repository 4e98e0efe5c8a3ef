//! Gives other commands the configuration of a running `dedup start`.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use dedup_runtime::config::HomeConfig;
use dedup_runtime::{Config, Environment, variable};

use super::args::default_data_dir;
use super::data_dir::{Manifest, is_in_use, read_manifest};
use super::settings::CONFIG_FILE;
use super::urls::PostgresLogin;

/// Returns the configuration of a region, with the passwords of all homes.
pub fn running_config(data_dir: Option<PathBuf>, region: &str) -> anyhow::Result<Config> {
    let dir = data_dir.map_or_else(|| find_default_dir(region), Ok)?;
    let manifest = read_manifest(&dir)?;
    let manifest = manifest.with_context(|| format!("{} is no directory of `dedup start`; pass --data-dir or --config", dir.display()))?;
    ensure!(manifest.names().contains(&region), "--home {region}: {} has only {}", dir.display(), manifest.names().join(", "));
    ensure!(
        manifest.external_postgres || is_in_use(&dir),
        "`dedup start` runs the databases in {}; start it first, and keep it running",
        dir.display()
    );
    // This process opens no port. An address other than loopback would require the `callers` setting, which only `dedup start` was given.
    let mut env = vec![("DEDUP_REGION".to_owned(), region.to_owned()), ("DEDUP_LISTEN".to_owned(), "127.0.0.1:0".to_owned())];
    if let Some(password) = password(&manifest)? {
        env.extend(manifest.names().iter().map(|name| (HomeConfig::password_env_of(name), password.clone())));
    }
    let path = dir.join(region).join(CONFIG_FILE);
    Config::load(&path, &Environment::of_process().with(&env))
        .map_err(|errors| anyhow!("{}: {}", path.display(), errors.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")))
}

/// Returns the Postgres password. That of a database given by `--postgres` is never stored, so it comes from the environment.
fn password(manifest: &Manifest) -> anyhow::Result<Option<String>> {
    if !manifest.external_postgres {
        return Ok(Some(manifest.owner_password.clone()));
    }
    let login = variable("DEDUP_POSTGRES_URL").map(|url| PostgresLogin::parse(&url)).transpose()?;
    Ok(login.map(|login| login.password).filter(|password| !password.is_empty()).or_else(|| variable("PGPASSWORD")))
}

/// Finds the default data directory in which the region is running. With `--postgres`, there is a subdirectory for each port.
fn find_default_dir(region: &str) -> anyhow::Result<PathBuf> {
    let local = default_data_dir()?;
    let external = std::fs::read_dir(&local).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_candidate = |dir: &Path| is_in_use(dir) && dir.join(region).join(CONFIG_FILE).exists();
    let candidates: Vec<PathBuf> = external.chain([local.clone()]).filter(|dir| is_candidate(dir)).collect();
    match candidates.as_slice() {
        [] => Ok(local),
        [only] => Ok(only.clone()),
        _ => bail!("several `dedup start` in {} have the region {region}; pass --data-dir", local.display()),
    }
}
