//! Reads a home's figures: the current values of its gauges, such as its size and its counts of open (not completed) claims.
//!
//! Recent keys are stored in segments (table partitions), of which the open one gets the new keys. Older keys are in compact archives. SQL
//! callers are applications that call dedup's SQL functions directly.

use deadpool_postgres::Client;
use tokio_postgres::Row;

use crate::postgres::calls::{Decoded, array, from_row, if_ok, unreadable};
use crate::postgres::{CallError, Identity, TaskFailure, call_failing_tasks, classify};

/// How many open claims of each topic a home counts at most.
pub const COUNTED_MAX: i32 = 10_000;

/// The size of a home, and its open claims.
#[derive(Debug, Clone, Default)]
pub struct HomeGauges {
    /// Bytes of the home's database.
    pub database_bytes: i64,
    /// The segments (partitions of stored keys), by state.
    pub segments: Vec<SegmentGauges>,
    /// How long the open segment has been open, ms.
    pub open_segment_ms: i64,
    /// How long an open transaction has been blocking a change of the layout (the set of segments and archives), or 0.
    pub layout_wait_ms: i64,
    /// The janitor's tasks whose last run failed.
    pub failing_tasks: Vec<TaskFailure>,
    /// The claim counts of each topic that has open claims.
    pub claims_by_topic: Vec<(String, ClaimCounts)>,
    /// The verdicts that SQL callers received, in a stable order.
    pub sql_verdicts: Vec<SqlVerdicts>,
}

/// The verdicts of one topic's SQL callers. The counts can decrease if the database loses commits.
#[derive(Debug, Clone)]
pub struct SqlVerdicts {
    /// `None` for the sum of the topics that share one counter, because only the first 300 get their own.
    pub topic: Option<String>,
    /// The topic no longer exists.
    pub deleted: bool,
    /// Verdicts `first`.
    pub first: i64,
    /// Verdicts `duplicate`.
    pub duplicate: i64,
}

/// The segments of one state.
#[derive(Debug, Clone)]
pub struct SegmentGauges {
    /// `prepared` (empty), `open`, `sealed` (gets no new keys), `frozen` (immutable) or `cold` (archived).
    pub state: String,
    /// How many.
    pub segments: i64,
    /// Rows, as Postgres estimates. For `cold`, the keys in archives.
    pub rows: i64,
    /// Bytes of records, results and their indexes. For `cold`, also of archives.
    pub bytes: i64,
}

/// The open claims of one topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Deserialize)]
pub struct ClaimCounts {
    /// With a live lease.
    pub in_progress: i64,
    /// With an expired lease.
    pub lapsed: i64,
    /// Kept in doubt by `on_failure: hold`.
    pub in_doubt: i64,
    /// Without attempts left.
    pub exhausted: i64,
    /// Age of the oldest one, in ms.
    pub oldest_ms: i64,
}

/// Counts up to `claims` open claims of each topic. Returns `None` if the wrong home has responded.
pub async fn call_gauges(client: &Client, identity: &Identity, claims: i32) -> Result<Option<HomeGauges>, CallError> {
    let sql = "SELECT * FROM dedup.gauges_v3($1, $2, $3) /* dedup: gauges */";
    let gauges = async { client.query_one(&client.prepare_cached(sql).await?, &[&identity.home_id, &identity.secret_id, &claims]).await };
    let sql = "SELECT * FROM dedup.sql_verdicts_v1() /* dedup: gauges */";
    let verdicts = async { client.query(&client.prepare_cached(sql).await?, &[]).await };
    // Pipelined, because the home may be distant.
    let (row, verdicts, failing_tasks) = tokio::try_join!(gauges, verdicts, call_failing_tasks(client)).map_err(classify)?;
    if_ok(&row, |row| read_gauges(row, &verdicts, failing_tasks)).map_err(unreadable)
}

fn read_gauges(row: &Row, verdicts: &[Row], failing_tasks: Vec<TaskFailure>) -> Decoded<HomeGauges> {
    let (states, segments): (Vec<String>, Vec<i64>) = (array(row, "state")?, array(row, "segments")?);
    let (rows, bytes): (Vec<i64>, Vec<i64>) = (array(row, "seg_rows")?, array(row, "seg_bytes")?);
    let by_state = states.into_iter().zip(segments).zip(rows).zip(bytes);
    let number = |name: &str| row.try_get::<_, Option<i64>>(name).map(Option::unwrap_or_default);
    let read_verdicts = |row: &Row| Ok(from_row!(row, SqlVerdicts { topic, deleted, first, duplicate }));
    Ok(HomeGauges {
        database_bytes: number("database_bytes")?,
        segments: by_state.map(|(((state, segments), rows), bytes)| SegmentGauges { state, segments, rows, bytes }).collect(),
        open_segment_ms: number("open_segment_ms")?,
        layout_wait_ms: number("layout_wait_ms")?,
        failing_tasks,
        claims_by_topic: serde_json::from_str(row.try_get("by_topic")?).unwrap_or_default(),
        sql_verdicts: verdicts.iter().map(read_verdicts).collect::<Decoded<_>>()?,
    })
}
