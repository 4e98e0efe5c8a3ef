//! Listing, counting and acknowledging conflicts.

use deadpool_postgres::Client;
use tokio_postgres::Row;

use super::{Identity, one, unreadable};
use crate::fallback::types::{Acknowledgement, Conflict, ConflictQuery};
use crate::postgres::outcome::{CallError, classify};

/// Returns conflicts before an id, newest first.
pub async fn call_conflicts(
    client: &Client,
    who: &Identity,
    query: &ConflictQuery,
    before: i64,
    limit: i32,
) -> Result<Vec<Conflict>, CallError> {
    let sql = "SELECT c.* FROM unnest(coalesce($3::text[], '{NULL}')) t(name), dedup.conflicts_v1($1, $2, t.name, $4, $5, $6, $7, $8::int) c \
               ORDER BY c.id DESC LIMIT $8::int /* dedup: conflicts */";
    let ConflictQuery { topics, decided_in, since_ms, open } = query;
    let secret_id = who.secret_id.as_slice();
    let rows =
        client.query(sql, &[&who.home_id, &secret_id, topics, decided_in, since_ms, open, &before, &limit]).await.map_err(classify)?;
    rows.iter().map(|row| read_conflict(row).map_err(unreadable)).collect()
}

fn read_conflict(row: &Row) -> Result<Conflict, tokio_postgres::Error> {
    let (at, by): (Option<i64>, Option<String>) = (row.try_get("acknowledged_ms")?, row.try_get("acknowledged_by")?);
    Ok(Conflict {
        id: row.try_get("id")?,
        found_ms: row.try_get("found_ms")?,
        topic: row.try_get("topic")?,
        group: row.try_get("grp")?,
        key: row.try_get("key")?,
        sides: serde_json::from_str(row.try_get("sides")?).unwrap_or_default(),
        acknowledged: at.map(|at| (at, by.unwrap_or_default())),
        note: row.try_get("note")?,
    })
}

/// Counts the unacknowledged conflicts of some topics, up to 10,000.
pub async fn call_count_conflicts(client: &Client, topics: &[String]) -> Result<i64, CallError> {
    one(client, "SELECT dedup.count_open_conflicts_v1($1) /* dedup: count conflicts */", &[&topics]).await?.try_get(0).map_err(unreadable)
}

/// Acknowledges those of `ids` that belong to `topics` (`None`: to any topic). Returns each one's id and topic.
pub async fn call_acknowledge_ids(
    client: &Client,
    who: &Identity,
    ids: &[i64],
    topics: Option<&[String]>,
    by: Acknowledgement<'_>,
) -> Result<Vec<(i64, String)>, CallError> {
    let sql = "SELECT id, topic FROM dedup.acknowledge_ids_v1($1, $2, $3, $4, $5, $6) /* dedup: acknowledge */";
    let rows = client.query(sql, &[&who.home_id, &who.secret_id.as_slice(), &ids, &topics, &by.actor, &by.note]).await.map_err(classify)?;
    rows.iter().map(|row| Ok((row.try_get(0).map_err(unreadable)?, row.try_get(1).map_err(unreadable)?))).collect()
}

/// Acknowledges at most `limit` open conflicts of a topic that were found before `before_ms`. Returns how many.
pub async fn call_acknowledge_topic(
    client: &Client,
    who: &Identity,
    topic: &str,
    before_ms: i64,
    limit: i32,
    by: Acknowledgement<'_>,
) -> Result<i64, CallError> {
    let sql = "SELECT dedup.acknowledge_topic_v1($1, $2, $3, $4, $5, $6, $7) /* dedup: acknowledge */";
    let secret_id = who.secret_id.as_slice();
    one(client, sql, &[&who.home_id, &secret_id, &topic, &before_ms, &limit, &by.actor, &by.note]).await?.try_get(0).map_err(unreadable)
}
