//! What a testbed consists of.

use std::path::PathBuf;

use crate::{Pooling, RedisKind};

/// What to start. Every field is public: take [`Options::new`] and change what matters to the test.
#[derive(Debug, Clone)]
pub struct Options {
    /// Names of the regions; each is also the name and the only prefix of its home.
    pub regions: Vec<String>,
    /// Of these the ones that are no region but a second home of another one, with its name: they have no instances.
    pub homes_of: Vec<(String, String)>,
    /// The homes that do not list their name as a prefix; see [`Options::shard`].
    pub without_prefix: Vec<String>,
    /// The deployment's secret, 64 hex digits; `None`: a random one.
    pub secret_hex: Option<String>,
    /// `dedup serve` processes per region.
    pub instances: usize,
    /// Whether each region has a `dedup janitor`; its settings are `[janitor]` of `extra_tables`.
    pub janitor: bool,
    /// Whether each region has a Redis.
    pub redis: bool,
    /// What that Redis is.
    pub redis_kind: RedisKind,
    /// The `dedup` executable.
    pub dedup_bin: PathBuf,
    /// Whether homes start as copies of one migrated cluster. Not for Patroni.
    pub copies_schema: bool,
    /// Whether homes with default settings may come from a pool. Their files are then outside [`crate::Testbed::dir`].
    pub borrows_homes: bool,
    /// Lines for `postgresql.conf` (name, value as it would stand there, quotes included); they win over the testbed's. `{region}` in
    /// `synchronous_standby_names` is the region's name, which is that of its first primary.
    pub postgres_settings: Vec<(String, String)>,
    /// Whether instances reach each home through a [`crate::Proxy`] that can misbehave.
    pub proxies: bool,
    /// Whether instances reach their Redis, a single one, through a [`crate::Proxy`].
    pub redis_proxies: bool,
    /// Standbys of each home; instances know all nodes. Synchronous if `postgres_settings` name `synchronous_standby_names`.
    pub standbys: usize,
    /// Each home has three nodes that Patroni looks after; see [`crate::no_patroni_here`]. Not together with proxies, standbys and what else
    /// is about the home's Postgres.
    pub patroni: bool,
    /// `dedup_caller` reaches each home through a PgBouncer. Not together with `postgres_lines`.
    pub pooler: Option<Pooling>,
    /// Each home's data lies on a file system of its own of this size (needs root and user tools of Linux).
    pub postgres_disk_mb: Option<u32>,
    /// Each home's Postgres runs in a network namespace of its own, so that the line to it can be cut: see [`crate::no_lines_here`]. Not
    /// together with proxies, standbys or `postgres_disk_mb`.
    pub postgres_lines: bool,
    /// Arguments for `redis-server`, for instance `["--maxmemory", "64mb"]`.
    pub redis_args: Vec<String>,
    /// TOML for each instance's configuration, placed before its tables: top-level keys.
    pub extra_config: String,
    /// TOML tables placed at the end of each instance's configuration.
    pub extra_tables: String,
    /// Environment of `dedup serve` and `dedup migrate`, on top of the testbed's own.
    pub env: Vec<(String, String)>,
    /// Environment of one instance (its name, variable, value).
    pub instance_env: Vec<(String, String, String)>,
    /// Is told what is started next, for people who wait.
    pub steps: fn(&str),
}

impl Options {
    /// Three regions (`eu`, `us`, `ap`) with a Redis and one instance each.
    #[must_use]
    pub fn new(dedup_bin: PathBuf) -> Self {
        Self {
            regions: ["eu", "us", "ap"].map(String::from).to_vec(),
            homes_of: Vec::new(),
            without_prefix: Vec::new(),
            secret_hex: None,
            instances: 1,
            janitor: false,
            redis: true,
            redis_kind: RedisKind::default(),
            dedup_bin,
            copies_schema: false,
            borrows_homes: false,
            postgres_settings: Vec::new(),
            proxies: false,
            redis_proxies: false,
            standbys: 0,
            patroni: false,
            pooler: None,
            postgres_disk_mb: None,
            postgres_lines: false,
            redis_args: Vec::new(),
            extra_config: String::new(),
            extra_tables: String::new(),
            env: crate::harness::inherited_timeouts(),
            instance_env: Vec::new(),
            steps: |_| (),
        }
    }

    /// Spreads a region's prefix over these homes, and adds the new ones to that region. Call it after setting `extra_tables`.
    pub fn shard(&mut self, region: &str, homes: &[&str]) {
        self.prepare_reshard(region, homes);
        self.without_prefix.push(region.into());
    }

    /// The same, but the prefix stays in the region's first home until `dedup reshard` moves it.
    pub fn prepare_reshard(&mut self, region: &str, homes: &[&str]) {
        for home in homes.iter().filter(|home| **home != region).map(ToString::to_string) {
            self.homes_of.push((home.clone(), region.into()));
            self.without_prefix.push(home.clone());
            self.regions.push(home);
        }
        self.extra_tables += &format!("\n[shards]\n{region} = {homes:?}\n");
    }

    /// The region that a home lies in.
    pub(crate) fn region_of<'a>(&'a self, home: &'a str) -> &'a str {
        self.homes_of.iter().find(|(name, _)| name == home).map_or(home, |(_, region)| region)
    }
}
