//! Request and response bodies for the runs of `dedup filter`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A run's report about itself.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RunRequest {
    /// The run's id, 1–64 bytes.
    #[schema(min_length = 1)]
    pub run: String,
    /// Consumer group. Default: `default`.
    pub group: Option<String>,
    /// The run's state.
    pub state: RunStateValue,
    /// Identifies the run's input, in at most 64 bytes. It is stored when the run first starts.
    #[serde(default)]
    pub input: String,
    /// The number of the last line that the run has checked.
    #[serde(default)]
    pub last_line: i64,
}

/// The state of a run.
#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RunStateValue {
    /// The run is about to record keys. It is listed from now on.
    Started,
    /// The run is alive. This changes nothing if it is not listed.
    Running,
    /// The run has printed every line whose key it has recorded, or those lines are given up. It is no longer listed.
    Finished,
}

/// The unfinished runs of a topic and group.
#[derive(Debug, Serialize, ToSchema)]
pub struct RunsResponse {
    /// The runs that have started and not finished, and whose keys have neither expired nor been forgotten.
    pub unfinished: Vec<UnfinishedRunDetails>,
}

/// A run that has not finished.
#[derive(Debug, Serialize, ToSchema)]
pub struct UnfinishedRunDetails {
    /// The run's id.
    pub run: String,
    /// Time since its last report, in milliseconds.
    pub silent_ms: i64,
    /// The `input` with which it started.
    pub input: String,
    /// The highest `last_line` that it has reported.
    pub last_line: i64,
}
