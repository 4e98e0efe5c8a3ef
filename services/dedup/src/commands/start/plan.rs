//! Decides which servers `dedup start` runs, and rejects a start that cannot work. Nothing here writes to a file or a database.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use dedup_embedded::{Postgres, Redis, Supervisor, ports};
use dedup_maintenance::doctor::{Severity, probe_redis};
use dedup_runtime::Config;
use secrecy::ExposeSecret;

use super::args::StartArgs;
use super::data_dir::{DataDir, Manifest, NEW_DIRECTORY_WARNING, read_manifest};
use super::region::{LocalPostgres, LocalRedis, Region};
use super::schema;
use super::settings::{Home, Settings};
use super::urls::{PostgresLogin, RedisLogin};
use crate::commands::random;
use dedup_runtime::output::note;

const DEFAULT_REGION: &str = "main";

/// A validated deployment.
pub struct Plan {
    pub dir: DataDir,
    pub manifest: Manifest,
    /// At least one.
    pub regions: Vec<Region>,
}

impl Plan {
    /// Checks the arguments against the data directory, the installed programs, the ports and any existing servers.
    pub async fn new(args: &StartArgs) -> anyhow::Result<Self> {
        let postgres = args.postgres.as_ref().map(|url| PostgresLogin::parse(url.expose_secret())).transpose()?;
        let redis = args.redis.as_ref().map(|url| RedisLogin::parse(url.expose_secret())).transpose()?;
        let dir = DataDir::open(args.data_dir()?).await?;
        let mut manifest = match read_manifest(dir.path())? {
            Some(stored) => matching_manifest(args, dir.path(), stored)?,
            None => new_manifest(args, dir.path())?,
        };
        args.check_regions(&manifest.names())?;
        dir.wait_for_previous_run(&manifest).await?;
        let homes = match &postgres {
            Some(login) => vec![Home { name: manifest.regions[0].name.clone(), login: login.clone() }],
            None => local_homes(&mut manifest)?,
        };

        let mut regions = Vec::new();
        for ((offset, home), stored) in (0..).zip(&homes).zip(&manifest.regions) {
            let dir = dir.path().join(&home.name);
            let postgres = stored.postgres_port.map(|port| local_postgres(&dir, port, &manifest)).transpose()?;
            let local_redis = if redis.is_some() { None } else { local_redis()? };
            let redis_login = redis.clone().or_else(|| local_redis.as_ref().map(LocalRedis::login));
            let settings = Settings::new(home, &homes, listen_address(args.listen, offset)?, redis_login.as_ref())?;
            check_port(settings.config.process.listen, "--listen")?;
            if let Some(admin) = settings.config.process.admin_listen {
                ensure!(homes.len() == 1, "several regions cannot share DEDUP_ADMIN_LISTEN; unset it");
                check_port(admin, "DEDUP_ADMIN_LISTEN")?;
            }
            regions.push(Region {
                dir,
                settings,
                postgres,
                redis: local_redis,
                stores: Supervisor::default(),
                services: Supervisor::default(),
            });
        }

        let first = &regions[0];
        if let Some(login) = &postgres {
            schema::check_existing_database(&first.settings.config, login, &manifest).await?;
        }
        if first.redis.is_none() {
            warn_about_hot_tier(&first.settings.config).await;
        }
        Ok(Self { dir, manifest, regions })
    }
}

fn new_manifest(args: &StartArgs, dir: &Path) -> anyhow::Result<Manifest> {
    let names = if args.regions.is_empty() { &vec![DEFAULT_REGION.to_owned()] } else { &args.regions };
    for path in names.iter().map(|name| dir.join(name)) {
        ensure!(
            !path.exists(),
            "{} exists, but the data directory has no start.toml; restore that file ({NEW_DIRECTORY_WARNING})",
            path.display()
        );
    }
    Manifest::new(names, args.postgres.is_some())
}

/// Rejects options under which stored keys would be accepted again.
fn matching_manifest(args: &StartArgs, dir: &Path, stored: Manifest) -> anyhow::Result<Manifest> {
    let (dir, names) = (dir.display(), stored.names().join(","));
    ensure!(
        args.regions.is_empty() || args.regions == stored.names(),
        "{dir} was created with --regions {names}, and that list cannot change; pass the same list ({NEW_DIRECTORY_WARNING})"
    );
    let (created, remedy) = if stored.external_postgres { ("with", "pass --postgres again") } else { ("without", "omit --postgres") };
    ensure!(
        stored.external_postgres == args.postgres.is_some(),
        "{dir} was created {created} --postgres; {remedy} ({NEW_DIRECTORY_WARNING})"
    );
    Ok(stored)
}

/// Assigns each local Postgres its port.
fn local_homes(manifest: &mut Manifest) -> anyhow::Result<Vec<Home>> {
    let mut homes = Vec::new();
    for region in &mut manifest.regions {
        let previous = region.postgres_port.filter(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok());
        let port = *region.postgres_port.insert(previous.map_or_else(ports::free, Ok)?);
        homes.push(Home { name: region.name.clone(), login: PostgresLogin::local(port, "dedup", "dedup_owner", &manifest.owner_password) });
    }
    Ok(homes)
}

fn local_postgres(dir: &Path, port: u16, manifest: &Manifest) -> anyhow::Result<LocalPostgres> {
    let cluster = Postgres::find(dir)?;
    let data = cluster.data();
    ensure!(!manifest.initialized || data.exists(), "{} is missing; restore it from a backup ({NEW_DIRECTORY_WARNING})", data.display());
    Ok(LocalPostgres { cluster, port })
}

fn local_redis() -> anyhow::Result<Option<LocalRedis>> {
    Redis::find().map(|program| Ok(LocalRedis { program, port: ports::free()?, password: random::hex()? })).transpose()
}

/// Returns the address of the region at index `offset`. Port 0 gives each region a free port.
fn listen_address(first: SocketAddr, offset: u16) -> anyhow::Result<SocketAddr> {
    let port = match first.port() {
        0 => ports::free()?,
        port => port.checked_add(offset).context("the regions need ports above 65535; pass a lower port to --listen")?,
    };
    Ok(SocketAddr::new(first.ip(), port))
}

fn check_port(address: SocketAddr, setting: &str) -> anyhow::Result<()> {
    TcpListener::bind(address).map(drop).map_err(|error| anyhow!("cannot listen on {address}: {error}; free the port, or change {setting}"))
}

/// Warns if Redis, the "hot tier", is missing or unusable. It is only a cache, so that must not prevent a start.
async fn warn_about_hot_tier(config: &Config) {
    let Some(redis) = &config.redis else {
        return note("Redis is not installed; running without the hot tier. Install redis-server or pass --redis URL to enable it.");
    };
    if let Some(finding) = probe_redis(&dedup_region::redis_settings(redis)).await.iter().find(|finding| finding.severity == Severity::Fail)
    {
        note(&format!("cannot use {} ({}); running without the hot tier until it responds. Check --redis.", redis.url, finding.what));
    }
}
