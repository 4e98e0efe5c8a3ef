//! Provisions a region of a testbed: starts its Postgres and Redis (the stores), migrates its home and starts its instances.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{try_join, try_join_all};

use crate::config::{self, Home, Instance};
use crate::process::{CommandSpec, run_tool};
use crate::redis::RedisServers;
use crate::schema_template::SchemaTemplate;
use crate::watchdog::{ProcessKind, Watchdog};
use crate::{Error, Janitor, Options, Patroni, Postgres, Redis, RedisKind, Region, Service, user};

const MIGRATE_TIMEOUT: Duration = Duration::from_secs(120);

/// The configuration that all instances of a testbed share.
#[derive(Debug)]
pub(crate) struct Deployment<'a> {
    pub(crate) homes: &'a [Home],
    pub(crate) secret_hex: &'a str,
    pub(crate) options: &'a Options,
    pub(crate) watchdog: &'a Arc<Watchdog>,
}

/// Returns the list of homes, which is the same in every configuration file.
pub(crate) fn homes(regions: &[Region], options: &Options) -> Vec<Home> {
    let home = |region: &Region| Home {
        name: region.name.clone(),
        prefixes: Some(region.name.clone()).into_iter().filter(|name| !options.without_prefix.contains(name)).collect(),
        region: options.region_of(&region.name).into(),
        nodes: std::iter::once(match &region.proxy {
            Some(proxy) => ("127.0.0.1".into(), proxy.port()),
            None => (region.postgres.host_for_instances(), region.postgres.port()),
        })
        .chain(region.standbys.iter().map(|standby| (standby.host_for_instances(), standby.port())))
        .collect(),
        password: region.postgres.password().into(),
        is_asynchronous: options.standbys > 0 && options.postgres_settings.iter().all(|(name, _)| name != "synchronous_standby_names"),
    };
    regions.iter().map(home).collect()
}

/// Where a region's Postgres comes from.
#[derive(Debug)]
pub(crate) enum HomeSource<'a> {
    /// A new server, in the directory of the watchdog (cleanup process) that will stop it.
    New { schema: Option<&'a SchemaTemplate>, owner: &'a Arc<Watchdog> },
    /// A running server from `home_pool.rs`.
    Borrowed(Box<Postgres>),
}

/// Starts a region's Postgres and Redis.
pub(crate) async fn stores(name: &str, home: HomeSource<'_>, options: &Options, watchdog: &Arc<Watchdog>) -> Result<Region, Error> {
    let dir = watchdog.dir().join(name);
    std::fs::create_dir(&dir).map_err(Error::io(format!("create the directory {}", dir.display())))?;
    // Enable synchronous replication only once the standbys exist. Otherwise the setup's commits would block.
    let (deferred, settings): (Vec<_>, Vec<_>) =
        options.postgres_settings.iter().cloned().partition(|(name, _)| options.standbys > 0 && name == "synchronous_standby_names");
    let postgres = async {
        match home {
            HomeSource::Borrowed(postgres) => Ok(*postgres),
            HomeSource::New { schema, owner } => {
                let dir = owner.dir().join(name);
                std::fs::create_dir_all(&dir).map_err(Error::io(format!("create the directory {}", dir.display())))?;
                Postgres::create(name, &dir, &settings, schema, options, owner).await
            }
        }
    };
    let redis = async {
        match options.redis {
            true => RedisServers::create(options.redis_kind, name, &dir, &options.redis_args, watchdog).await,
            false => Ok(RedisServers::default()),
        }
    };
    let (mut patroni, mut standbys) = (None, Vec::new());
    let postgres = async {
        if !options.patroni {
            return postgres.await;
        }
        let (cluster, mut nodes) = Patroni::start(name, &dir, watchdog).await?;
        nodes[0].create_database().await?;
        patroni = Some(cluster);
        standbys = nodes.split_off(1);
        Ok(nodes.remove(0))
    };
    let (postgres, redis) = try_join(postgres, redis).await?;
    let proxy = if options.proxies { Some(crate::Proxy::start_postgres(postgres.port()).await?) } else { None };
    for n in 1..=options.standbys {
        standbys
            .push(Postgres::create_standby(&format!("{name}, standby {n}"), &dir.join(format!("standby-{n}")), &postgres, watchdog).await?);
    }
    for (setting, value) in &deferred {
        for node in std::iter::once(&postgres).chain(&standbys) {
            node.set(setting, &value.replace("{region}", name)).await?;
        }
    }
    let RedisServers { first: redis, others: other_redis, sentinels } = redis;
    let redis_proxy = match &redis {
        Some(redis) if options.redis_proxies => Some(crate::Proxy::start(redis.port()).await?),
        _ => None,
    };
    Ok(Region {
        name: name.into(),
        proxy,
        postgres,
        standbys,
        patroni,
        redis,
        other_redis,
        sentinels,
        redis_proxy,
        instances: Vec::new(),
        janitor: None,
    })
}

/// Returns the `[redis]` table for a region's instances.
fn redis_settings(region: &Region, kind: RedisKind) -> String {
    let url = |servers: &mut dyn Iterator<Item = &Redis>| {
        let hosts: Vec<String> = servers.map(|server| format!("127.0.0.1:{}", server.port())).collect();
        format!("url = \"redis://{}\"", hosts.join(","))
    };
    match (kind, &region.redis_proxy) {
        (RedisKind::Server, Some(proxy)) => format!("url = \"redis://127.0.0.1:{}\"", proxy.port()),
        (RedisKind::Server, None) => url(&mut region.redis.iter()),
        (RedisKind::Sentinels, _) => format!("{}\nsentinel = \"mymaster\"\nuser = \"dedup\"", url(&mut region.sentinels.iter())),
        (RedisKind::Cluster, _) => format!("{}\ncluster = true\nuser = \"dedup\"", url(&mut region.redis_servers())),
    }
}

impl Deployment<'_> {
    /// Runs `dedup migrate` on the region's home.
    pub(crate) async fn migrate(&self, region: &Region) -> Result<(), Error> {
        let Self { homes, options, .. } = self;
        let dir = self.watchdog.dir().join(&region.name);
        let config = dir.join("migrate.toml");
        let instance = Instance { region: options.region_of(&region.name).into(), name: format!("{}-migrate", region.name), redis: None };
        let text = config::text(&instance, 0, homes, &options.extra_config, &options.extra_tables);
        user::private_file(&config, &text, None)?;
        let mut env =
            vec![("DEDUP_OWNER_PASSWORD".into(), region.postgres.password().into()), ("DEDUP_SECRET".into(), self.secret_hex.into())];
        env.extend_from_slice(&options.env);
        let mut args = vec!["migrate".into(), "--config".into(), config.into(), "--owner".into(), "dedup_owner".into()];
        if options.copies_schema {
            // A copy is an existing home, so adding a sharded prefix to it needs confirmation.
            args.extend(["--new-prefix".into(), instance.region.into()]);
        }
        let spec = CommandSpec {
            name: format!("dedup migrate of {}", region.name),
            kind: ProcessKind::Tool,
            program: options.dedup_bin.clone(),
            args,
            env,
            user: None,
            log: dir.join("migrate.log"),
        };
        run_tool(self.watchdog, &spec, MIGRATE_TIMEOUT).await
    }

    /// Starts the region's janitor.
    pub(crate) async fn janitor(&self, region: &Region) -> Result<Janitor, Error> {
        let Self { homes, options, .. } = self;
        let dir = self.watchdog.dir().join(&region.name);
        let mut env = vec![("DEDUP_JANITOR_PASSWORD".into(), region.postgres.password().into())];
        env.extend_from_slice(&options.env);
        Janitor::create(&region.name, &dir, homes, env, options, self.watchdog).await
    }

    /// Starts the region's instances.
    pub(crate) async fn serve(&self, region: &Region) -> Result<Vec<Service>, Error> {
        let Self { homes, options, .. } = self;
        if options.region_of(&region.name) != region.name {
            return Ok(Vec::new());
        }
        let dir = self.watchdog.dir().join(&region.name);
        let mut env: Vec<(String, String)> = homes.iter().map(|home| (home.password_variable(), home.password.clone())).collect();
        if let Some(redis) = &region.redis {
            env.push(("DEDUP_REDIS_PASSWORD".into(), redis.password().into()));
            env.push(("DEDUP_REDIS_SENTINEL_PASSWORD".into(), redis.password().into()));
        }
        env.extend_from_slice(&options.env);
        let names = (1..=options.instances).map(|n| Instance {
            region: region.name.clone(),
            name: format!("{}-{n}", region.name),
            redis: region.redis.as_ref().map(|_| redis_settings(region, options.redis_kind)),
        });
        let (dir, env) = (dir.as_path(), &env);
        try_join_all(names.map(|instance| async move {
            let own = options.instance_env.iter().filter(|(name, ..)| *name == instance.name).map(|(_, k, v)| (k.clone(), v.clone()));
            let env = env.iter().cloned().chain(own).collect();
            Service::create(&instance, dir, homes, env, options, self.watchdog).await
        }))
        .await
    }
}
