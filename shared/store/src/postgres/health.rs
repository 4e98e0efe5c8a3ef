//! Calls that check whether a home can give verdicts.
//!
//! An incarnation is a number that rises with each failover or restore of the home. A primary is confirmed while a synchronous standby has
//! recently acknowledged one of its commits; see `functions/base/confirmed.sql`.

use dedup_core::{Digest, Fence, Record, State};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::calls::{Argument, JsonText, from_row};

/// A new record or a completion that the home has committed. It must still exist after a failover or restore.
#[derive(Debug, Clone, Copy)]
pub struct CommittedWrite {
    digest: Digest,
    fence: Fence,
    is_done: bool,
    expires_ms: i64,
}

impl CommittedWrite {
    pub fn of(digest: Digest, record: &Record) -> Self {
        Self { digest, fence: record.fence, is_done: record.state == State::Done, expires_ms: record.expires_ms }
    }
}

/// The problems that a home has detected in itself.
#[derive(Debug, Default, serde::Deserialize)]
pub struct Diagnosis {
    /// The missing or invalid objects that verdicts depend on.
    pub essential_faults: Vec<String>,
    /// The other missing or invalid objects.
    pub other_faults: Vec<String>,
    /// The database was restored, and its schema has not been complete since.
    pub is_partly_restored: bool,
    /// The tables that have lost their rows, if no instance or janitor has recorded that loss yet.
    #[serde(default)]
    pub emptied_tables: Vec<String>,
    /// The janitor's tasks whose last run failed. `dedup recover` also reads older schemas, which do not report them.
    #[serde(default)]
    pub failing_tasks: Vec<TaskFailure>,
    /// Each instance whose requests keep failing, with the reason.
    pub failing_instances: Vec<(String, String)>,
}

/// A task of the janitor whose last run failed.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
pub struct TaskFailure {
    /// The task's name.
    pub task: String,
    /// The time since the first of its consecutive failures.
    pub failing_ms: i64,
    /// The last error.
    pub error: String,
}

/// Reads the janitor's failing tasks.
pub async fn call_failing_tasks(client: &Client) -> Result<Vec<TaskFailure>, tokio_postgres::Error> {
    let rows = client.query_typed("SELECT * FROM dedup.failing_tasks_v1() /* dedup: failing tasks */", &[]).await?;
    rows.iter().map(|row| Ok(from_row!(row, TaskFailure { task, failing_ms, error }))).collect()
}

/// Returns why the schema cannot give verdicts, and makes the home refuse SQL callers meanwhile.
pub async fn call_verify_schema(client: &Client) -> Result<Option<String>, tokio_postgres::Error> {
    client.query_typed_one("SELECT dedup.verify_schema_v1() /* dedup: verify schema */", &[]).await?.try_get(0)
}

/// Makes a test call that fails if a real request would. With `writes`, it also inserts a key and rolls it back.
pub async fn call_probe(client: &Client, writes: bool) -> Result<(), tokio_postgres::Error> {
    client.query_typed("SELECT dedup.probe_v1($1) /* dedup: probe */", &[(&writes, Type::BOOL)]).await.map(drop)
}

/// Reads the problems that the home has detected in itself.
pub async fn call_diagnosis(client: &Client) -> Result<Diagnosis, tokio_postgres::Error> {
    let JsonText(diagnosis) = client.query_typed_one("SELECT dedup.diagnosis_v1() /* dedup: diagnosis */", &[]).await?.try_get(0)?;
    Ok(diagnosis)
}

/// Makes the home record a loss if it was restarted or restored after `at_ms` and lacks the write. `incarnation` is the home's at the time
/// of the write.
pub async fn call_check_last_write(
    client: &Client,
    write: &CommittedWrite,
    incarnation: i32,
    at_ms: i64,
) -> Result<(), tokio_postgres::Error> {
    let arguments: [Argument<'_>; 6] = [
        (&write.digest.0, Type::UUID),
        (&write.fence.0, Type::INT8),
        (&write.is_done, Type::BOOL),
        (&write.expires_ms, Type::INT8),
        (&incarnation, Type::INT4),
        (&at_ms, Type::INT8),
    ];
    client.query_typed("SELECT dedup.check_last_write_v1($1, $2, $3, $4, $5, $6) /* dedup: last write */", &arguments).await.map(drop)
}

/// The response to an instance's poll of a home: its time, change counters and durability settings.
pub struct Pulse {
    pub home_ms: i64,
    /// The end of the log of forgotten keys and topic changes.
    pub forget_pos: i64,
    pub topics_change: i64,
    /// Counts the changes of the partitions and archives that hold keys, and of their Bloom filters.
    pub segments_change: i64,
    /// Rises with a failover or restore. It is 0 on a standby.
    pub incarnation: i32,
    /// Whether `fsync` and `full_page_writes` are on.
    pub durable: bool,
    /// `synchronous_standby_names`.
    pub standbys: String,
    /// `cluster_name`.
    pub node: String,
}

pub async fn call_pulse(client: &Client) -> Result<Pulse, tokio_postgres::Error> {
    let sql = "SELECT home_ms, forget_pos, topics_change, segments_change, incarnation,
            current_setting('fsync')::boolean AND current_setting('full_page_writes')::boolean AS durable, standbys, node
        FROM dedup.pulse_v1() /* dedup: pulse */";
    let row = client.query_typed_one(sql, &[]).await?;
    Ok(from_row!(row, Pulse { home_ms, forget_pos, topics_change, segments_change, incarnation, durable, standbys, node }))
}

/// Commits a write that a synchronous standby must acknowledge, if the primary has any. Returns whether the primary can be trusted.
/// `warnings` counts the warnings on this connection.
pub async fn confirm_with_standbys(client: &Client, warnings: impl Fn() -> u64) -> Result<bool, tokio_postgres::Error> {
    let before = warnings();
    let sql = "SELECT dedup.heartbeat_v1(), dedup.confirmed_v1() /* dedup: heartbeat */";
    let row = client.query_typed_one(sql, &[]).await?;
    let Some(confirmation) = row.try_get::<_, Option<&str>>(0)? else { return row.try_get(1) };
    // A warning means that the wait was cancelled, so no standby may have the commit.
    if warnings() != before {
        return call_mark_unconfirmed(client).await.map(|()| false);
    }
    let sql = "SELECT dedup.confirmed_v1() FROM dedup.confirm_v1($1) /* dedup: confirm */";
    client.query_typed_one(sql, &[(&confirmation, Type::TEXT)]).await?.try_get(0)
}

/// Marks the primary as unconfirmed after a cancelled wait for replication.
pub async fn call_mark_unconfirmed(client: &Client) -> Result<(), tokio_postgres::Error> {
    client.batch_execute("SELECT dedup.doubt_v1() /* dedup: doubt */").await.map(drop)
}
