//! Separates server URLs into an address, which is written to the configuration, and a password, which is not.
//!
//! Errors never quote a URL.

use std::error::Error;

use anyhow::{Context, anyhow, ensure};
use dedup_runtime::variable;
use percent_encoding::percent_decode_str;
use tokio_postgres::config::Host;
use url::Url;

const POSTGRES_FORMAT: &str = "use postgres://USER:PASSWORD@HOST:PORT/DATABASE, with special characters percent-encoded";
const REDIS_FORMAT: &str = "use redis://HOST:PORT or redis://USER:PASSWORD@HOST:PORT, with special characters percent-encoded";

/// The login to a Postgres database.
#[derive(Clone)]
pub struct PostgresLogin {
    /// Comma-separated, as are `ports`.
    pub hosts: String,
    pub ports: String,
    pub database: String,
    pub user: String,
    /// Empty if there is none.
    pub password: String,
}

impl PostgresLogin {
    /// Returns the login to a Postgres that `dedup start` runs.
    pub fn local(port: u16, database: &str, user: &str, password: &str) -> Self {
        Self { hosts: "127.0.0.1".into(), ports: port.to_string(), database: database.into(), user: user.into(), password: password.into() }
    }

    /// Parses the value of `--postgres`. A URL without a password uses `PGPASSWORD`.
    pub fn parse(url: &str) -> anyhow::Result<Self> {
        Self::parse_url(url).map_err(|cause| anyhow!("--postgres: {cause}; {POSTGRES_FORMAT}"))
    }

    fn parse_url(url: &str) -> anyhow::Result<Self> {
        ensure!(url.starts_with("postgres://") || url.starts_with("postgresql://"), "the URL does not begin with postgres://");
        // The driver would take the rest of such a password for the host.
        ensure!(url.matches('@').count() <= 1, "the URL contains more than one @");
        let config = url.parse::<tokio_postgres::Config>().map_err(|error| anyhow!("{}", error.source().unwrap_or(&error)))?;
        let host = |host: &Host| match host {
            Host::Tcp(name) => name.clone(),
            Host::Unix(directory) => directory.display().to_string(),
        };
        let hosts = config.get_hosts().iter().map(host).collect::<Vec<_>>().join(",");
        ensure!(!hosts.is_empty(), "the URL has no host");
        ensure!(config.get_hostaddrs().is_empty(), "the option hostaddr is not supported");
        let password = config.get_password().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        Ok(Self {
            hosts,
            ports: config.get_ports().iter().map(u16::to_string).collect::<Vec<_>>().join(","),
            user: config.get_user().context("the URL has no user")?.to_owned(),
            database: config.get_dbname().context("the URL has no database")?.to_owned(),
            password: password.or_else(|| variable("PGPASSWORD")).unwrap_or_default(),
        })
    }

    /// Returns the connection string in keyword form, without the password.
    pub fn keywords(&self) -> String {
        let pairs = [("host", &self.hosts), ("port", &self.ports), ("user", &self.user), ("dbname", &self.database)];
        pairs.map(|(keyword, value)| format!("{keyword}='{}'", value.replace('\\', r"\\").replace('\'', r"\'"))).join(" ")
    }
}

/// The login to a Redis server.
#[derive(Clone)]
pub struct RedisLogin {
    /// Without credentials.
    pub url: String,
    pub user: Option<String>,
    pub password: Option<String>,
}

impl RedisLogin {
    /// Parses the value of `--redis`.
    pub fn parse(url: &str) -> anyhow::Result<Self> {
        Self::parse_url(url).map_err(|cause| anyhow!("--redis: {cause}; {REDIS_FORMAT}"))
    }

    fn parse_url(url: &str) -> anyhow::Result<Self> {
        ensure!(url.starts_with("redis://") || url.starts_with("rediss://"), "the URL does not begin with redis:// or rediss://");
        let url = Url::parse(url)?;
        let host = url.host_str().context("the URL has no host")?;
        let is_database = url.path().bytes().skip(1).all(|byte| byte.is_ascii_digit());
        ensure!(is_database && url.query().is_none() && url.fragment().is_none(), "only a database number may follow the port");
        let decode = |text: &str| Some(percent_decode_str(text).decode_utf8_lossy().into_owned()).filter(|text| !text.is_empty());
        Ok(Self {
            url: format!("{}://{host}:{}{}", url.scheme(), url.port().unwrap_or(6379), url.path()),
            user: decode(url.username()),
            password: url.password().and_then(decode),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_decoded_and_separated() -> anyhow::Result<()> {
        let postgres = PostgresLogin::parse("postgresql://o%27neil:p%40ss@a:1,[::1]/my%20shop?sslmode=require")?;
        assert_eq!(postgres.keywords(), r"host='a,::1' port='1,5432' user='o\'neil' dbname='my shop'");
        assert_eq!(postgres.password, "p@ss");
        let redis = RedisLogin::parse("rediss://:p%40ss@cache/2")?;
        assert_eq!((redis.url.as_str(), redis.user, redis.password.as_deref()), ("rediss://cache:6379/2", None, Some("p@ss")));
        Ok(())
    }
}
