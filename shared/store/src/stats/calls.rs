//! Stores and reads statistics, on a connection that no request waits for.
//!
//! A failure has no effect on the home's availability. Errors are texts for the log.

use std::time::{Duration, Instant};

use deadpool_postgres::Client;
use dedup_core::HomeId;

use super::{HomeStats, StatsHistory, StatsReport};
use crate::home::figures::SCAN;
use crate::postgres::calls::stats::{call_record_stats, call_stats, call_stats_history};
use crate::postgres::{CallError, Identity, call_gauges};
use crate::{HomeFigures, Homes, chain};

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
        self.call(home, deadline, async |client, identity| call_gauges(client, identity, SCAN).await).await
    }

    async fn call<T, F>(&self, home: HomeId, deadline: Instant, call: F) -> Result<T, String>
    where
        F: AsyncFnOnce(&Client, &Identity) -> Result<Option<T>, CallError>,
    {
        const TIMED_OUT: &str = "timed out waiting for Postgres";
        let home = self.get(home);
        let known = home.identity().filter(|_| home.rejection().is_none()).ok_or("the home is unavailable")?;
        let connection = tokio::time::timeout_at(deadline.into(), home.journal_line()).await;
        let connection = connection.map_err(|_| TIMED_OUT)?.map_err(|error| chain(&error))?;
        let result = match tokio::time::timeout_at(deadline.into(), call(connection.client(), &known.identity)).await {
            Ok(Ok(value)) => value.ok_or_else(|| "the database is another home".to_owned()),
            Ok(Err(error)) => Err(chain(&error)),
            Err(_) => Err(TIMED_OUT.to_owned()),
        };
        home.connections.done(&connection, result.is_ok());
        result.inspect_err(|error| tracing::debug!(home = %home.spec.name, error, "statistics call failed"))
    }
}
