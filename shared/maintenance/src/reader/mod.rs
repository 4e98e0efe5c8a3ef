//! Reads everything that a home stores, as of one moment. Recent records are in segments (partitions of `dedup.claims`), which the janitor
//! later compacts into archives.
//!
//! A REPEATABLE READ transaction sees one set of segments and archives, whatever the janitor moves meanwhile. Only a dropped table would
//! be missing, so the reader locks the tables of all segments before its first page. It names each table rather than the
//! parent, so that the janitor can still detach them.

mod archive;
mod record;

use dedup_core::HomeState;
use dedup_store::ownership::read_state;
use futures_util::TryStreamExt;
use serde_json::value::RawValue;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{IsolationLevel, Row, RowStream, Transaction};
use uuid::Uuid;

use self::record::Segment;
pub use self::record::{OriginalKey, Record, RecordId, RecordRow};
use crate::{Error, HomeTopic, Session};

/// Records that are read at a time.
const ROWS: i32 = 5_000;
/// Entities (instances of state machines) that are read at a time, each with up to 256 events.
const ENTITIES: i32 = 500;
/// Rows of other tables that are read at a time.
const TABLE_ROWS: i32 = 200;
/// A page of lines ends with the line that reaches this size.
pub const PAGE_BYTES: usize = 4 << 20;
/// The maximum number of snapshots to try, because a table can be dropped before it is locked.
const ATTEMPTS: usize = 10;

/// Selects what is read. The default is the whole home.
#[derive(Debug, Clone, Default)]
pub struct ReadScope {
    /// Only the records of the topic with this number. That needs their original keys, because a hash does not reveal the topic.
    pub topic: Option<i32>,
    /// Only this group of that topic.
    pub group: Option<String>,
}

impl ReadScope {
    /// Whether the whole home is read, which includes entities, the other tables, and recently expired records. Another home may have
    /// accepted the same key while this one was unreachable. When it reports that, the expired record is needed to detect the duplicate.
    pub fn is_full(&self) -> bool {
        self.topic.is_none()
    }
}

/// The identity and topics of the home that is read.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub struct SourceHome {
    /// Identifies its database.
    pub id: Uuid,
    /// The highest value in the high bits of its fencing tokens. A home that imports its records must issue higher ones.
    pub epoch: i32,
    /// A JSON array of its topics and machines.
    pub topics: Box<RawValue>,
    /// Its prefixes, and its record of the other homes and of `dedup reshard`. Earlier versions did not export them.
    #[serde(default)]
    pub state: Option<Box<HomeState>>,
    /// Its `DeploymentId`, in hexadecimal. Earlier versions did not export it.
    #[serde(default)]
    pub deployment: Option<String>,
}

/// A part of the snapshot.
#[derive(Debug)]
pub enum Page {
    /// Always the first page.
    Start {
        at_ms: i64,
        /// The latest time at which an archived key was first seen.
        archived_until_ms: Option<i64>,
        topics: Vec<HomeTopic>,
        home: SourceHome,
    },
    Records(Vec<Record>),
    /// Rows of other tables, as lines of an export.
    Rows(Vec<String>),
    /// Entities of state machines, as lines of an export.
    Entities(Vec<String>),
}

/// Receives the pages. An error ends the read.
pub trait PageSink: AsyncFnMut(Page) -> Result<(), Error> {}

impl<T: AsyncFnMut(Page) -> Result<(), Error>> PageSink for T {}

struct Snapshot<'a> {
    tx: Transaction<'a>,
    scope: &'a ReadScope,
    at_ms: i64,
    /// Records that had expired by this time are omitted, except open claims. For one topic, it is `at_ms`. For the whole home it can be
    /// earlier; see [`ReadScope::is_full`].
    horizon_ms: i64,
    segments: Vec<Segment>,
    /// The segments that still have a table of results.
    with_results: Vec<i32>,
}

/// Passes a snapshot of the home to `sink`.
pub async fn read(home: &mut Session, scope: &ReadScope, sink: &mut impl PageSink) -> Result<(), Error> {
    let failpoint = home.connection.failpoint;
    let horizon_ms = if scope.is_full() { home.connection.times().await?.horizon_ms } else { i64::MAX };
    for attempt in 1.. {
        let tx = home.connection.client.build_transaction().isolation_level(IsolationLevel::RepeatableRead).read_only(true).start().await?;
        let snapshot = Snapshot::take(tx, scope, horizon_ms).await?;
        failpoint("export.snapshot");
        match snapshot.lock_tables().await {
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) && attempt < ATTEMPTS => snapshot.tx.rollback().await?,
            locked => {
                locked?;
                failpoint("export.locked");
                snapshot.read_all(sink).await?;
                snapshot.tx.commit().await?;
                break;
            }
        }
    }
    Ok(())
}

impl<'a> Snapshot<'a> {
    async fn take(tx: Transaction<'a>, scope: &'a ReadScope, horizon_ms: i64) -> Result<Self, Error> {
        // The sink may be slow.
        let limits = "SET LOCAL idle_in_transaction_session_timeout = 0; SET LOCAL statement_timeout = 0;
                      SET LOCAL lock_timeout = '30s' /* dedup: export */";
        tx.batch_execute(limits).await?;
        let sql = "SELECT segment_id, origin_ms, state = 'frozen' FROM dedup.segments
                    WHERE state IN ('open', 'sealed', 'frozen') ORDER BY 1 /* dedup: export */";
        let segment = |row: &Row| Ok(Segment { id: row.try_get(0)?, base_time_ms: row.try_get(1)?, is_frozen: row.try_get(2)? });
        let segments = tx.query(sql, &[]).await?.iter().map(segment).collect::<Result<_, Error>>()?;
        // `parted` means that the segment's partitions still exist. A `prepared` segment has not been used yet.
        let sql = "SELECT dedup.now_ms(), ARRAY(
                     SELECT segment_id FROM dedup.segments
                      WHERE parted AND state <> 'prepared' AND to_regclass('dedup.results_s' || segment_id) IS NOT NULL
                      ORDER BY 1) /* dedup: export */";
        let row = tx.query_one(sql, &[]).await?;
        let at_ms = row.try_get(0)?;
        Ok(Self { tx, scope, at_ms, horizon_ms: horizon_ms.min(at_ms), segments, with_results: row.try_get(1)? })
    }

    async fn lock_tables(&self) -> Result<(), tokio_postgres::Error> {
        let claims = self.segments.iter().map(|segment| format!("claims_s{}", segment.id));
        for table in claims.chain(self.with_results.iter().map(|segment| format!("results_s{segment}"))) {
            self.tx.batch_execute(&format!("LOCK TABLE dedup.{table} IN ACCESS SHARE MODE /* dedup: export */")).await?;
        }
        Ok(())
    }

    /// Sends all pages in the order in which writers must apply them. The log of keys that operators have deleted (`forget_log`) precedes
    /// the records, because importing a record can append to it. Results precede them too, so that no record is visible without its result.
    async fn read_all(&self, sink: &mut impl PageSink) -> Result<(), Error> {
        let sql = "SELECT max(to_ms) FROM dedup.archives WHERE state = 'live' /* dedup: export */";
        let archived_until_ms = self.tx.query_one(sql, &[]).await?.try_get(0)?;
        sink(Page::Start { at_ms: self.at_ms, archived_until_ms, topics: HomeTopic::read_all(&self.tx).await?, home: self.home().await? })
            .await?;
        if self.scope.is_full() {
            self.read_table("forget_log", None, sink).await?;
            for segment in &self.with_results {
                self.read_table("results", Some(*segment), sink).await?;
            }
        }
        for segment in &self.segments {
            self.read_segment(segment, sink).await?;
        }
        self.read_archives(sink).await?;
        if self.scope.is_full() {
            self.read_entities(sink).await?;
            let sql = "SELECT name FROM dedup.table_catalog_v1()
                        WHERE key IS NOT NULL AND name NOT IN ('forget_log', 'results') /* dedup: export */";
            for table in &self.tx.query(sql, &[]).await? {
                self.read_table(table.try_get(0)?, None, sink).await?;
            }
        }
        Ok(())
    }

    async fn home(&self) -> Result<SourceHome, Error> {
        let row = self.tx.query_one("SELECT home_id, epoch, topics FROM dedup.export_home_v1() /* dedup: export */", &[]).await?;
        let topics = RawValue::from_string(row.try_get(2)?).expect("Postgres writes valid JSON");
        let stored = read_state(&self.tx).await?;
        let (state, deployment) = (Some(Box::new(stored.state)), Some(stored.deployment));
        Ok(SourceHome { id: row.try_get(0)?, epoch: row.try_get(1)?, topics, state, deployment })
    }

    async fn read_table(&self, table: &str, segment: Option<i32>, sink: &mut impl PageSink) -> Result<(), Error> {
        let sql = "SELECT dedup.export_rows_v1($1, $2) /* dedup: export */";
        let cursor: String = self.tx.query_one(sql, &[&table, &segment]).await?.try_get(0)?;
        let fetch = format!("FETCH {TABLE_ROWS} FROM {cursor} /* dedup: export */");
        while send_lines(self.tx.query_raw(&fetch, [0; 0]).await?, Page::Rows, sink).await?.is_some() {}
        Ok(self.tx.batch_execute(&format!("CLOSE {cursor}")).await?)
    }

    async fn read_entities(&self, sink: &mut impl PageSink) -> Result<(), Error> {
        let (sql, mut after) = ("SELECT line, digest FROM dedup.export_entities_v1($1, $2) /* dedup: export */", Uuid::nil());
        loop {
            let params: [&(dyn ToSql + Sync); 2] = [&after, &ENTITIES];
            let Some(last) = send_lines(self.tx.query_raw(sql, params).await?, Page::Entities, sink).await? else { return Ok(()) };
            after = last.try_get(1)?;
        }
    }
}

/// Sends the first column of `rows` in pages of [`PAGE_BYTES`]. Returns the last row.
async fn send_lines(rows: RowStream, page: fn(Vec<String>) -> Page, sink: &mut impl PageSink) -> Result<Option<Row>, Error> {
    let (mut rows, mut lines, mut bytes, mut last) = (std::pin::pin!(rows), Vec::new(), 0, None);
    while let Some(row) = rows.try_next().await? {
        let line: String = last.insert(row).try_get(0)?;
        bytes += line.len();
        lines.push(line);
        if bytes >= PAGE_BYTES {
            sink(page(std::mem::take(&mut lines))).await?;
            bytes = 0;
        }
    }
    if !lines.is_empty() {
        sink(page(lines)).await?;
    }
    Ok(last)
}
