//! Calls the SQL functions that change the layout: the set of segments (partitions of recent keys) and archives (of older keys) that
//! lookups search.
//!
//! A change is settled once the transactions that read the old layout have ended. The next change of that segment or archive must wait for
//! that; see `functions/janitor/settle.sql`.

use std::fmt;

use tokio_postgres::types::ToSql;

use super::connection::HomeConnection;
use super::error::TaskError;

/// How long a step waits for the transactions that read the old layout. A longer transaction postpones the next step.
pub(super) const READER_WAIT_MS: i32 = 1_000;

/// The result of one attempt to change the layout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Change {
    Applied,
    /// An open transaction is in the way.
    Blocked,
    /// The stored state does not allow the change. The string is the status that the SQL function returned.
    Rejected(String),
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Applied => "done",
            Self::Blocked => "postponed",
            Self::Rejected(status) => status,
        })
    }
}

/// Runs a statement that returns the status of a change.
pub(super) async fn change(home: &HomeConnection, sql: &str, params: &[&(dyn ToSql + Sync)]) -> Result<Change, TaskError> {
    Ok(match home.client.query_one(sql, params).await?.try_get(0)? {
        "begun" | "rotated" | "frozen" | "retired" | "published" | "dropped" => Change::Applied,
        "held" | "busy" => Change::Blocked,
        status => Change::Rejected(status.to_owned()),
    })
}

/// Makes lookups use a built archive.
pub(super) async fn publish(home: &HomeConnection, archive: i32) -> Result<Change, TaskError> {
    let change = change(home, "SELECT dedup.publish_v1($1) /* dedup: publish */", &[&archive]).await?;
    (home.failpoint)("publish.done");
    settle(home).await?;
    Ok(change)
}

/// Waits briefly for the transactions that read an old layout. Returns whether all changes are settled.
pub(super) async fn settle(home: &HomeConnection) -> Result<bool, TaskError> {
    let unsettled: i32 = home.client.query_one("SELECT dedup.settle_v1($1) /* dedup: settle */", &[&READER_WAIT_MS]).await?.try_get(0)?;
    (home.failpoint)("settle.done");
    Ok(unsettled == 0)
}
