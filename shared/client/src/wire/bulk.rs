//! Requests and responses for forgetting keys in bulk. To forget a key is to delete its record, so that it gets `first` again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A request to forget all keys of a topic or of one consumer group.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ForgetAll {
    /// The consumer group to forget. `None` selects all groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The reason, for the audit log.
    pub reason: String,
    /// The maximum number of unfinished claims (in progress, in doubt or out of attempts) that may be forgotten. `None` means 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub free_unfinished: Option<u32>,
    /// Counts the unfinished claims without changing anything.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The number of unfinished claims, which block their keys, by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Unfinished {
    /// Claims with an active lease.
    pub in_progress: u64,
    /// Claims whose work may or may not have happened, on a topic with `on_failure: hold`.
    pub in_doubt: u64,
    /// Claims with no attempts left.
    pub exhausted: u64,
}

impl Unfinished {
    /// Returns the sum over all states.
    #[must_use]
    pub fn total(self) -> u64 {
        self.in_progress + self.in_doubt + self.exhausted
    }
}

/// The result of forgetting a topic's or group's keys.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ForgottenAll {
    /// The new generation of the topic or group: a counter that each such request raises. Keys of earlier generations are ignored.
    pub generation: i64,
    /// The status per home: `applied`, or `pending` if the service is still retrying.
    pub homes: BTreeMap<String, String>,
    /// The status per region: `done`, or `pending` if its caches have not been cleared yet.
    pub regions: BTreeMap<String, String>,
    /// Per region, the instances that are out of contact. They may return `duplicate` from their caches until they reconnect.
    pub unheard: BTreeMap<String, Vec<String>>,
    /// The unfinished claims that the request has forgotten, or would forget in a dry run.
    pub unfinished: Unfinished,
}

/// A request to forget the keys that were first seen in a time range.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ForgetJob {
    /// A UUID that makes the request idempotent. If `None`, the service generates one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job_id: Option<String>,
    /// The consumer group to forget. `None` selects all groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The inclusive start of the range, in RFC 3339. `None` means no lower bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The exclusive end of the range, in RFC 3339. `None` means the time at which the job is created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Counts the matching keys without forgetting them.
    pub dry_run: bool,
    /// The reason, for the audit log.
    pub reason: String,
}

/// A newly created job.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct JobStarted {
    /// The job's id.
    pub job_id: String,
    /// The status per home: `queued`, or `unreached` (retry with the same `job_id`).
    pub homes: BTreeMap<String, String>,
}

/// The progress of a job.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Job {
    /// The job's id.
    pub job_id: String,
    /// Whether the job is done in all homes.
    pub done: bool,
    /// The progress in each home.
    pub homes: BTreeMap<String, JobInHome>,
}

/// The progress of a job in one home.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct JobInHome {
    /// `queued`, `running`, `done`, `absent` (the home was unreachable when the job was created) or `unreached` (it is unreachable now).
    pub state: String,
    /// The number of records scanned.
    pub looked: u64,
    /// The number of records that matched. They were forgotten, unless the job is a dry run.
    pub matched: u64,
    /// Keys in the range that stay, because they are in progress, in doubt or exhausted.
    pub unfinished: u64,
    /// Keys that stay because they are in an archive (the compact store of older keys) whose period is only partly in the range.
    pub undated: u64,
}
