//! Generates the configuration of one region for `dedup start`.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::anyhow;
use dedup_embedded::write_private_file;
use dedup_runtime::config::{HomeConfig, JANITOR_PASSWORD_ENV};
use dedup_runtime::{Config, Environment, variable};
use toml::{Table, toml};

use super::urls::{PostgresLogin, RedisLogin};

/// Name of the generated configuration file in a region's directory.
pub const CONFIG_FILE: &str = "dedup.toml";
const HEADER: &str = "# `dedup start` rewrites this file at every start. Change settings through DEDUP_* environment variables.\n";

/// A region and the login to its database.
pub struct Home {
    pub name: String,
    pub login: PostgresLogin,
}

impl Home {
    fn password_file_env(&self) -> String {
        format!("{}_FILE", HomeConfig::password_env_of(&self.name))
    }

    /// Returns the path in `DEDUP_HOME_<NAME>_PASSWORD_FILE` if the login has no password. Otherwise returns "", which counts as unset.
    fn password_file(&self) -> String {
        variable(&self.password_file_env()).filter(|_| self.login.password.is_empty()).unwrap_or_default()
    }
}

/// The configuration of a region's service and janitor.
pub struct Settings {
    /// The file combined with the environment, as the children read it.
    pub config: Config,
    /// Passwords, and the settings that the user's environment must not override.
    pub env: Vec<(String, String)>,
    file: String,
    login: PostgresLogin,
}

impl Settings {
    /// Generates and validates the configuration of the region `own`.
    pub fn new(own: &Home, homes: &[Home], listen: SocketAddr, redis: Option<&RedisLogin>) -> anyhow::Result<Self> {
        let file = format!("{HEADER}{}", config_table(own, homes, listen, redis));
        let mut env = vec![
            ("DEDUP_REGION".to_owned(), own.name.clone()),
            ("DEDUP_LISTEN".to_owned(), listen.to_string()),
            (JANITOR_PASSWORD_ENV.to_owned(), own.login.password.clone()),
            (format!("{JANITOR_PASSWORD_ENV}_FILE"), own.password_file()),
        ];
        env.extend(homes.iter().map(|home| (home.password_file_env(), home.password_file())));
        env.extend(homes.iter().map(|home| (HomeConfig::password_env_of(&home.name), home.login.password.clone())));
        env.extend(redis.and_then(|redis| Some(("DEDUP_REDIS_PASSWORD".to_owned(), redis.password.clone()?))));
        let config = Config::parse(&file, &Environment::of_process().with(&env)).map_err(|errors| {
            let text = errors.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
            anyhow!(
                text.replace("DEDUP_LISTEN", "--listen").replace("add [[callers]]", "set DEDUP_CALLERS (see docs/operate/one-machine.md)")
            )
        })?;
        Ok(Self { config, env, file, login: own.login.clone() })
    }

    /// Writes `dedup.toml`.
    pub fn write_config(&self, dir: &Path) -> anyhow::Result<()> {
        Ok(write_private_file(&dir.join(CONFIG_FILE), &self.file, None)?)
    }

    /// Writes `env.sh`, which lets a shell run `psql` and the commands that take `--config`.
    pub fn write_shell_env(&self, dir: &Path, include_redis: bool) -> anyhow::Result<()> {
        let psql = [("PGHOST", "host"), ("PGPORT", "port"), ("PGDATABASE", "dbname"), ("PGUSER", "user")];
        let psql = psql.map(|(name, keyword)| (name, self.login.get(keyword))).into_iter().chain([("PGPASSWORD", &*self.login.password)]);
        let passwords = self.env.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let passwords = passwords.filter(|(name, _)| name.ends_with("_PASSWORD") && (include_redis || *name != "DEDUP_REDIS_PASSWORD"));
        // All values are generated, so none needs quoting.
        let lines: Vec<String> = passwords.chain(psql).map(|(name, value)| format!("export {name}={value}\n")).collect();
        Ok(write_private_file(&dir.join("env.sh"), &lines.concat(), None)?)
    }
}

fn config_table(own: &Home, homes: &[Home], listen: SocketAddr, redis: Option<&RedisLogin>) -> Table {
    let home_table = |Home { name, login }: &Home| {
        toml! {
            name = (name.as_str())
            region = (name.as_str())
            prefixes = [(name.as_str())]
            postgres = (login.keywords())
        }
    };
    let mut table = toml! {
        region = (own.name.as_str())
        instance = (format!("{}-{}", own.name, listen.port()))
        listen = (listen.to_string())
        drain_ms = 0
        pin_new_topics = (homes.len() == 1)
        log.format = "text"
        janitor.user = (own.login.get("user"))
    };
    table.insert("homes".into(), homes.iter().map(home_table).collect::<Vec<_>>().into());
    if let Some(RedisLogin { url, user, .. }) = redis {
        let mut redis = toml! { url = (url.as_str()) };
        redis.extend(user.iter().map(|user| ("user".to_owned(), user.as_str().into())));
        table.insert("redis".into(), redis.into());
    }
    table
}
