//! Imports the full state of another home. `functions/restore.sql` explains how a newer export replaces an older one.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio_postgres::Row;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use super::import::{HomeTopic, TOPICS, may_pass, topic};
use super::{ExportedHome, Janitor, JanitorError};

/// Marks read in one transaction.
const MARKS: i32 = 1_000;
/// How long to retry a statement whose rows another transaction holds.
const HELD_PATIENCE: Duration = Duration::from_secs(60);
const HELD_PAUSE: Duration = Duration::from_millis(100);

/// A running import of a full export.
#[derive(Debug, Clone, Copy)]
pub struct Restore {
    pub(super) source: i32,
    pub(super) run: i32,
}

/// An import that has begun.
#[derive(Debug)]
pub struct RestoreBegun {
    /// Names it in further calls.
    pub restore: Restore,
    /// The home's topics, including those of the export.
    pub topics: Vec<HomeTopic>,
    /// Topics that keep this home's definition, which differs from the export's.
    pub kept_topics: Vec<String>,
}

/// Why an import cannot begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RestoreRefused {
    /// It would remove newer records.
    #[error("a newer export of the same home has already been imported here; import that file or a new export")]
    Older,
    /// One import runs at a time.
    #[error("another import of an export is running in this home; wait until it has ended")]
    Busy,
}

/// Which homes import the rows of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableScope {
    /// The rows belong to keys, and go wherever the keys go.
    AnyHome,
    /// Other homes refer to these rows by the home's name.
    SameHome,
}

impl Janitor {
    /// Returns the tables whose rows an export may contain.
    ///
    /// # Errors
    /// The connection failed.
    pub async fn importable_tables(&self) -> Result<BTreeMap<String, TableScope>, JanitorError> {
        let sql =
            "SELECT name, export = 'home rows' FROM dedup.table_catalog_v1() WHERE key IS NOT NULL OR name = 'claims' /* dedup: import */";
        let table = |row: &Row| Ok((row.try_get(0)?, if row.try_get(1)? { TableScope::SameHome } else { TableScope::AnyHome }));
        self.client.query(sql, &[]).await?.iter().map(table).collect()
    }

    /// Writes the export's topics and raises the epoch. With `dry_run` it changes nothing.
    ///
    /// # Errors
    /// The connection failed.
    pub async fn restore_begin(
        &mut self,
        name: &str,
        home: &ExportedHome,
        exported_ms: i64,
        dry_run: bool,
    ) -> Result<Result<RestoreBegun, RestoreRefused>, JanitorError> {
        self.exclude_reshard().await?;
        let tx = self.client.transaction().await?;
        let sql = "SELECT status, source, run, kept FROM dedup.restore_begin_v1($1, $2, $3, $4, $5) /* dedup: import */";
        let row = tx.query_one(sql, &[&home.id, &name, &exported_ms, &home.epoch, &home.topics.get()]).await?;
        match row.try_get(0)? {
            "older" => return Ok(Err(RestoreRefused::Older)),
            "busy" => return Ok(Err(RestoreRefused::Busy)),
            _ => {}
        }
        let topics = tx.query(TOPICS, &[]).await?.iter().map(topic).collect::<Result<_, _>>()?;
        if dry_run {
            tx.rollback().await?
        } else {
            tx.commit().await?
        }
        Ok(Ok(RestoreBegun { restore: Restore { source: row.try_get(1)?, run: row.try_get(2)? }, topics, kept_topics: row.try_get(3)? }))
    }

    /// Imports JSON rows of one table. Returns how many of them the home holds now; it keeps its own version of the others.
    ///
    /// # Errors
    /// The connection failed, or a row stayed locked for a minute. The call can be repeated.
    pub async fn restore_rows(&self, restore: Restore, table: &str, rows: &[&str]) -> Result<u64, JanitorError> {
        let sql = "SELECT dedup.restore_rows_v1($1, $2, $3) /* dedup: import */";
        let row = self.query_when_free(sql, &[&restore.source, &table, &format!("[{}]", rows.join(","))]).await?;
        Ok(row.try_get::<_, i32>(0)?.unsigned_abs().into())
    }

    /// Imports entity lines, each with its machine's number. Returns how many it wrote.
    ///
    /// # Errors
    /// As [`Janitor::restore_rows`].
    pub async fn import_entities(&self, restore: Option<Restore>, entities: &[(i32, String)]) -> Result<u64, JanitorError> {
        let (machines, lines): (Vec<i32>, Vec<&str>) = entities.iter().map(|(machine, line)| (*machine, line.as_str())).unzip();
        let sql = "SELECT dedup.import_entities_v2($1, $2, $3) /* dedup: import */";
        let row = self.query_when_free(sql, &[&restore.map(|restore| restore.source), &machines, &lines]).await?;
        Ok(row.try_get::<_, i32>(0)?.unsigned_abs().into())
    }

    /// Removes what earlier imports of the same home wrote and this one did not contain. Returns the number of rows.
    ///
    /// # Errors
    /// As [`Janitor::restore_rows`].
    pub async fn restore_end(&self, restore: Restore) -> Result<u64, JanitorError> {
        let mut removed = 0;
        for table in self.importable_tables().await?.keys().map(String::as_str).chain(["entities"]) {
            let mut next = Some(Uuid::nil());
            while let Some(after) = next {
                let sql = "SELECT last, removed FROM dedup.restore_sweep_v1($1, $2, $3, $4) /* dedup: import */";
                let row = self.query_when_free(sql, &[&restore.source, &table, &after, &MARKS]).await?;
                next = row.try_get(0)?;
                removed += u64::from(row.try_get::<_, i32>(1)?.unsigned_abs());
            }
        }
        self.client.execute("SELECT dedup.restore_end_v1($1) /* dedup: import */", &[&restore.source]).await?;
        Ok(removed)
    }

    pub(super) async fn query_when_free(&self, sql: &str, params: &[&(dyn ToSql + Sync)]) -> Result<Row, JanitorError> {
        let give_up = Instant::now() + HELD_PATIENCE;
        loop {
            match self.client.query_one(sql, params).await {
                Err(error) if may_pass(&error) && Instant::now() < give_up => tokio::time::sleep(HELD_PAUSE).await,
                result => return Ok(result?),
            }
        }
    }
}
