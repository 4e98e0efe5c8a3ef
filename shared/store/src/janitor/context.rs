//! What a janitor task works with: a Postgres session, the settings, and the home's time, checked for clock jumps (`clock.rs`).
//!
//! The layout is the set of segments (partitions of recent keys) and archives (of older keys) that lookups search. A change of it is
//! settled once all transactions that read the old layout have ended.

use std::time::{Duration, Instant};

use tokio_postgres::Client;
use tokio_postgres::types::{FromSqlOwned, ToSql};

use super::archive::ExpiryRounding;
use super::clock::TrustedTime;
use super::connection::HomeConnection;
use super::error::TaskError;
use super::layout::{self, Change};
use super::settings::JanitorSettings;

/// Postgres ends a session that is silent for 30 s, which frees the leader lock. Unlike TCP keepalives, that also works behind a
/// pooler or proxy, and for a frozen process.
const SESSION: &str = "
    SET idle_session_timeout = '30s'; SET idle_in_transaction_session_timeout = '30s';
    -- Cancels a long statement whose client is gone. Some platforms do not support it.
    DO $$ BEGIN SET client_connection_check_interval = '5s'; EXCEPTION WHEN invalid_parameter_value THEN END $$ /* dedup: janitor */";
/// Keeps one locked table from stopping the other tasks.
const LOCK_TIMEOUT: &str = "SET lock_timeout = '10s'";
/// The longest time for which a live janitor is silent.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(10);

pub(super) type Params<'a> = &'a [&'a (dyn ToSql + Sync)];

/// One session of the janitor.
pub(super) struct Context {
    pub home: HomeConnection,
    pub settings: JanitorSettings,
    /// The last reading of the home's clock, unless maintenance is paused.
    pub trusted: Option<TrustedTime>,
    last_layout_attempt: Option<Instant>,
}

impl Context {
    pub async fn new(home: HomeConnection, settings: JanitorSettings) -> Result<Self, TaskError> {
        home.client.batch_execute(&format!("{LOCK_TIMEOUT}; {SESSION}")).await?;
        Ok(Self { home, settings, trusted: None, last_layout_attempt: None })
    }

    pub fn client(&self) -> &Client {
        &self.home.client
    }

    /// Reports a named step, at which a test may kill the process.
    pub fn failpoint(&self, step: &'static str) {
        (self.home.failpoint)(step);
    }

    /// Runs a query that returns one value.
    pub async fn scalar<T: FromSqlOwned>(&self, sql: &str, params: Params<'_>) -> Result<T, TaskError> {
        Ok(self.client().query_one(sql, params).await?.try_get(0)?)
    }

    /// Runs a query that returns one column.
    pub async fn column<T: FromSqlOwned>(&self, sql: &str, params: Params<'_>) -> Result<Vec<T>, TaskError> {
        self.client().query(sql, params).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
    }

    /// Runs a statement that cannot be part of a transaction, and so cannot use `SET LOCAL`.
    pub async fn execute_with_lock_timeout(&self, sql: &str, timeout: &str) -> Result<(), TaskError> {
        self.client().batch_execute(&format!("SET lock_timeout = '{timeout}'")).await?;
        let result = self.client().batch_execute(sql).await;
        self.client().batch_execute(LOCK_TIMEOUT).await?;
        Ok(result?)
    }

    /// Returns the home's time, and the horizon up to which expired records may be dropped. A jump since the last clock check is ignored.
    pub async fn times(&self) -> Result<ExpiryRounding, TaskError> {
        self.home.times_until(self.trusted.map_or(i64::MAX, TrustedTime::latest_ms)).await
    }

    /// Waits, and keeps the session alive meanwhile.
    pub async fn sleep(&self, mut duration: Duration) -> Result<(), TaskError> {
        while duration > SILENCE_MAX {
            tokio::time::sleep(SILENCE_MAX).await;
            self.client().batch_execute("SELECT /* dedup: janitor is alive */").await?;
            duration -= SILENCE_MAX;
        }
        tokio::time::sleep(duration).await;
        Ok(())
    }

    /// Spaces the attempts to change the layout, because requests may have to wait for each.
    pub async fn wait_for_layout_turn(&self) -> Result<(), TaskError> {
        let Some(last) = self.last_layout_attempt else { return Ok(()) };
        self.sleep(self.home.settings.layout_pause.saturating_sub(last.elapsed())).await
    }

    pub fn count_layout_attempt(&mut self) {
        self.last_layout_attempt = Some(Instant::now());
    }

    /// Attempts one change, and settles it so that the next step can usually follow at once. `step` names it for tests.
    pub async fn change_layout(&mut self, step: &'static str, sql: &str, params: Params<'_>) -> Result<Change, TaskError> {
        self.wait_for_layout_turn().await?;
        let change = layout::change(&self.home, sql, params).await?;
        self.count_layout_attempt();
        self.failpoint(step);
        if change == Change::Applied {
            layout::settle(&self.home).await?;
        }
        Ok(change)
    }

    /// Makes lookups use a built archive.
    pub async fn publish(&mut self, archive: i32) -> Result<Change, TaskError> {
        self.wait_for_layout_turn().await?;
        let change = layout::publish(&self.home, archive).await;
        self.count_layout_attempt();
        change
    }
}
