//! `[[homes]]`: the Postgres database that owns each key prefix, such as `eu` in `eu:order-1`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use dedup_core::{ConnectionString, ShardMap};
use secrecy::SecretString;
use serde::{Deserialize, Serialize};

use super::check::{Checker, LABEL, REGION};

/// One home: a region's Postgres and the key prefixes it owns. Every region's TOML file has the same `[[homes]]` entries.
#[derive(Clone, Debug, Serialize)]
pub struct HomeConfig {
    /// `name`: shown as `home_region` in responses and metric labels, `[a-z0-9-]{1,32}`, unique. Required.
    pub name: String,
    /// `region`: the region in which it runs, `[a-z0-9-]{1,32}`. Required.
    pub region: String,
    /// `prefixes`: the key prefixes that it owns, without the colon; each `[A-Za-z0-9._-]{1,32}`, unique over all homes.
    /// Required, unless `[shards]` lists the home. `[]` keeps a home whose prefixes `dedup reshard` has all moved away.
    pub prefixes: Vec<String>,
    /// `postgres`: `host=… port=… user=… dbname=…` or a `postgres://` URL; never with a password. Required.
    pub postgres: String,
    /// From the environment variable that [`HomeConfig::password_env`] names. `None` sends no password.
    #[serde(skip)]
    pub password: Option<SecretString>,
    /// From the same variable with the suffix `_FILE`. It takes precedence over `password`.
    #[serde(skip)]
    pub password_file: Option<PathBuf>,
    /// `connections`: connections this instance keeps to the home, 1..=32. Default 4.
    pub connections: usize,
    /// `queue_items`: items that may wait for the home before requests fail with `overloaded`, 1..=1,000,000. Default 20,000.
    pub queue_items: usize,
    /// `durable_storage`: the provider's storage keeps and replicates commits, so `fsync` and `full_page_writes` may be off, and several
    /// hosts need no synchronous standby. Default false.
    pub durable_storage: bool,
    /// `standby_names_include_primary`: `synchronous_standby_names` lists every node, including the primary. Default false.
    pub standby_names_include_primary: bool,
}

impl HomeConfig {
    /// The environment variable that holds this home's password: `DEDUP_HOME_<NAME>_PASSWORD`, upper case, `-` as `_`.
    /// It ends in `_FILE` if the home uses a password file.
    #[must_use]
    pub fn password_env(&self) -> String {
        Self::password_env_of(&self.name) + if self.password_file.is_some() { "_FILE" } else { "" }
    }

    /// Returns `DEDUP_HOME_<NAME>_PASSWORD` for a home with this name.
    #[must_use]
    pub fn password_env_of(name: &str) -> String {
        format!("DEDUP_HOME_{}_PASSWORD", name.to_ascii_uppercase().replace('-', "_"))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawHome {
    name: String,
    region: String,
    prefixes: Option<Vec<String>>,
    postgres: String,
    connections: Option<i64>,
    queue_items: Option<i64>,
    durable_storage: bool,
    standby_names_include_primary: bool,
}

pub(super) fn check(
    raw: Vec<RawHome>,
    shards: &ShardMap,
    own_region: &str,
    env: &impl Fn(&str) -> Option<String>,
    check: &mut Checker,
) -> Vec<HomeConfig> {
    let mut names = BTreeMap::new();
    let mut prefixes = BTreeMap::new();
    let mut homes = Vec::with_capacity(raw.len());
    for (at, raw) in raw.into_iter().enumerate() {
        let path = format!("homes[{at}]");
        if let Some(first) = names.insert(raw.name.clone(), at) {
            check.error(format!("{path}.name"), format!("{:?} is already used by homes[{first}]; names must be unique", raw.name));
        }
        if raw.prefixes.is_none() && !shards.values().flatten().any(|name| *name == raw.name) {
            check.error(
                format!("{path}.prefixes"),
                "is required; list at least one prefix of 1 to 32 characters from A-Z a-z 0-9 . _ -, or list the home under [shards]",
            );
        }
        for prefix in raw.prefixes.iter().flatten() {
            if let Some(first) = prefixes.insert(prefix.clone(), at) {
                check.error(format!("{path}.prefixes"), format!("{prefix:?} is already used by homes[{first}]; prefixes must be unique"));
            }
        }
        homes.push(raw.check(&path, env, check));
    }
    // A missing `region` has already been reported.
    if homes.is_empty() {
        check.error("homes", "is required; add at least one [[homes]] entry for this instance's region");
    } else if !own_region.is_empty() && !homes.iter().any(|home| home.region == own_region) {
        check.error("homes", format!("no home has region = {own_region:?}; add a [[homes]] entry for this instance's region"));
    }
    homes
}

impl RawHome {
    fn check(self, path: &str, env: &impl Fn(&str) -> Option<String>, check: &mut Checker) -> HomeConfig {
        check.name(&format!("{path}.name"), &self.name, 32, REGION);
        check.name(&format!("{path}.region"), &self.region, 32, REGION);
        for prefix in self.prefixes.iter().flatten() {
            check.name(&format!("{path}.prefixes"), prefix, 32, LABEL);
        }
        let mut home = HomeConfig {
            name: self.name,
            region: self.region,
            prefixes: self.prefixes.unwrap_or_default(),
            postgres: self.postgres,
            password: None,
            password_file: None,
            connections: check.number(&format!("{path}.connections"), self.connections, 4, 1..=32),
            queue_items: check.number(&format!("{path}.queue_items"), self.queue_items, 20_000, 1..=1_000_000),
            durable_storage: self.durable_storage,
            standby_names_include_primary: self.standby_names_include_primary,
        };
        let password_env = home.password_env();
        if let Err(why) = postgres(&home.postgres, &password_env) {
            check.error(format!("{path}.postgres"), why);
        }
        home.password = env(&password_env).map(SecretString::from);
        home.password_file = env(&format!("{password_env}_FILE")).map(PathBuf::from);
        home
    }
}

/// Validates a connection string. Errors never quote it, because it may contain a password.
fn postgres(text: &str, password_env: &str) -> Result<(), String> {
    const SHAPE: &str = "expected \"host=… port=… user=… dbname=…\" or \"postgres://USER@HOST:PORT/DATABASE\"";
    if text.trim().is_empty() {
        return Err(format!("is required; {SHAPE}"));
    }
    let parsed = ConnectionString::parse(text).map_err(|why| format!("is not valid: {why}"))?;
    if parsed.get("password").is_some() {
        return Err(format!("must not contain a password; set the environment variable {password_env} instead"));
    }
    match ["host", "user", "dbname"].into_iter().find(|needed| parsed.get(needed).is_none()) {
        Some(missing) => Err(format!("is missing `{missing}`; {SHAPE}")),
        None => Ok(()),
    }
}
