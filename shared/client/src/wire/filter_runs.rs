//! Requests and responses with which `dedup filter` has the service remember its unfinished runs.

use serde::{Deserialize, Serialize};

/// A run's report about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RunReport {
    /// The run's id.
    pub run: String,
    /// The consumer group. `None` uses the group `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The run's state.
    pub state: RunState,
    /// Identifies its input.
    pub input: String,
    /// The number of the last line that it has checked.
    pub last_line: u64,
}

/// The state of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    /// It is about to record keys.
    Started,
    /// It is alive. This changes nothing if it has not started.
    Running,
    /// It has printed every line whose key it has recorded, or those lines are given up.
    Finished,
}

/// The unfinished runs of a topic and group.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Runs {
    /// The runs that have started and not finished.
    pub unfinished: Vec<UnfinishedRun>,
}

/// A run that has not finished.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct UnfinishedRun {
    /// The run's id.
    pub run: String,
    /// Milliseconds since its last report.
    pub silent_ms: u64,
    /// Identifies its input.
    pub input: String,
    /// It has checked at least up to this line.
    pub last_line: u64,
}
