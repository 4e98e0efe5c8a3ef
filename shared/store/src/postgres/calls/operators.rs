//! Calls that operators cause: open claims, forced releases, the audit, and what gauges show.

use deadpool_postgres::Client;
use dedup_core::{Digest, Fence};
use tokio_postgres::Row;

use super::rows::array;
use super::{Identity, unreadable};
use crate::admin::figures::{HomeFigures, SegmentFigures, SqlVerdicts};
use crate::admin::types::{AdminAction, AuditEntry, Ended, OpenAt, OpenClaim, OpenPage, OpenState, Resolution};
use crate::postgres::outcome::{CallError, classify};

/// What to list.
pub struct OpenQuery<'a> {
    pub topics: &'a [&'a str],
    pub states: &'a [OpenState],
    pub after: OpenAt,
    pub limit: i32,
    /// Texts to look at, at most.
    pub scan: i32,
}

/// A page of open claims; `None`: another home answered.
pub async fn call_open_claims(client: &Client, who: &Identity, query: &OpenQuery<'_>) -> Result<Option<OpenPage>, CallError> {
    let states: Vec<&str> = query.states.iter().map(|s| s.as_str()).collect();
    let row = client
        .query_one(
            "SELECT * FROM dedup.open_claims_v1($1, $2, $3, $4, $5, $6, $7, $8) /* dedup: open claims */",
            &[
                &who.home_id,
                &who.secret_id.as_slice(),
                &query.topics,
                &states,
                &query.after.topic_id,
                &query.after.digest,
                &query.limit,
                &query.scan,
            ],
        )
        .await
        .map_err(classify)?;
    read_open(&row).map_err(unreadable)
}

fn read_open(row: &Row) -> Result<Option<OpenPage>, tokio_postgres::Error> {
    if row.try_get::<_, &str>("status")? != "ok" {
        return Ok(None);
    }
    let at_ms: i64 = row.try_get("home_ms")?;
    let topic: Vec<String> = array(row, "topic")?;
    let group: Vec<String> = array(row, "grp")?;
    let key: Vec<Option<String>> = array(row, "key")?;
    let owner: Vec<Option<String>> = array(row, "owner")?;
    let note: Vec<Option<String>> = array(row, "note")?;
    let state: Vec<String> = array(row, "state")?;
    let fence: Vec<i64> = array(row, "fence")?;
    let first_seen: Vec<i64> = array(row, "first_seen")?;
    let expires: Vec<i64> = array(row, "expires")?;
    let ends: Vec<i64> = array(row, "ends")?;
    let meta: Vec<i32> = array(row, "meta")?;
    let texts = topic.into_iter().zip(group).zip(key).zip(owner).zip(note);
    let claim = |(i, ((((topic, group), key), owner), note))| {
        Some(OpenClaim {
            topic,
            group,
            key,
            owner,
            note,
            state: OpenState::parse(state.get(i).map(String::as_str)?)?,
            fence: Fence(*fence.get(i)?),
            released: *meta.get(i)? & 7 == 4,
            attempt: *meta.get(i)? >> 8,
            first_seen_ms: *first_seen.get(i)?,
            expires_ms: *expires.get(i)?,
            ends_ms: *ends.get(i)?,
            at_ms,
        })
    };
    let claims = texts.enumerate().filter_map(claim).collect();
    let next = match (row.try_get("at_topic")?, row.try_get("at_digest")?) {
        (Some(topic_id), Some(digest)) => Some(OpenAt { topic_id, digest }),
        _ => None,
    };
    Ok(Some(OpenPage { claims, next }))
}

/// Ends an open claim of whoever holds it; `None`: another home answered.
pub async fn call_force_release(
    client: &Client,
    who: &Identity,
    digest: Digest,
    action: &AdminAction<'_>,
) -> Result<Option<Ended>, CallError> {
    let row = client
        .query_one(
            "SELECT * FROM dedup.force_release_v1($1, $2, $3, $4, $5, $6, $7) /* dedup: force release */",
            &[
                &who.home_id,
                &who.secret_id.as_slice(),
                &digest.0,
                &action.actor,
                &action.topic.as_str(),
                &action.group.as_str(),
                &action.reason,
            ],
        )
        .await
        .map_err(classify)?;
    read_ended(&row).map_err(unreadable)
}

fn read_ended(row: &Row) -> Result<Option<Ended>, tokio_postgres::Error> {
    if row.try_get::<_, &str>("status")? != "ok" {
        return Ok(None);
    }
    Ok(Some(match row.try_get("outcome")? {
        "not-open" => Ended::NotOpen { state: row.try_get("state")? },
        _ => Ended::Ended { attempt: row.try_get("attempt")?, fence: Fence(row.try_get("fence")?), owner: row.try_get("owner")? },
    }))
}

/// Says what became of a record that is not done; `None`: another home answered.
pub async fn call_resolve(
    client: &Client,
    who: &Identity,
    digest: Digest,
    how: &Resolution,
    action: &AdminAction<'_>,
) -> Result<Option<Ended>, CallError> {
    let (word, result) = match how {
        Resolution::Done { outcome, result } => (outcome.as_str(), result.as_ref()),
        Resolution::Retry => ("retry", None),
    };
    let (hash, result) = (result.map(|(_, hash)| *hash), result.map(|(result, _)| result));
    let sql = "SELECT * FROM dedup.resolve_v1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14) /* dedup: resolve */";
    let row = client
        .query_one(
            sql,
            &[
                &who.home_id,
                &who.secret_id.as_slice(),
                &digest.0,
                &word,
                &hash,
                &result.and_then(|r| r.status).map(i32::from),
                &result.is_some_and(|r| r.omitted),
                &result.and_then(|r| r.media_type.as_deref()),
                &result.map_or("{}", |r| r.headers.as_str()),
                &result.and_then(|r| r.body.as_deref()),
                &action.actor,
                &action.topic.as_str(),
                &action.group.as_str(),
                &action.reason,
            ],
        )
        .await
        .map_err(classify)?;
    read_ended(&row).map_err(unreadable)
}

/// Deeds before an id, newest first.
pub async fn call_audit(
    client: &Client,
    who: &Identity,
    topics: Option<&[String]>,
    before: i64,
    limit: i32,
) -> Result<Vec<AuditEntry>, CallError> {
    let rows = client
        .query(
            "SELECT id, at_ms, actor, action, topic, grp, digest, reason \
             FROM unnest(coalesce($3::text[], '{NULL}')) t(name), dedup.audit_v1($1, $2, t.name, $4, $5::int) \
             ORDER BY id DESC LIMIT $5::int /* dedup: audit */",
            &[&who.home_id, &who.secret_id.as_slice(), &topics, &before, &limit],
        )
        .await
        .map_err(classify)?;
    rows.iter().map(|row| read_deed(row).map_err(unreadable)).collect()
}

fn read_deed(row: &Row) -> Result<AuditEntry, tokio_postgres::Error> {
    Ok(AuditEntry {
        id: row.try_get(0)?,
        at_ms: row.try_get(1)?,
        actor: row.try_get(2)?,
        action: row.try_get(3)?,
        topic: row.try_get(4)?,
        group: row.try_get(5)?,
        digest: row.try_get(6)?,
        reason: row.try_get(7)?,
    })
}

/// What gauges show of a home; `None`: another home answered. `scan`: claim texts to look at, at most.
pub async fn call_gauges(client: &Client, who: &Identity, scan: i32) -> Result<Option<HomeFigures>, CallError> {
    let sql = "SELECT * FROM dedup.gauges_v3($1, $2, $3) /* dedup: gauges */";
    let gauges = async { client.query_one(&client.prepare_cached(sql).await?, &[&who.home_id, &who.secret_id.as_slice(), &scan]).await };
    let sql = "SELECT * FROM dedup.sql_verdicts_v1() /* dedup: gauges */";
    let verdicts = async { client.query(&client.prepare_cached(sql).await?, &[]).await };
    // Pipelined, because the home may be distant.
    let (row, verdicts) = tokio::try_join!(gauges, verdicts).map_err(classify)?;
    read_gauges(&row, &verdicts).map_err(unreadable)
}

fn read_sql_verdicts(row: &Row) -> Result<SqlVerdicts, tokio_postgres::Error> {
    let (topic, deleted) = (row.try_get("topic")?, row.try_get("deleted")?);
    Ok(SqlVerdicts { topic, deleted, first: row.try_get("first")?, duplicate: row.try_get("duplicate")? })
}

fn read_gauges(row: &Row, verdicts: &[Row]) -> Result<Option<HomeFigures>, tokio_postgres::Error> {
    if row.try_get::<_, &str>("status")? != "ok" {
        return Ok(None);
    }
    let (states, segments): (Vec<String>, Vec<i64>) = (array(row, "state")?, array(row, "segments")?);
    let (rows, bytes): (Vec<i64>, Vec<i64>) = (array(row, "seg_rows")?, array(row, "seg_bytes")?);
    let by_state = states.into_iter().zip(segments).zip(rows).zip(bytes);
    let number = |name: &str| row.try_get::<_, Option<i64>>(name).map(Option::unwrap_or_default);
    Ok(Some(HomeFigures {
        database_bytes: number("database_bytes")?,
        segments: by_state.map(|(((state, segments), rows), bytes)| SegmentFigures { state, segments, rows, bytes }).collect(),
        open_segment_ms: number("open_segment_ms")?,
        layout_wait_ms: number("layout_wait_ms")?,
        in_progress: number("in_progress")?,
        lapsed: number("lapsed")?,
        in_doubt: number("in_doubt")?,
        exhausted: number("exhausted")?,
        oldest_claim_ms: number("oldest_ms")?,
        claims_by_topic: serde_json::from_str(row.try_get("by_topic")?).unwrap_or_default(),
        sql_verdicts: verdicts.iter().map(read_sql_verdicts).collect::<Result<_, _>>()?,
    }))
}
