//! Stores and reads statistics, on a connection that no request waits for.
//!
//! A failure has no effect on the home's availability. Errors are texts for the log.

use std::time::{Duration, Instant};

use deadpool_postgres::Client;
use dedup_core::HomeId;
use serde::de::DeserializeOwned;
use tokio_postgres::Row;

use super::figures::call_gauges;
use super::{HomeFigures, HomeStats, StatsHistory, StatsReport};
use crate::home::link::Lane;
use crate::postgres::calls::{one, unreadable};
use crate::postgres::{CallError, Identity, JsonText, TIMED_OUT};
use crate::{Homes, chain};

const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

impl Homes {
    /// Stores a report. After an error, it may have been stored.
    pub async fn record_stats(&self, home: HomeId, report: &StatsReport<'_>) -> Result<(), String> {
        let deadline = Instant::now() + RECORD_TIMEOUT;
        self.call(home, deadline, async |client, identity| Ok(call_record_stats(client, identity, report).await?.then_some(()))).await
    }

    /// Reads a home's statistics for periods that end now, each given in minutes.
    pub async fn stats(&self, home: HomeId, periods: &[i32], deadline: Instant) -> Result<HomeStats, String> {
        self.call(home, deadline, async |client, identity| call_stats(client, identity, periods).await).await
    }

    /// Reads the counts of these topics, or of all, over time.
    pub async fn stats_history(
        &self,
        home: HomeId,
        topics: Option<&[String]>,
        minutes: i32,
        deadline: Instant,
    ) -> Result<StatsHistory, String> {
        self.call(home, deadline, async |client, identity| call_stats_history(client, identity, topics, minutes).await).await
    }

    /// Reads the open claims and segments of a home in any region.
    pub async fn figures(&self, home: HomeId, deadline: Instant) -> Result<HomeFigures, String> {
        self.call(home, deadline, async |client, identity| call_gauges(client, identity).await).await
    }

    async fn call<T, F>(&self, home: HomeId, deadline: Instant, call: F) -> Result<T, String>
    where
        F: AsyncFnOnce(&Client, &Identity) -> Result<Option<T>, CallError>,
    {
        let home = self.get(home);
        let known = home.server.verified().filter(|_| home.rejection().is_none()).ok_or("the home is unavailable")?;
        let connection = tokio::time::timeout_at(deadline.into(), home.link.slot(Lane::Bulk).connection()).await;
        let connection = connection.map_err(|_| TIMED_OUT)?.map_err(|error| chain(&error))?;
        let result = match tokio::time::timeout_at(deadline.into(), call(connection.client(), &known.identity)).await {
            Ok(Ok(value)) => value.ok_or_else(|| "the database is another home".to_owned()),
            Ok(Err(error)) => Err(chain(&error)),
            Err(_) => Err(TIMED_OUT.to_owned()),
        };
        home.link.connections.done(&connection, result.is_ok());
        result.inspect_err(|error| tracing::debug!(home = %home.spec.name, error, "statistics call failed"))
    }
}

/// Stores a report. Returns false in the wrong home.
async fn call_record_stats(client: &Client, home: &Identity, report: &StatsReport<'_>) -> Result<bool, CallError> {
    let sql = "SELECT dedup.record_stats_v1($1, $2, $3, $4, $5, $6, $7) /* dedup: record stats */";
    let next_in_ms = i64::try_from(report.next_in.as_millis()).unwrap_or_default();
    let [health, series] =
        [serde_json::to_string(report.health), serde_json::to_string(report.series)].map(|json| json.expect("plain structs serialize"));
    let secret = home.secret_id.as_slice();
    let row = one(client, sql, &[&home.home_id, &secret, &report.process, &report.number, &next_in_ms, &health, &series]).await?;
    row.try_get(0).map_err(unreadable)
}

async fn call_stats(client: &Client, home: &Identity, periods: &[i32]) -> Result<Option<HomeStats>, CallError> {
    let sql = "SELECT dedup.stats_v1($1, $2, $3) /* dedup: stats */";
    parse(&one(client, sql, &[&home.home_id, &home.secret_id, &periods]).await?)
}

async fn call_stats_history(
    client: &Client,
    home: &Identity,
    topics: Option<&[String]>,
    minutes: i32,
) -> Result<Option<StatsHistory>, CallError> {
    let sql = "SELECT dedup.stats_history_v1($1, $2, $3, $4) /* dedup: stats history */";
    parse(&one(client, sql, &[&home.home_id, &home.secret_id, &topics, &minutes]).await?)
}

fn parse<T: DeserializeOwned>(row: &Row) -> Result<Option<T>, CallError> {
    Ok(row.try_get::<_, Option<JsonText<T>>>(0).map_err(unreadable)?.map(|json| json.0))
}
