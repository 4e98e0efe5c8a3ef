//! Stores and reads statistics, on connections that carry no checks or claims.

use std::time::{Duration, Instant};

use dedup_core::HomeId;

use super::{HomeStats, StatsHistory, StatsReport};
use crate::postgres::calls::stats::{call_record_stats, call_stats, call_stats_history};
use crate::{Homes, Rejection, chain};

const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

impl Homes {
    /// Stores a report. A failure has no effect on the home's availability.
    ///
    /// # Errors
    /// The cause, for the log. The report may have been stored.
    pub async fn record_stats(&self, home: HomeId, report: &StatsReport<'_>) -> Result<(), String> {
        let home = self.get(home);
        let known = home.identity().filter(|_| home.rejection().is_none()).ok_or("the home is unavailable")?;
        let connection = home.journal_line().await.map_err(|error| chain(&error))?;
        let result = match tokio::time::timeout(RECORD_TIMEOUT, call_record_stats(connection.client(), &known.identity, report)).await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false)) => Err("the database is another home".to_owned()),
            Ok(Err(error)) => Err(chain(&error)),
            Err(_) => Err("timed out waiting for Postgres".to_owned()),
        };
        home.connections.done(&connection, result.is_ok());
        result
    }

    /// Reads a home's statistics for periods that end now, each given in minutes.
    pub async fn stats(&self, home: HomeId, periods: &[i32], deadline: Instant) -> Result<HomeStats, Rejection> {
        let home = self.get(home);
        let stats = home.direct(deadline, async |client, identity| call_stats(client, identity, periods).await).await?;
        stats.ok_or_else(|| home.other_home())
    }

    /// Reads the counts of these topics, or of all, over time.
    pub async fn stats_history(
        &self,
        home: HomeId,
        topics: Option<&[String]>,
        minutes: i32,
        deadline: Instant,
    ) -> Result<StatsHistory, Rejection> {
        let home = self.get(home);
        let history = home.direct(deadline, async |client, identity| call_stats_history(client, identity, topics, minutes).await).await?;
        history.ok_or_else(|| home.other_home())
    }
}
