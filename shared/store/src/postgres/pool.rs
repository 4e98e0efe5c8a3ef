//! The pooled connections to one home.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use deadpool_postgres::{Connect, Manager, ManagerConfig, Object, Pool, PoolError, RecyclingMethod, Runtime, Timeouts};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_postgres::{Client, Config};
use tokio_util::task::AbortOnDropHandle;

use super::connect::Session;
use super::segment_statements::SegmentStatements;
use super::target::PgTarget;

/// Opens connections for the pool and counts the server's warnings.
struct Connector {
    target: PgTarget,
    host: Arc<AtomicUsize>,
    warnings: Arc<AtomicU64>,
    /// The runtime of the tasks that send batches (`batch/`). Connections run there, so that calls do not wait for a busy HTTP worker.
    runtime: Handle,
}

impl Connect for Connector {
    fn connect(
        &self,
        _: &Config,
    ) -> std::pin::Pin<Box<dyn Future<Output = Result<(Client, JoinHandle<()>), tokio_postgres::Error>> + Send + '_>> {
        let (target, warnings) = (self.target.only_host(self.host.load(Ordering::SeqCst)), Arc::clone(&self.warnings));
        let opened = self.runtime.spawn(async move { Session::open(&target, &warnings).await });
        Box::pin(async move {
            match AbortOnDropHandle::new(opened).await {
                Ok(opened) => opened.map(|session| (session.client, session.driver.detach())),
                // The runtime is shutting down, which also ends the caller.
                Err(_) => std::future::pending().await,
            }
        })
    }
}

/// The connections to one home. Each has a numbered slot, and carries several pipelined calls.
pub struct Connections {
    pool: Pool,
    /// The index of the host that was verified as the home's primary. Another listed host may be an outdated primary.
    host: Arc<AtomicUsize>,
    warnings: Arc<AtomicU64>,
    open: std::sync::Mutex<Vec<Option<Arc<Connection>>>>,
    /// One lock per slot, so that concurrent callers share one new connection. Connections never return to the pool,
    /// so a second attempt would wait until it times out.
    opening: Vec<tokio::sync::Mutex<()>>,
}

/// A connection that has been taken from the pool. It is closed when it is dropped, and never returned.
pub struct Connection {
    object: Option<Object>,
    pub statements: SegmentStatements,
    calls: AtomicUsize,
    slot: usize,
}

impl Connection {
    pub fn client(&self) -> &deadpool_postgres::Client {
        self.object.as_ref().expect("the object is taken only on drop")
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(object) = self.object.take() {
            // Detach it from the pool. Dropping the client then closes the socket, even during a statement.
            drop(Object::take(object));
        }
    }
}

impl Connections {
    pub fn new(target: &PgTarget, connections: usize) -> Self {
        let (host, warnings) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicU64::new(0)));
        let connect =
            Connector { target: target.clone(), host: Arc::clone(&host), warnings: Arc::clone(&warnings), runtime: Handle::current() };
        let manager = Manager::from_connect(Config::new(), connect, ManagerConfig { recycling_method: RecyclingMethod::Fast });
        let pool = Pool::builder(manager).max_size(connections).runtime(Runtime::Tokio1).build().expect("a pool without timeouts is valid");
        let open = std::sync::Mutex::new((0..connections).map(|_| None).collect());
        let opening = (0..connections).map(|_| tokio::sync::Mutex::new(())).collect();
        Self { pool, host, warnings, open, opening }
    }

    /// Returns the number of warnings on all connections. A call cannot be trusted if one arrives meanwhile: if a commit's wait for
    /// synchronous standbys is cancelled, Postgres only warns, and then reports success.
    pub fn warnings(&self) -> u64 {
        self.warnings.load(Ordering::SeqCst)
    }

    /// Returns the number of calls in flight on a slot's connection.
    pub fn calls(&self, slot: usize) -> usize {
        let open = self.open.lock().expect("the lock is not poisoned");
        open.get(slot).and_then(Option::as_ref).map_or(0, |connection| connection.calls.load(Ordering::Relaxed))
    }

    /// Returns whether a slot has an open connection.
    pub fn is_open(&self, slot: usize) -> bool {
        let open = self.open.lock().expect("the lock is not poisoned");
        open.get(slot).and_then(Option::as_ref).is_some_and(|connection| !connection.client().is_closed())
    }

    /// Returns a slot's connection, and opens it within `timeout` if necessary.
    pub async fn connection(&self, slot: usize, timeout: Duration) -> Result<Arc<Connection>, PoolError> {
        if let Some(connection) = self.opened(slot) {
            return Ok(connection);
        }
        let _opening = match self.opening.get(slot) {
            Some(gate) => Some(gate.lock().await),
            None => None,
        };
        if let Some(connection) = self.opened(slot) {
            return Ok(connection);
        }
        let timeout = Some(timeout);
        let object = self.pool.timeout_get(&Timeouts { wait: timeout, create: timeout, recycle: timeout }).await?;
        let connection =
            Arc::new(Connection { object: Some(object), statements: SegmentStatements::default(), calls: AtomicUsize::new(1), slot });
        let mut open = self.open.lock().expect("the lock is not poisoned");
        if let Some(entry) = open.get_mut(slot) {
            *entry = Some(Arc::clone(&connection));
        }
        Ok(connection)
    }

    /// Returns a slot's connection if it is open, and counts one more call on it. A connection that the server has closed is removed at
    /// once, because its replacement needs its capacity in the pool.
    fn opened(&self, slot: usize) -> Option<Arc<Connection>> {
        let mut open = self.open.lock().expect("the lock is not poisoned");
        let entry = open.get_mut(slot)?;
        if entry.as_ref().is_some_and(|connection| connection.client().is_closed()) {
            *entry = None;
        }
        let connection = entry.as_ref()?;
        connection.calls.fetch_add(1, Ordering::Relaxed);
        Some(Arc::clone(connection))
    }

    /// Records the end of a call. After an error the connection leaves its slot, and its other calls finish or fail independently.
    pub fn done(&self, connection: &Arc<Connection>, healthy: bool) {
        connection.calls.fetch_sub(1, Ordering::Relaxed);
        if !healthy {
            let mut open = self.open.lock().expect("the lock is not poisoned");
            if let Some(entry) = open.get_mut(connection.slot)
                && entry.as_ref().is_some_and(|current| Arc::ptr_eq(current, connection))
            {
                *entry = None;
            }
        }
    }

    /// Opens connections only to this host from now on.
    pub fn use_host(&self, host: usize) {
        if self.host.swap(host, Ordering::SeqCst) != host {
            self.drop_all();
        }
    }

    /// Drops all connections, after the home's server has changed.
    pub fn drop_all(&self) {
        self.open.lock().expect("the lock is not poisoned").iter_mut().for_each(|entry| *entry = None);
    }
}
