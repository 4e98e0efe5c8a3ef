//! Runs PgBouncer between a home and its SQL callers.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;

use crate::process::CommandSpec;
use crate::slot::ProcessSlot;
use crate::user;
use crate::watchdog::{ProcessKind, Watchdog};
use crate::{Error, ports, programs};

/// The tests run the sample configuration that operators copy.
const CONFIG: &str = include_str!("../../../infra/pgbouncer.ini");
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// PgBouncer's pool mode, which decides how long a caller keeps a server connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pooling {
    /// Until the caller disconnects.
    Session,
    /// Like `Session`, but the pooler drops the startup parameter `options` instead of rejecting it.
    SessionIgnoringOptions,
    /// Until its transaction ends.
    Transaction,
    /// Like `Transaction`, but the pooler drops `options` and rotates through its connections.
    TransactionIgnoringOptions,
}

/// A running PgBouncer.
#[derive(Debug)]
pub(crate) struct Pooler {
    pub(crate) slot: ProcessSlot,
    pub(crate) port: u16,
}

impl Pooler {
    /// Starts a pooler for the Postgres on `postgres_port`, which accepts `dedup_caller` and `dedup_svc`.
    pub(crate) async fn start(
        region: &str,
        dir: &Path,
        mode: Pooling,
        postgres_port: u16,
        password: &str,
        watchdog: &Arc<Watchdog>,
    ) -> Result<Self, Error> {
        let user = user::for_stores()?;
        let pooler_dir = dir.join("pgbouncer");
        user::private_dir(&pooler_dir, user)?;
        let (config, users) = (pooler_dir.join("pgbouncer.ini"), pooler_dir.join("userlist.txt"));
        user::private_file(&users, &["dedup_caller", "dedup_svc"].map(|login| format!("\"{login}\" \"{password}\"\n")).concat(), user)?;
        // In session mode, each caller needs its own server connection.
        let (mode, connections) = match mode {
            Pooling::Session => ("session", 80),
            Pooling::SessionIgnoringOptions => ("session\nignore_startup_parameters = options", 80),
            Pooling::TransactionIgnoringOptions => ("transaction\nignore_startup_parameters = options\nserver_round_robin = 1", 12),
            Pooling::Transaction => ("transaction", 12),
        };
        let start = async |port: u16| {
            let text = CONFIG
                .replace("port=5432", &format!("port={postgres_port}"))
                .replace("listen_port = 6432", &format!("listen_port = {port}"))
                .replace("/etc/pgbouncer/userlist.txt", &users.display().to_string())
                .replace("pool_mode = transaction", &format!("pool_mode = {mode}"))
                .replace("default_pool_size = 20", &format!("default_pool_size = {connections}"));
            user::private_file(&config, &text, user)?;
            let spec = CommandSpec {
                name: format!("PgBouncer of {region}"),
                kind: ProcessKind::Service,
                program: programs::installed("pgbouncer")?,
                args: vec![config.clone().into()],
                env: Vec::new(),
                user,
                log: dir.join("pgbouncer.log"),
            };
            let slot = ProcessSlot::new(&spec.name, watchdog);
            slot.launch(&spec).await?;
            let listens = || async { TcpStream::connect(("127.0.0.1", port)).await.map(drop).map_err(|e| e.to_string()) };
            slot.until_ready(&spec, START_TIMEOUT, listens).await?;
            Ok(Self { slot, port })
        };
        ports::start_on_free(start).await
    }
}
