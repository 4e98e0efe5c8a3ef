//! Lists, counts and acknowledges the conflicts of one home.
//!
//! A conflict arises when a key was granted twice, because a fallback home decided it without reaching the key's own home.

use std::time::Instant;

use dedup_core::{Digest, Fence, HomeId};
use serde::Deserialize;
use tokio_postgres::Row;

use super::Fallbacks;
use crate::home::link::Lane;
use crate::postgres::calls::{Params, from_row, scalar};
use crate::rejection::Rejection;

/// Two overlapping grants of one key.
#[derive(Debug, Clone)]
pub struct Conflict {
    /// Increases within one home.
    pub id: i64,
    /// When it was found, by the home's clock.
    pub found_ms: i64,
    /// Topic.
    pub topic: String,
    /// Group.
    pub group: String,
    /// The key, unless the topic stores only hashes of keys.
    pub key: Option<String>,
    /// Both grants, the valid one first.
    pub sides: Vec<Granted>,
    /// When it was acknowledged, in ms, and by which caller.
    pub acknowledged: Option<(i64, String)>,
    /// That caller's note.
    pub note: Option<String>,
}

/// One side of a conflict, as of when it was found.
#[derive(Debug, Clone, Deserialize)]
pub struct Granted {
    /// The home that granted the key.
    pub decided_in: String,
    /// Its fence.
    #[serde(deserialize_with = "fence")]
    pub fence: Fence,
    /// `done`, `in_progress` or `released`.
    pub state: String,
    /// Whether the work failed permanently.
    pub failed: bool,
    /// When it was granted, ms.
    #[serde(rename = "first_seen")]
    pub first_seen_ms: i64,
    /// End of the lease, completion or release, by state, ms.
    #[serde(rename = "ends")]
    pub ends_ms: i64,
    /// The owner of the claim.
    pub owner: Option<String>,
}

fn fence<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Fence, D::Error> {
    i64::deserialize(from).map(Fence)
}

/// Which conflicts to list.
#[derive(Debug, Clone, Default)]
pub struct ConflictQuery {
    /// Only these topics, or all if `None`.
    pub topics: Option<Vec<String>>,
    /// Only conflicts with a grant from this home.
    pub decided_in: Option<String>,
    /// Only conflicts found since this time.
    pub since_ms: i64,
    /// Only unacknowledged conflicts.
    pub open: bool,
    /// Only the conflicts of the key with this digest.
    pub record: Option<Digest>,
}

/// Who acknowledges conflicts, and why.
#[derive(Debug, Clone, Copy)]
pub struct Acknowledgement<'a> {
    /// The caller's name.
    pub actor: &'a str,
    /// A note for other operators.
    pub note: Option<&'a str>,
}

impl Fallbacks {
    /// Returns the conflicts with ids below `before`, newest first.
    pub async fn conflicts(
        &self,
        home: HomeId,
        query: &ConflictQuery,
        before: i64,
        limit: i32,
        deadline: Instant,
    ) -> Result<Vec<Conflict>, Rejection> {
        let sql = "SELECT c.* FROM unnest(coalesce($3::text[], '{NULL}')) t(name),
                                   dedup.conflicts_v1($1, $2, t.name, $4, $5, $6, $7, $8::int, $9) c
                    ORDER BY c.id DESC LIMIT $8::int /* dedup: conflicts */";
        let ConflictQuery { topics, decided_in, since_ms, open, record } = query;
        let record = record.map(|digest| digest.0);
        self.homes.get(home).query(deadline, sql, &[topics, decided_in, since_ms, open, &before, &limit, &record], read_conflict).await
    }

    /// Counts the unacknowledged conflicts of some topics, up to 10,000.
    pub async fn count_conflicts(&self, home: HomeId, topics: &[String], deadline: Instant) -> Result<i64, Rejection> {
        let sql = "SELECT dedup.count_open_conflicts_v1($1) /* dedup: count conflicts */";
        self.homes.get(home).direct(deadline, async |client, _| scalar(client, sql, &[&topics]).await).await
    }

    /// Acknowledges those of `ids` that belong to `topics` (`None`: to any topic). Returns each one's id and topic.
    pub async fn acknowledge_ids(
        &self,
        home: HomeId,
        ids: &[i64],
        topics: Option<&[String]>,
        by: Acknowledgement<'_>,
        deadline: Instant,
    ) -> Result<Vec<(i64, String)>, Rejection> {
        let sql = "SELECT id, topic FROM dedup.acknowledge_ids_v1($1, $2, $3, $4, $5, $6) /* dedup: acknowledge */";
        let read = |row: &Row| Ok((row.try_get(0)?, row.try_get(1)?));
        self.homes.get(home).query(deadline, sql, &[&ids, &topics, &by.actor, &by.note], read).await
    }

    /// Acknowledges at most `limit` open conflicts of a topic that were found before `before_ms`. Returns how many.
    pub async fn acknowledge_topic(
        &self,
        home: HomeId,
        topic: &str,
        before_ms: i64,
        limit: i32,
        by: Acknowledgement<'_>,
        deadline: Instant,
    ) -> Result<i64, Rejection> {
        let sql = "SELECT dedup.acknowledge_topic_v1($1, $2, $3, $4, $5, $6, $7) /* dedup: acknowledge */";
        let params: Params<'_> = &[&topic, &before_ms, &limit, &by.actor, &by.note];
        self.homes.get(home).query_one(Lane::Operators, deadline, sql, params, |row| row.try_get(0).map(Some)).await
    }
}

fn read_conflict(row: &Row) -> Result<Conflict, tokio_postgres::Error> {
    let (at, by): (Option<i64>, Option<String>) = (row.try_get("acknowledged_ms")?, row.try_get("acknowledged_by")?);
    let (group, sides) = (row.try_get("grp")?, serde_json::from_str(row.try_get("sides")?).unwrap_or_default());
    Ok(from_row!(row, Conflict { id, found_ms, topic, key, note; group, sides, acknowledged: at.map(|at| (at, by.unwrap_or_default())) }))
}
