//! Starts the processes of one region for `dedup start`: Postgres, Redis, the service and the janitor.

use std::path::PathBuf;

use anyhow::Context;
use dedup_client::{Client, Readiness};
use dedup_embedded::{ChildSpec, Log, Postgres, Redis, Supervisor, create_private_dir};
use dedup_maintenance::doctor::home_rejection;
use dedup_runtime::Config;
use dedup_store::{PgTarget, create_database};
use futures_util::future::join_all;

use super::data_dir::Manifest;
use super::settings::{CONFIG_FILE, Settings};
use super::urls::{PostgresLogin, RedisLogin};
use crate::commands::{config, healthcheck};

/// A region and its processes.
pub struct Region {
    pub dir: PathBuf,
    pub settings: Settings,
    pub postgres: Option<LocalPostgres>,
    pub redis: Option<LocalRedis>,
    /// Postgres and Redis.
    pub stores: Supervisor,
    /// `dedup serve` and `dedup janitor`.
    pub services: Supervisor,
}

/// A Postgres that this command runs.
pub struct LocalPostgres {
    pub cluster: Postgres,
    pub port: u16,
}

/// A Redis that this command runs.
pub struct LocalRedis {
    pub program: Redis,
    pub port: u16,
    pub password: String,
}

impl LocalRedis {
    /// Returns how the service connects to it.
    pub fn login(&self) -> RedisLogin {
        RedisLogin { url: format!("redis://127.0.0.1:{}", self.port), user: None, password: Some(self.password.clone()) }
    }
}

impl Region {
    /// Returns the region's name.
    pub fn name(&self) -> &str {
        &self.settings.config.process.region
    }

    /// Returns the base URL of the REST API.
    pub fn url(&self) -> String {
        let config = &self.settings.config;
        format!("{}://{}", if config.tls.is_some() { "https" } else { "http" }, config.process.listen)
    }

    /// Writes the region's files and starts its local Postgres and Redis.
    pub async fn start_stores(&mut self, manifest: &Manifest) -> anyhow::Result<()> {
        create_private_dir(&self.dir, None)?;
        self.settings.write_config(&self.dir)?;
        if let Some(LocalPostgres { cluster, port }) = &self.postgres {
            self.settings.write_shell_env(&self.dir, self.redis.is_some())?;
            cluster.initialize(&manifest.superuser_password).await?;
            cluster.start(&mut self.stores, *port).await?;
            if !manifest.initialized {
                let login = PostgresLogin::local(*port, "postgres", "postgres", &manifest.superuser_password);
                let superuser = PgTarget::parse(&login.keywords(), Some(&login.password.into()))?;
                create_database(&superuser, &manifest.owner_password.as_str().into()).await.context("cannot create the database")?;
            }
        }
        if let Some(LocalRedis { program, port, password }) = &self.redis {
            program.start(&mut self.stores, &self.dir, *port, password).await?;
        }
        Ok(())
    }

    /// Starts the service and the janitor, and waits until the service reaches every home that needs no repair.
    pub async fn start_services(&mut self) -> anyhow::Result<()> {
        let client = Client::of_this_machine(&healthcheck::url(&self.settings.config)?)?;
        let config = &self.settings.config;
        let is_ready = async |_| match client.readyz().await {
            Ok(readiness) if readiness.ready => {
                join_all(down_homes(&readiness).map(|home| rejection(config, home))).await.iter().all(Option::is_some)
            }
            _ => false,
        };
        let mut serve = self.child("serve");
        serve.args.extend(["--state-dir".into(), self.dir.clone().into()]);
        self.services.start(serve, is_ready).await?;
        Ok(self.services.start(self.child("janitor"), async |_| true).await?)
    }

    fn child(&self, command: &str) -> ChildSpec {
        let mut child = ChildSpec::of_this_program(format!("`dedup {command}`"), Log(self.dir.join(format!("{command}.log"))));
        child.args = vec![command.into(), "--config".into(), self.dir.join(CONFIG_FILE).into()];
        child.env.clone_from(&self.settings.env);
        child
    }
}

/// Returns the reason if a home rejects all requests until it is repaired.
pub async fn rejection(config: &Config, home: &str) -> Option<String> {
    home_rejection(&config::target(config.homes.iter().find(|other| other.name == home)?).ok()?).await
}

fn down_homes(readiness: &Readiness) -> impl Iterator<Item = &str> {
    let homes = readiness.report["homes"].as_array().into_iter().flatten();
    homes.filter(|home| home["state"] != "up").filter_map(|home| home["name"].as_str())
}
