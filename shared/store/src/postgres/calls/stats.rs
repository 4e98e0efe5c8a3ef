//! Stored verdict counts. The reads return `None` in the wrong home.

use deadpool_postgres::Client;
use serde::de::DeserializeOwned;
use tokio_postgres::Row;

use super::{Identity, one, unreadable};
use crate::postgres::JsonText;
use crate::postgres::outcome::CallError;
use crate::stats::{HomeStats, StatsHistory, StatsReport};

/// Stores a report. Returns false in the wrong home.
pub async fn call_record_stats(client: &Client, home: &Identity, report: &StatsReport<'_>) -> Result<bool, CallError> {
    let sql = "SELECT dedup.record_stats_v1($1, $2, $3, $4, $5, $6, $7) /* dedup: record stats */";
    let next_in_ms = i64::try_from(report.next_in.as_millis()).unwrap_or_default();
    let [health, series] =
        [serde_json::to_string(report.health), serde_json::to_string(report.series)].map(|json| json.expect("plain structs serialize"));
    let secret = home.secret_id.as_slice();
    let row = one(client, sql, &[&home.home_id, &secret, &report.process, &report.number, &next_in_ms, &health, &series]).await?;
    row.try_get(0).map_err(unreadable)
}

pub async fn call_stats(client: &Client, home: &Identity, periods: &[i32]) -> Result<Option<HomeStats>, CallError> {
    let sql = "SELECT dedup.stats_v1($1, $2, $3) /* dedup: stats */";
    parse(&one(client, sql, &[&home.home_id, &home.secret_id.as_slice(), &periods]).await?)
}

pub async fn call_stats_history(
    client: &Client,
    home: &Identity,
    topics: Option<&[String]>,
    minutes: i32,
) -> Result<Option<StatsHistory>, CallError> {
    let sql = "SELECT dedup.stats_history_v1($1, $2, $3, $4) /* dedup: stats history */";
    parse(&one(client, sql, &[&home.home_id, &home.secret_id.as_slice(), &topics, &minutes]).await?)
}

fn parse<T: DeserializeOwned>(row: &Row) -> Result<Option<T>, CallError> {
    Ok(row.try_get::<_, Option<JsonText<T>>>(0).map_err(unreadable)?.map(|json| json.0))
}
