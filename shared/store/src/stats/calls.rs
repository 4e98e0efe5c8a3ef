//! Stores and reads statistics, on a connection that no request waits for.
//!
//! A failure has no effect on the home's availability. Errors are messages for the log.

use std::time::{Duration, Instant};

use deadpool_postgres::Client;
use dedup_core::HomeId;
use serde::de::DeserializeOwned;

use super::figures::{COUNTED_MAX, call_gauges};
use super::{DuplicateAges, HomeGauges, HomeStats, StatsHistory, StatsReport};
use crate::home::Homes;
use crate::home::link::Lane;
use crate::postgres::calls::{Params, scalar};
use crate::postgres::{CallError, Identity, JsonText, ServerStatus, TIMED_OUT, call_server_status};
use crate::tools::chain::chain;

const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

impl Homes {
    /// Stores an instance's health and its verdict counts since its last report. After an error, they may still have been stored.
    pub async fn record_stats(&self, home: HomeId, report: &StatsReport<'_>) -> Result<(), String> {
        let sql = "SELECT dedup.record_stats_v1($1, $2, $3, $4, $5, $6, $7) /* dedup: record stats */";
        let next_in_ms = i64::try_from(report.next_in.as_millis()).unwrap_or_default();
        let [health, series] =
            [serde_json::to_string(report.health), serde_json::to_string(report.series)].map(|json| json.expect("plain structs serialize"));
        let params: Params<'_> = &[&report.process, &report.number, &next_in_ms, &health, &series];
        let record = async |client: &_, identity: &Identity| Ok(scalar::<bool>(client, sql, &identity.with(params)).await?.then_some(()));
        self.call(home, Instant::now() + RECORD_TIMEOUT, record).await
    }

    /// Reads a home's statistics for periods that end now, each given in minutes.
    pub async fn stats(&self, home: HomeId, periods: &[i32], deadline: Instant) -> Result<HomeStats, String> {
        self.read_json(home, deadline, "SELECT dedup.stats_v1($1, $2, $3) /* dedup: stats */", &[&periods]).await
    }

    /// Reads the counts of these topics, or of all, over the last `minutes`.
    pub async fn stats_history(
        &self,
        home: HomeId,
        topics: Option<&[String]>,
        minutes: i32,
        deadline: Instant,
    ) -> Result<StatsHistory, String> {
        self.read_json(home, deadline, "SELECT dedup.stats_history_v1($1, $2, $3, $4) /* dedup: stats history */", &[&topics, &minutes])
            .await
    }

    /// Reads the ages of a topic's duplicates in the last `minutes`.
    pub async fn duplicate_ages(&self, home: HomeId, topic: &str, minutes: i32, deadline: Instant) -> Result<DuplicateAges, String> {
        self.read_json(home, deadline, "SELECT dedup.duplicate_ages_v1($1, $2, $3, $4) /* dedup: duplicate ages */", &[&topic, &minutes])
            .await
    }

    /// Reads the state of a home's janitor, standbys and WAL archive.
    pub async fn server_status(&self, home: HomeId, deadline: Instant) -> Result<ServerStatus, String> {
        let durability = self.get(home).durability;
        self.call(home, deadline, async |client, identity| call_server_status(client, identity, durability).await).await
    }

    /// Reads the gauges of a home in any region: its size and its counts of open claims.
    pub async fn figures(&self, home: HomeId, deadline: Instant) -> Result<HomeGauges, String> {
        self.call(home, deadline, async |client, identity| call_gauges(client, identity, COUNTED_MAX).await).await
    }

    async fn read_json<T: DeserializeOwned>(&self, home: HomeId, deadline: Instant, sql: &str, params: Params<'_>) -> Result<T, String> {
        let JsonText(value) = self.call(home, deadline, async |client, identity| scalar(client, sql, &identity.with(params)).await).await?;
        Ok(value)
    }

    async fn call<T, F>(&self, home: HomeId, deadline: Instant, call: F) -> Result<T, String>
    where
        F: AsyncFnOnce(&Client, &Identity) -> Result<Option<T>, CallError>,
    {
        let home = self.get(home);
        let server = home.server.verified().filter(|_| home.rejection().is_none()).ok_or("the home is unavailable")?;
        let connection = tokio::time::timeout_at(deadline.into(), home.link.slot(Lane::Bulk).connection()).await;
        let connection = connection.map_err(|_| TIMED_OUT)?.map_err(|error| chain(&error))?;
        let result = match tokio::time::timeout_at(deadline.into(), call(connection.client(), &server.identity)).await {
            Ok(Ok(value)) => value.ok_or_else(|| "the database is another home".to_owned()),
            Ok(Err(error)) => Err(chain(&error)),
            Err(_) => Err(TIMED_OUT.to_owned()),
        };
        home.link.connections.done(&connection, result.is_ok());
        result.inspect_err(|error| tracing::debug!(home = %home.spec.name, error, "statistics call failed"))
    }
}
