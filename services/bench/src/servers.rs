//! The benchmark's own servers: one region with Postgres (fsync on), Redis and the service.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use dedup_client::{Client, TopicPolicy, Window};
use dedup_testbed::{Options, Region, Testbed};
use tokio::process::Command;

use crate::table;

/// The contents of the stores when a benchmark starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// No keys.
    Empty,
    /// Millions of keys by default, some of them archived, as `steady.rs` stores them. The baseline's tables hold as many.
    Steady,
}

impl State {
    /// Returns the name under which the result table lists a benchmark that ran in this state.
    pub fn row_name(self, name: &str) -> String {
        if self == Self::Steady { format!("{name}_steady") } else { name.to_owned() }
    }
}

/// One running region, whose Postgres also has the baselines' tables, named `peer*`.
pub struct Servers {
    testbed: Testbed,
    /// The topic that the benchmarks use by default.
    pub topic: &'static str,
    /// The contents of the stores before the measurements.
    pub state: State,
}

impl Servers {
    /// Starts the servers, with one instance of the executable `service`.
    pub async fn start(service: &Path, state: State) -> anyhow::Result<Self> {
        Self::with_instances(service, state, 1).await
    }

    /// Starts the servers, with several instances of the executable `service`.
    pub async fn with_instances(service: &Path, state: State, instances: usize) -> anyhow::Result<Self> {
        let mut options = Options::new(service.to_owned());
        options.instances = instances;
        options.regions = vec!["eu".into()];
        // Leave room for the baseline's connections.
        options.postgres_settings.push(("max_connections".into(), "1200".into()));
        // The in-process cache must fit the million keys of `extras.rs`, in addition to those of the other benchmarks.
        options.extra_tables = "[local]\nbytes = 536870912\n".into();
        // The testbed waits for the janitor's startup message.
        options.extra_tables += "[log]\nlevel = \"warn,dedup::commands::janitor=info\"\n";
        // A high `segment_rows` keeps the janitor from starting a new partition of keys, which would make the rounds differ.
        options.extra_tables += "[janitor]\npause_ms = 200\nlayout_pause_ms = 20\nsegment_rows = 1000000000\n";
        options.janitor = state == State::Steady;
        let testbed = Testbed::start(options).await?;
        let servers = Self { testbed, topic: "bench", state };
        let client = Client::new(&servers.region().instances[0].url())?.with_timeout(Duration::from_secs(30));
        let policy = TopicPolicy { window_ms: Some(Window::Ms(86_400_000)), ..TopicPolicy::default() };
        client.put_topic(servers.topic, &policy).await.context("cannot create the topic")?;
        let owner = servers.region().postgres.connect("postgres").await;
        owner
            .batch_execute(
                "CREATE TABLE peer_idle (key text PRIMARY KEY);
                      CREATE TABLE peer_pairs (key text PRIMARY KEY, done boolean NOT NULL, at timestamptz NOT NULL, result text)",
            )
            .await?;
        owner.batch_execute(table::CREATE_KEYS).await?;
        table::fill(&owner, 0..0).await?;
        Ok(servers)
    }

    /// Runs SQL files as the home's owner.
    pub async fn run_scripts(&self, paths: &[PathBuf]) -> anyhow::Result<()> {
        let owner = self.region().postgres.connect("dedup_owner").await;
        for path in paths {
            let script = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
            owner.batch_execute(script.trim_start_matches('\u{feff}')).await.with_context(|| format!("{} failed", path.display()))?;
        }
        Ok(())
    }

    /// Returns the temporary directory of the servers.
    pub fn dir(&self) -> &Path {
        self.testbed.dir()
    }

    /// Returns the only region, `eu`.
    pub fn region(&self) -> &Region {
        self.testbed.region("eu")
    }

    /// Returns the port of the first instance.
    pub fn port(&self) -> u16 {
        self.region().instances[0].port()
    }

    /// Stops all servers.
    pub async fn stop(self) -> anyhow::Result<()> {
        Ok(self.testbed.stop().await?)
    }

    /// Describes the versions of Postgres and Redis, and Postgres's `fsync` setting.
    pub async fn versions(&self) -> anyhow::Result<String> {
        let owner = self.region().postgres.connect("postgres").await;
        let postgres: String = owner.query_one("SHOW server_version", &[]).await?.get(0);
        let fsync: String = owner.query_one("SHOW fsync", &[]).await?.get(0);
        let redis = redis_version().await?;
        Ok(format!("Postgres {postgres}, fsync {fsync}; {redis}"))
    }
}

async fn redis_version() -> anyhow::Result<String> {
    let out = Command::new("redis-server").arg("--version").output().await?;
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    let version = text.split(' ').find_map(|w| w.strip_prefix("v=")).unwrap_or("?");
    Ok(format!("Redis {version}"))
}
