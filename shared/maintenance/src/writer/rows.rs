//! Writes whole table rows into a home, for an import, a recovery, or the move of a prefix from its old home (the source) to new ones (the
//! targets). If the home already has a row, the SQL function decides which version stays.

use futures_util::future::try_join_all;
use uuid::Uuid;

use crate::{Error, Session};

/// A running import of a full export. `functions/admin/restore.sql` explains how it replaces an older one.
#[derive(Debug, Clone, Copy)]
pub struct Restore {
    /// The exported home's number in `dedup.import_sources`.
    pub source: i32,
    /// Counts the imports from that home.
    pub run: i32,
}

/// The digests (key hashes) whose rows one batch of a move replaces; see `dedup.take_changes_v1`.
#[derive(Debug, Default)]
pub struct ChangedDigests {
    /// All changed digests, of records and of state machine entities.
    pub replaced: Vec<Uuid>,
    /// The subset whose record has changed or was forgotten.
    pub records: Vec<Uuid>,
    /// The subset that was forgotten.
    pub forgotten: Vec<Uuid>,
}

/// The rows of one transaction.
#[derive(Clone, Copy)]
pub enum Rows<'a> {
    /// JSON rows of one table, from a full export.
    Restored { restore: Restore, table: &'a str, rows: &'a [&'a str] },
    /// Entity lines from any export, each with the number of its machine.
    Entities { restore: Option<Restore>, lines: &'a [(i32, String)] },
    /// Lines from the source of a move.
    Moved { changes: &'a ChangedDigests, lines: &'a [String] },
    /// Lines for a home that was restored from a backup older than a move. `missed` is that `PrefixMove` as JSON.
    Refilled { missed: &'a str, lines: &'a [String] },
}

/// Returns how many restored rows or entities the home holds now, and 0 for other rows. The call can be repeated.
pub async fn write_rows(home: &Session, rows: Rows<'_>) -> Result<u64, Error> {
    let written = match rows {
        Rows::Entities { lines: [], .. } | Rows::Refilled { lines: [], .. } => return Ok(0),
        Rows::Moved { changes, lines: [] } if changes.replaced.is_empty() => return Ok(0),
        Rows::Restored { restore, table, rows } => {
            let sql = "SELECT dedup.restore_rows_v1($1, $2, $3) /* dedup: import */";
            home.query_with_lock_retry(sql, &[&restore.source, &table, &format!("[{}]", rows.join(","))]).await?.try_get(0)?
        }
        Rows::Entities { restore, lines } => {
            let (machines, lines): (Vec<i32>, Vec<&str>) = lines.iter().map(|(machine, line)| (*machine, line.as_str())).unzip();
            let sql = "SELECT dedup.import_entities_v2($1, $2, $3) /* dedup: import */";
            home.query_with_lock_retry(sql, &[&restore.map(|restore| restore.source), &machines, &lines]).await?.try_get(0)?
        }
        Rows::Moved { changes: ChangedDigests { replaced, records, forgotten }, lines } => {
            let sql = "SELECT dedup.receive_lines_v1($1, $2, $3, $4) /* dedup: reshard */";
            home.query_with_lock_retry(sql, &[replaced, records, forgotten, &lines]).await.map(|_| 0)?
        }
        Rows::Refilled { missed, lines } => {
            home.query_with_lock_retry("SELECT dedup.refill_lines_v1($1, $2) /* dedup: recover */", &[&missed, &lines]).await.map(|_| 0)?
        }
    };
    Ok(i32::unsigned_abs(written).into())
}

/// Gives the targets of a move the source's topics, and raises their epoch (the high bits of their fences) above `epoch`. `floors` is JSON
/// that has, for each forgotten topic or group, the fence below which its claims are invalid. Returns a description of a topic that still
/// differs.
pub async fn write_topics(targets: &[Session], topics: &str, floors: &str, epoch: i32) -> Result<Option<String>, Error> {
    let write = async |target: &Session| {
        let sql = "SELECT dedup.receive_topics_v1($1, $2, $3) /* dedup: reshard */";
        let differing: Option<String> = target.query_with_lock_retry(sql, &[&topics, &floors, &epoch]).await?.try_get(0)?;
        Ok::<_, Error>(differing.map(|topic| format!("topic {topic} differs in home {}", target.name)))
    };
    Ok(try_join_all(targets.iter().map(write)).await?.into_iter().flatten().next())
}
