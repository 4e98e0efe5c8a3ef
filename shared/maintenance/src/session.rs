//! A connection to one home, and the lock that imports, moves (`dedup reshard`) and recoveries share.

use std::time::{Duration, Instant};

use dedup_core::{HomeState, OwnershipMap};
use dedup_store::ConnectError;
use dedup_store::janitor::{HomeConnection, TaskError};
use dedup_store::ownership::{Exchanged, HomeLogin, Hosts, Report, exchange, read_state};
use dedup_store::postgres::{AdvisoryLock, is_lock_timeout};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{FromSqlOwned, ToSql};
use tokio_postgres::{Client, Row};

/// How long to retry work whose rows another transaction has locked.
pub const LOCKED_TIMEOUT: Duration = Duration::from_secs(60);
const LOCKED_PAUSE: Duration = Duration::from_millis(100);

/// Why work in a home failed. The command can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no connection.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A statement failed.
    #[error("SQL statement failed")]
    Postgres(#[from] tokio_postgres::Error),
    /// The schema is incomplete, or an archive could not be read or built.
    #[error(transparent)]
    Segments(#[from] TaskError),
    /// The operation is not possible now. The text says what to do.
    #[error("{0}")]
    Refused(String),
}

/// A connection to one home, as the janitor or the schema's owner.
pub struct Session {
    /// The home's name.
    pub name: String,
    /// The connection, which also builds archives.
    pub connection: HomeConnection,
}

impl Session {
    pub(crate) fn client(&self) -> &Client {
        &self.connection.client
    }

    /// Marks a named step at which tests can kill the process.
    pub(crate) fn failpoint(&self, step: &'static str) {
        (self.connection.failpoint)(step);
    }

    /// Runs a query that returns one value.
    pub(crate) async fn scalar<T: FromSqlOwned>(&self, sql: &str, params: &[&(dyn ToSql + Sync)]) -> Result<T, Error> {
        Ok(self.client().query_one(sql, params).await?.try_get(0)?)
    }

    /// Runs a query that returns one row, and retries it after lock conflicts for up to [`LOCKED_TIMEOUT`].
    pub(crate) async fn query_with_lock_retry(&self, sql: &str, params: &[&(dyn ToSql + Sync)]) -> Result<Row, Error> {
        let deadline = Instant::now() + LOCKED_TIMEOUT;
        loop {
            match self.client().query_one(sql, params).await {
                Err(error) if is_lock_conflict(&error) && Instant::now() < deadline => tokio::time::sleep(LOCKED_PAUSE).await,
                result => return Ok(result?),
            }
        }
    }

    /// Returns the home's prefixes, its moves, and its copy of the ownership map, which has each prefix's homes and each home's progress.
    pub async fn home_state(&self) -> Result<HomeState, Error> {
        Ok(read_state(self.client()).await?.state)
    }

    /// Returns the id of the home's deployment, in hexadecimal.
    pub(crate) async fn deployment(&self) -> Result<String, Error> {
        Ok(read_state(self.client()).await?.deployment)
    }

    /// Merges `known` into the home's copy of the ownership map. `report` says whether the home adds its own progress.
    pub(crate) async fn exchange_map(&self, known: &OwnershipMap, report: Report) -> Result<Exchanged, Error> {
        let exchanged = Some(exchange(self.client(), known, report).await?).filter(|exchanged| exchanged.is_stored);
        exchanged.ok_or_else(|| Error::Refused("an open transaction blocks the update of the ownership map; repeat the command".into()))
    }

    /// Excludes imports, moves and recoveries until the connection closes.
    pub(crate) async fn lock_exclusively(&self) -> Result<(), Error> {
        // The wait covers the janitor, and the session of a command that has just been killed.
        let sql = format!("SET LOCAL lock_timeout = '5s'; SELECT pg_advisory_lock({}) /* dedup: reshard */", AdvisoryLock::Move);
        match self.client().batch_execute(&sql).await {
            Err(error) if is_lock_timeout(&error) => {
                Err(Error::Refused(format!("another move, recovery or import is running in home {}; wait until it has ended", self.name)))
            }
            other => Ok(other?),
        }
    }

    /// Excludes moves until the connection closes. An import creates an archive of keys, which a running move would not copy.
    pub(crate) async fn exclude_reshard(&self) -> Result<(), Error> {
        self.connection.verify_schema().await?;
        let sql = format!("SELECT pg_try_advisory_lock_shared({}) AND NOT dedup.is_moving_v1() /* dedup: import */", AdvisoryLock::Move);
        if self.scalar(&sql, &[]).await? {
            return Ok(());
        }
        Err(Error::Refused("`dedup reshard` is unfinished in this home; finish or cancel it, then import".into()))
    }
}

/// Fails if several of a home's hosts are primaries, because a command could reach the outdated one. `warn` receives each host
/// that cannot be checked.
pub async fn check_hosts(login: &HomeLogin, warn: impl Fn(&str)) -> Result<(), Error> {
    if login.service.host_count() == 1 {
        return Ok(());
    }
    let (hosts, name) = (Hosts::read(login, login.service.connect_time()).await, &login.name);
    for host in hosts.others.iter().filter(|host| host.is_unreadable && !hosts.primaries.is_empty()) {
        warn(&format!("home {name}: the listed host {}", host.description));
    }
    hosts.conflict().map_or(Ok(()), |conflict| Err(Error::Refused(format!("home {name}: {}; {}", conflict.what, conflict.advice))))
}

/// Returns whether a statement failed because of a lock timeout or a deadlock.
pub fn is_lock_conflict(error: &tokio_postgres::Error) -> bool {
    is_lock_timeout(error) || error.code() == Some(&SqlState::T_R_DEADLOCK_DETECTED)
}
