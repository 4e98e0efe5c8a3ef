//! An instance's configuration: one TOML file, with secrets from the environment.
//!
//! Loading has two steps. First the file is parsed into raw strings and numbers, and unknown settings are rejected with their line numbers.
//! Then each section validates its raw values and adds any errors to one list, so that a single start reports them all by name.

mod callers;
mod check;
mod cold;
mod effective;
mod environment;
mod errors;
mod homes;
mod jwt;
mod limits;
mod local;
mod log;
mod otel;
mod process;
mod redis;
mod secret;
mod shards;
mod telemetry;
mod tls;

use std::fmt;
use std::path::Path;

use dedup_core::{HomeSpec, HomeTable, ShardMap};
use serde::Deserialize;

pub use callers::{CallerConfig, QuotaConfig, Role, TokenDigest, TopicPattern};
pub use cold::{FiltersConfig, JANITOR_PASSWORD_ENV, JanitorConfig};
pub use environment::Environment;
pub use errors::{ConfigError, ConfigErrors};
pub use homes::HomeConfig;
pub use jwt::JwtConfig;
pub use limits::LimitsConfig;
pub use local::LocalConfig;
pub use log::{LogConfig, LogFormat};
pub use process::ProcessConfig;
pub use redis::RedisConfig;
pub use secret::{DeploymentSecret, SECRET_ENV};
pub use telemetry::{OtlpConfig, TelemetryConfig};
pub use tls::TlsConfig;

use check::Checker;

/// The largest configuration file, or file of topics or state machines.
pub const SETTINGS_BYTES_MAX: u64 = 4 << 20;

/// The settings of one instance, read at startup and again on SIGHUP (see [`Config::needs_restart`]).
#[derive(Clone, Debug)]
pub struct Config {
    /// The top-level settings, such as the region and the listen addresses.
    pub process: ProcessConfig,
    /// `[log]`: the log level and format.
    pub log: LogConfig,
    /// `[limits]`: limits on requests and connections.
    pub limits: LimitsConfig,
    /// `[local]`: the in-process cache.
    pub local: LocalConfig,
    /// `[filters]`: the Bloom filters that let a lookup skip older partitions and archives.
    pub filters: FiltersConfig,
    /// `[janitor]`: the background process that rotates partitions, archives old keys and removes expired ones.
    pub janitor: JanitorConfig,
    /// `[[homes]]`: every Postgres database that owns keys, the same in all regions. At least one is in this instance's region.
    pub homes: Vec<HomeConfig>,
    /// `[shards]`: the homes of each key prefix that is spread over several, the same in all regions.
    pub shards: ShardMap,
    /// `[redis]`: this region's shared cache; `None` without the table.
    pub redis: Option<RedisConfig>,
    /// `[tls]`: the listeners' certificates. `None` serves plain HTTP.
    pub tls: Option<TlsConfig>,
    /// `[[callers]]`: the permitted callers. Without these and `[jwt]`, there is no authentication, and only loopback is allowed.
    pub callers: Vec<CallerConfig>,
    /// `[jwt]`: authentication with an identity provider's tokens.
    pub jwt: Option<JwtConfig>,
    /// `[telemetry]`: the export of metrics and traces.
    pub telemetry: TelemetryConfig,
    /// The deployment's secret, from `DEDUP_SECRET`. If `None`, it is read from the local home.
    pub secret: Option<DeploymentSecret>,
}

/// The parsed file before validation. The top-level settings come first, as TOML requires.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawConfig {
    region: Option<String>,
    instance: Option<String>,
    listen: Option<String>,
    admin_listen: Option<String>,
    http_workers: Option<i64>,
    request_deadline_ms: Option<i64>,
    shutdown_grace_ms: Option<i64>,
    drain_ms: Option<i64>,
    allow_weak_durability: Option<bool>,
    pin_new_topics: bool,
    removed_homes: Vec<String>,
    allowed_hosts: Vec<String>,
    allowed_origins: Vec<String>,
    log: log::RawLog,
    limits: limits::RawLimits,
    local: local::RawLocal,
    filters: cold::RawFilters,
    janitor: cold::RawJanitor,
    homes: Vec<homes::RawHome>,
    shards: ShardMap,
    redis: Option<redis::RawRedis>,
    tls: Option<tls::RawTls>,
    callers: Vec<callers::RawCaller>,
    jwt: Option<jwt::RawJwt>,
    telemetry: telemetry::RawTelemetry,
}

/// Returns an environment variable that is not a setting. An empty one counts as unset.
#[expect(clippy::disallowed_methods, reason = "other crates read the environment through this function")]
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Config {
    /// Reads the file at `path`, with the secrets and settings of the environment (pass [`Environment::of_process`]).
    ///
    /// # Errors
    /// Returns all errors together; see [`ConfigErrors`].
    pub fn load(path: impl AsRef<Path>, env: &Environment) -> Result<Self, ConfigErrors> {
        let path = path.as_ref();
        let text = std::fs::File::open(path)
            .and_then(|file| crate::whole_file::read_text(file, SETTINGS_BYTES_MAX))
            .map_err(|error| ConfigErrors::one(path.display().to_string(), format!("cannot read the file: {error}")))?;
        Self::parse(&text, env)
    }

    /// Like [`Config::load`], for a text that has already been read.
    ///
    /// # Errors
    /// Returns all errors together; see [`ConfigErrors`].
    pub fn parse(text: &str, env: &Environment) -> Result<Self, ConfigErrors> {
        let (raw, variables) = environment::read(text, env)?;
        let env = |name: &str| env.get(name);
        let mut check = Checker::default();
        let process = process::check(&raw, &mut check);
        let homes = homes::check(raw.homes, &raw.shards, &process.region, &env, &mut check);
        shards::check(&raw.shards, &homes, &mut check);
        let config = Self {
            shards: raw.shards,
            log: raw.log.check(&mut check),
            limits: raw.limits.check(&mut check),
            local: raw.local.check(&mut check),
            filters: raw.filters.check(&mut check),
            janitor: raw.janitor.check(&env, &mut check),
            redis: raw.redis.map(|redis| redis.check(&env, &mut check)),
            callers: callers::check(raw.callers, raw.tls.as_ref().is_some_and(tls::RawTls::has_client_ca), raw.jwt.is_some(), &mut check),
            tls: raw.tls.map(|tls| tls.check(&mut check)),
            jwt: raw.jwt.map(|jwt| jwt.check(&mut check)),
            telemetry: raw.telemetry.check(&env, &mut check),
            secret: secret::check(&env, &mut check),
            process,
            homes,
        };
        for (i, home) in config.homes.iter().enumerate() {
            if home.queue_items < config.limits.batch_items {
                let least = config.limits.batch_items;
                check.error(
                    format!("homes[{i}].queue_items"),
                    format!("must be at least limits.batch_items ({least}), or a full batch is always rejected"),
                );
            }
        }
        check.finish(config).map_err(|errors| errors.named(&variables))
    }

    /// Returns the homes in this instance's region. There is at least one.
    pub fn own_homes(&self) -> impl Iterator<Item = &HomeConfig> {
        self.homes.iter().filter(|home| home.region == self.process.region)
    }

    /// Returns the default `pinned_region` of new topics: this region's first key prefix if `pin_new_topics` is set.
    #[must_use]
    pub fn pinned_prefix(&self) -> Option<String> {
        self.home_table().first_prefix_in(&self.process.region).filter(|_| self.process.pin_new_topics).map(str::to_owned)
    }

    /// Returns the table that routes keys to homes.
    ///
    /// # Panics
    /// If `homes` or `shards` was changed to an invalid value after it was read.
    #[must_use]
    pub fn home_table(&self) -> HomeTable {
        let spec = |home: &HomeConfig| HomeSpec { name: home.name.clone(), region: home.region.clone(), prefixes: home.prefixes.clone() };
        HomeTable::with_shards(self.homes.iter().map(spec).collect(), &self.shards).expect("checked when the configuration was read")
    }

    /// Whether callers must authenticate. Otherwise, every client that can reach the service is an administrator.
    #[must_use]
    pub fn requires_authentication(&self) -> bool {
        !self.callers.is_empty() || self.jwt.is_some()
    }

    /// Returns a one-line summary for the startup log, without secrets or connection strings.
    #[must_use]
    pub fn redacted_summary(&self) -> String {
        Summary(self).to_string()
    }
}

/// Parses the file. To report all unknown settings together, it removes each one that it finds and parses again.
fn read_raw(text: &str) -> Result<RawConfig, ConfigErrors> {
    let mut unknown: Vec<ConfigError> = Vec::new();
    let mut rest = text.to_owned();
    loop {
        let (errors, at) = match read_once(&rest) {
            Ok(raw) if unknown.is_empty() => return Ok(raw),
            Err((errors, None)) if unknown.is_empty() => return Err(errors),
            // Any other error may be a result of the removed lines.
            Ok(_) | Err((_, None)) => return Err(ConfigErrors(unknown)),
            Err((errors, Some(at))) => (errors, at),
        };
        unknown.extend(errors.0);
        let start = rest[..at].rfind('\n').map_or(0, |end| end + 1);
        let is_table = rest[start..].trim_start().starts_with('[');
        let next = if is_table { "\n[" } else { "\n" };
        let end = rest[at..].find(next).map_or(rest.len(), |end| at + end);
        // Preserve the line numbers.
        let blank: String = rest[start..end].chars().filter(|c| *c == '\n').collect();
        rest.replace_range(start..end, &blank);
    }
}

/// Parses the file once. If a setting is unknown, the error includes its byte offset.
fn read_once(text: &str) -> Result<RawConfig, (ConfigErrors, Option<usize>)> {
    let document = toml::Deserializer::parse(text).map_err(|error| (ConfigErrors::syntax(text, "", &error), None))?;
    serde_path_to_error::deserialize(document).map_err(|error| {
        let inner = error.inner();
        let at = inner.message().starts_with("unknown field").then(|| inner.span()).flatten().map(|span| span.start.min(text.len()));
        (ConfigErrors::syntax(text, &error.path().to_string(), inner), at)
    })
}

struct Summary<'a>(&'a Config);

impl fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Config { process, homes, redis, callers, jwt, local, tls, .. } = self.0;
        write!(f, "region={} instance={} listen={}", process.region, process.instance, process.listen)?;
        if let Some(admin) = process.admin_listen {
            write!(f, " admin_listen={admin}")?;
        }
        write!(f, " homes=[")?;
        for (at, home) in homes.iter().enumerate() {
            let space = if at == 0 { "" } else { " " };
            write!(f, "{space}{}({}: {})", home.name, home.region, home.prefixes.join(","))?;
        }
        write!(f, "]")?;
        for (prefix, names) in &self.0.shards {
            write!(f, " shards.{prefix}=[{}]", names.join(" "))?;
        }
        let hot = if redis.is_some() { "on" } else { "off" };
        let jwt = if jwt.is_some() { "on" } else { "off" };
        let tls = if tls.is_some() { "on" } else { "off" };
        let secret = if self.0.secret.is_some() { "environment" } else { "database" };
        write!(f, " hot={hot} local_bytes={} tls={tls} callers={} jwt={jwt} secret={secret}", local.bytes, callers.len())
    }
}
