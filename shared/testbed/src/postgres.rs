//! Runs one Postgres server of a testbed: a home or one of its standbys. The submodules add backups, failovers and faults.

mod backup;
mod baseline;
mod cluster;
mod disk;
mod faults;
mod link;
mod roles;
mod snapshot;
mod standby;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio_postgres::{Client, NoTls};

use crate::pooler::Pooler;
use crate::process::CommandSpec;
use crate::schema_template::SchemaTemplate;
use crate::slot::{POLL, ProcessSlot};
use crate::template::Template;
use crate::user::User;
use crate::watchdog::{ProcessKind, Watchdog};
use crate::{Error, Options, ports, programs};

pub(crate) use baseline::Baseline;
pub use link::{Lost, netns_unavailable_reason};
pub(crate) use roles::fast_verifier;

/// Includes crash recovery.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// After a kill, Postgres refuses to start until the old backends have released their shared memory.
const STALE_LOCK_TIMEOUT: Duration = Duration::from_secs(15);

/// A private cluster with the database `dedup`. Its port and data persist across restarts.
#[derive(Debug)]
pub struct Postgres {
    slot: ProcessSlot,
    program: PathBuf,
    port: AtomicU16,
    data: PathBuf,
    log: PathBuf,
    user: Option<User>,
    password: String,
    /// Its separate file system, if any.
    disk: Option<disk::Disk>,
    /// Its network namespace, if any.
    link: Option<link::Link>,
    /// The PgBouncer for `dedup_caller`, if any.
    pooler: Option<Pooler>,
    /// The ids and start times of the backends that [`Postgres::sigstop`] froze.
    frozen: Mutex<Vec<(u32, u64)>>,
}

impl Postgres {
    /// Creates and starts a cluster with the database and its owner.
    pub(crate) async fn create(
        region: &str,
        dir: &Path,
        settings: &[(String, String)],
        schema: Option<&SchemaTemplate>,
        options: &Options,
        watchdog: &Arc<Watchdog>,
    ) -> Result<Self, Error> {
        let template = Template::get().await?;
        let data = dir.join("postgres");
        let link = if options.postgres_netns { Some(link::Link::create(dir, watchdog).await?) } else { None };
        let program = programs::postgres("postgres")?;
        let for_tests = cluster::test_settings(&program).into_iter().filter(|_| schema.is_some());
        let for_tests = for_tests.map(|(name, value)| (name.into(), value.into()));
        let settings: Vec<_> = for_tests.chain(settings.iter().cloned()).chain(link.as_ref().map(link::Link::listen)).collect();
        cluster::create(&template, schema.map_or(&template.data, |schema| &schema.data), &data, &settings, watchdog).await?;
        if link.is_some() {
            link::Link::allow_logins(&data)?;
        }
        let disk = match options.postgres_disk_mb {
            Some(mb) => Some(disk::Disk::create(&data, mb, watchdog).await?),
            None => None,
        };
        let mut new = Self {
            slot: ProcessSlot::new(&format!("Postgres of {region}"), watchdog),
            program,
            port: AtomicU16::new(0),
            data,
            log: dir.join("postgres.log"),
            user: template.user,
            password: template.password.clone(),
            disk,
            link,
            pooler: None,
            frozen: Mutex::default(),
        };
        let start = async |port| {
            new.port.store(port, Ordering::Relaxed);
            new.start().await
        };
        ports::start_on_free(start).await?;
        if schema.is_none() {
            new.create_database().await?;
        }
        if let Some(mode) = options.pooler {
            new.pooler = Some(Pooler::start(region, dir, mode, new.port(), &new.password, watchdog).await?);
        }
        Ok(new)
    }

    /// Creates `dedup_svc`, `dedup_caller` and `dedup_jan` as members of the group roles that the migration created.
    /// [`Testbed::start`](crate::Testbed::start) already does this. Call it only after `start_stores` and a manual migration.
    ///
    /// # Errors
    /// If a group role is missing, or a login role exists already.
    pub async fn create_login_roles(&self) -> Result<(), Error> {
        let superuser = self.try_connect("postgres", "dedup").await;
        let superuser = superuser.map_err(|source| Error::Sql { what: "log in as superuser", source })?;
        roles::create_logins(&superuser, &self.password).await
    }

    /// Returns the address for tests: 127.0.0.1, unless the server has its own network namespace.
    #[must_use]
    pub fn host(&self) -> String {
        self.link.as_ref().map_or_else(|| "127.0.0.1".into(), link::Link::direct_host)
    }

    /// Returns the address for service instances.
    #[must_use]
    pub fn host_for_instances(&self) -> String {
        self.link.as_ref().map_or_else(|| "127.0.0.1".into(), link::Link::cuttable_host)
    }

    /// TCP port on [`Postgres::host`].
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.load(Ordering::Relaxed)
    }

    /// Connection string (key=value form, password included) for the database `dedup`.
    /// Users: `postgres` (superuser), `dedup_owner`, `dedup_svc`, `dedup_caller`, `dedup_jan`.
    #[must_use]
    pub fn dsn(&self, user: &str) -> String {
        let (host, port, password) = (self.host(), self.port_for(user), &self.password);
        format!("host={host} port={port} user={user} password={password} dbname=dedup")
    }

    /// Returns the port for a role. `dedup_caller` connects through the pooler, if there is one.
    #[must_use]
    pub fn port_for(&self, user: &str) -> u16 {
        self.pooler.as_ref().filter(|_| user == "dedup_caller").map_or_else(|| self.port(), |pooler| pooler.port)
    }

    /// Returns the password that all roles share.
    #[must_use]
    pub fn password(&self) -> &str {
        &self.password
    }

    /// Returns the id of the current or most recent postmaster.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.slot.pid()
    }

    /// Returns the path of the log, which covers all restarts.
    #[must_use]
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Opens a connection to the database `dedup`. Dropping the client closes it.
    ///
    /// # Panics
    /// If the login fails.
    pub async fn connect(&self, user: &str) -> Client {
        self.try_connect(user, "dedup").await.unwrap_or_else(|e| panic!("{}: {user} cannot log in: {e:?}", self.slot.name()))
    }

    /// Starts the server unless it is running, and waits until it accepts connections. Waits for crash recovery and for a stale
    /// lock to clear.
    ///
    /// # Errors
    /// If it fails to start. The error includes the end of its log.
    pub async fn start(&self) -> Result<(), Error> {
        let spec = self.spec();
        let lock_deadline = Instant::now() + STALE_LOCK_TIMEOUT;
        loop {
            self.slot.launch(&spec).await?;
            let ready = self.slot.until_ready(&spec, START_TIMEOUT, || async {
                self.try_connect("postgres", "postgres").await.map(drop).map_err(|e| format!("{e:?}"))
            });
            match ready.await {
                Err(Error::Start { log_tail, .. }) if stale_lock(&log_tail) && Instant::now() < lock_deadline => {
                    tokio::time::sleep(POLL * 5).await;
                }
                other => return other,
            }
        }
    }

    pub(crate) fn slot(&self) -> &ProcessSlot {
        &self.slot
    }

    pub(crate) fn pooler_slot(&self) -> Option<&ProcessSlot> {
        self.pooler.as_ref().map(|pooler| &pooler.slot)
    }

    fn spec(&self) -> CommandSpec {
        let spec = CommandSpec {
            name: self.slot.name().into(),
            kind: ProcessKind::Postgres,
            program: self.program.clone(),
            args: vec!["-D".into(), self.data.clone().into(), "-p".into(), self.port().to_string().into()],
            env: Vec::new(),
            user: self.user,
            log: self.log.clone(),
        };
        match (&self.disk, &self.link) {
            (Some(disk), _) => disk.wrap(spec),
            (None, Some(link)) => link.wrap(spec),
            (None, None) => spec,
        }
    }

    async fn try_connect(&self, user: &str, database: &str) -> Result<Client, tokio_postgres::Error> {
        let mut config = tokio_postgres::Config::new();
        config.host(self.host()).port(self.port_for(user)).user(user).password(&self.password).dbname(database);
        let (client, connection) = config.connect(NoTls).await?;
        // The task ends when the client is dropped. A connection error surfaces in the client's next call.
        tokio::spawn(connection);
        Ok(client)
    }
}

fn stale_lock(log_tail: &str) -> bool {
    log_tail.contains("lock file \"postmaster.pid\" already exists") || log_tail.contains("pre-existing shared memory block")
}

/// Returns a node's name for replication, derived from the parent of its data directory.
fn node_name(data: &Path) -> String {
    let dir_name = data.parent().and_then(Path::file_name).map_or_else(String::new, |name| name.to_string_lossy().into_owned());
    dir_name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}
