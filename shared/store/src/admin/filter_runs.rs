//! Stores and lists the unfinished runs of `dedup filter`; see `functions/admin/filter_runs.sql`.

use std::sync::Arc;
use std::time::Instant;

use dedup_core::{Group, TopicPolicy};
use futures_util::future::join_all;
use tokio_postgres::Row;

use super::Admin;
use crate::home::Home;
use crate::postgres::calls::{Params, from_row};
use crate::rejection::Rejection;

/// What a run reports about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunState {
    /// It is about to record keys.
    Started,
    /// It is alive. This changes nothing if it has not started.
    Running,
    /// It has printed every line whose key it has recorded.
    Finished,
}

/// A run's report.
#[derive(Debug)]
pub struct RunReport<'a> {
    /// The topic of its keys.
    pub policy: &'a TopicPolicy,
    /// The group of its keys.
    pub group: &'a Group<'a>,
    /// Its id.
    pub run: &'a str,
    /// Its state.
    pub state: RunState,
    /// Identifies its input. Only the first report that starts the run stores this.
    pub input: &'a str,
    /// The last line that it has checked.
    pub last_line: i64,
}

/// A run that has started and not finished.
#[derive(Debug, Clone)]
pub struct UnfinishedRun {
    /// Its id.
    pub run: String,
    /// The time since its last report.
    pub silent_ms: i64,
    /// Identifies its input.
    pub input: String,
    /// The highest line that it has reported.
    pub last_line: i64,
}

impl Admin {
    /// Stores the report, and returns the unfinished runs of its topic and group. A run is added to this region's first home, which must
    /// respond. The other homes have the runs of other regions, and are skipped while they are unreachable.
    pub async fn report_run(&self, report: &RunReport<'_>, deadline: Instant) -> Result<Vec<UnfinishedRun>, Rejection> {
        let (homes, RunReport { policy, group, run, state, input, last_line }) = (&self.tiers.homes, report);
        let own = homes.own().chain(homes.iter()).next().map(|home| home.id);
        let generation = policy.generation + policy.groups.get(group.as_str()).copied().unwrap_or_default();
        let call = async |home: &Arc<Home>| {
            let is_own = Some(home.id) == own;
            let state = match state {
                RunState::Started if is_own => "started",
                RunState::Started | RunState::Running => "running",
                RunState::Finished => "finished",
            };
            let sql = "SELECT * FROM dedup.report_run_v1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10) /* dedup: filter run */";
            let params: Params<'_> =
                &[&policy.topic.as_str(), &group.as_str(), run, &state, input, last_line, &generation, &policy.window.to_stored()];
            let runs =
                home.query(deadline, sql, params, |row: &Row| Ok(from_row!(row, UnfinishedRun { run, silent_ms, input, last_line }))).await;
            if is_own { runs } else { Ok(runs.unwrap_or_default()) }
        };
        Ok(join_all(homes.iter().map(call)).await.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
    }
}
