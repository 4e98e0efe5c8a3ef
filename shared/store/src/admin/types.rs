//! The request and response types of operator actions.

use std::sync::Arc;

use dedup_core::{Fence, Group, HomeId, Outcome, StoredResult, Topic};
use uuid::Uuid;

use crate::propagation::RegionProgress;
use crate::topics::changes::SettingChanges;
use crate::topics::unfinished::Unfinished;

/// The state of a claim that has not been completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenState {
    /// Its lease is active.
    InProgress,
    /// Its lease has expired, and no other worker has taken over.
    Lapsed,
    /// Its work may have happened, and the topic holds it until it is verified or resolved.
    InDoubt,
    /// It has lapsed or was released, and the topic allows no further attempt.
    Exhausted,
    /// It was released, so the next claim is `first`.
    Released,
}

impl OpenState {
    /// All states.
    pub const ALL: [Self; 5] = [Self::InProgress, Self::Lapsed, Self::InDoubt, Self::Exhausted, Self::Released];

    /// Returns the state's name in the API and in SQL.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::InProgress => "in_progress",
            Self::Lapsed => "lapsed",
            Self::InDoubt => "in_doubt",
            Self::Exhausted => "exhausted",
            Self::Released => "released",
        }
    }

    /// Whether such a claim keeps its key from running.
    pub fn is_blocking(self) -> bool {
        matches!(self, Self::InProgress | Self::InDoubt | Self::Exhausted)
    }

    /// Parses a state's name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|s| s.as_str() == name)
    }
}

/// A claim that has not been completed.
#[derive(Debug, Clone)]
pub struct OpenClaim {
    /// The id of its record.
    pub digest: Uuid,
    /// Topic.
    pub topic: String,
    /// Consumer group.
    pub group: String,
    /// The key, unless the topic stores only hashes of keys.
    pub key: Option<String>,
    /// The name of the claiming worker.
    pub owner: Option<String>,
    /// Note of the last extension or release.
    pub note: Option<String>,
    /// The claim's state.
    pub state: OpenState,
    /// Whether the claim was released, as opposed to having an active or expired lease.
    pub released: bool,
    /// Fence of its grant.
    pub fence: Fence,
    /// The attempt number.
    pub attempt: i32,
    /// When the key got the verdict `first`, in ms. Like all times here, it is home time: the clock of the home's Postgres.
    pub first_seen_ms: i64,
    /// End of the window, ms.
    pub expires_ms: i64,
    /// End of the lease, or when it was released, ms.
    pub ends_ms: i64,
    /// Home time at which the claim was read, ms.
    pub at_ms: i64,
    /// Set while a consumer is verifying it.
    pub verification: Option<ActiveVerification>,
}

/// A consumer's lease to find out whether the work of a key in doubt happened.
#[derive(Debug, Clone, serde::Deserialize)]
pub struct ActiveVerification {
    /// The name of the verifying worker.
    pub owner: Option<String>,
    /// The name of its caller.
    pub caller: String,
    /// End of the lease, ms.
    #[serde(rename = "ends")]
    pub ends_ms: i64,
}

/// Selects claims.
#[derive(Debug, Clone, Copy)]
pub struct ClaimQuery<'a> {
    /// Their topics.
    pub topics: &'a [Topic],
    /// Their states.
    pub states: &'a [OpenState],
    /// Text that the note must contain, ignoring case.
    pub note: Option<&'a str>,
    /// Text that the name of the owner or the active verifier must contain, ignoring case.
    pub owner: Option<&'a str>,
    /// Their consumer group.
    pub group: Option<&'a str>,
}

/// A position in a home's list of claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenClaimCursor {
    /// The home's own number of the topic.
    pub topic_id: i32,
    /// Sorts the claims of a topic, oldest first.
    pub list_order: Uuid,
}

impl OpenClaimCursor {
    /// The start of the list.
    pub const START: Self = Self { topic_id: 0, list_order: Uuid::nil() };
}

/// One page of a home's open claims.
#[derive(Debug, Clone)]
pub struct OpenPage {
    /// In the home's order.
    pub claims: Vec<OpenClaim>,
    /// The position from which to read the next page, or `None` on the last page.
    pub next: Option<OpenClaimCursor>,
}

/// The outcome of a forced release or a resolve in one home.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClaimActionOutcome {
    /// The claim was released or resolved.
    Applied {
        /// Number of the last attempt.
        attempt: i32,
        /// That attempt's fence, which is no longer current.
        fence: Fence,
        /// That attempt's owner.
        owner: Option<String>,
        /// Whether an earlier request had already applied the action, so that this one changed nothing.
        replayed: bool,
    },
    /// The key's fence differs from the one that the operator passed.
    Changed,
    /// The key is held or running, and the operator has passed no fence for an action that needs one.
    FenceRequired,
    /// The action does not apply to this state: a resolve to an active lease, or a forced release to a key in doubt.
    Rejected {
        /// Whether the lease is a verifier's.
        is_verifying: bool,
    },
    /// The key has no open claim.
    NotOpen {
        /// The key's state: `absent`, `expired`, `done`, `released` or `issued`.
        state: String,
    },
}

/// The combined outcome of a forced release or a resolve in all homes that may have granted the key.
#[derive(Debug, Clone)]
pub struct ClaimActionResult {
    /// The outcome in the first home that had an open claim. The key's own home takes precedence.
    pub outcome: ClaimActionOutcome,
    /// That home, if it is not the key's own.
    pub decided_in: Option<HomeId>,
    /// Homes that did not respond or rejected the action. A claim there may still be open.
    pub incomplete: Vec<HomeId>,
}

/// An operator's decision about a claim that its owner can no longer finish.
#[derive(Debug, Clone)]
pub enum Resolution {
    /// The work has succeeded or failed permanently.
    Done {
        /// Whether the work succeeded.
        outcome: Outcome,
        /// The result that duplicates receive, and the hash of the whole result.
        result: Option<(Arc<StoredResult>, Uuid)>,
    },
    /// The key can be claimed again, starting from attempt 1.
    Retry,
}

impl Resolution {
    /// Returns its name in the API and in SQL.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Done { outcome, .. } => outcome.as_str(),
            Self::Retry => "retry",
        }
    }
}

/// An entry of the audit log.
#[derive(Debug, Clone)]
pub struct AuditEntry {
    /// Increases within one home.
    pub id: i64,
    /// Home time, ms.
    pub at_ms: i64,
    /// The caller who took the action.
    pub actor: String,
    /// The action, such as `forget` or `force-release`.
    pub action: String,
    /// Topic.
    pub topic: String,
    /// Group.
    pub group: String,
    /// Identifies the record without revealing its key.
    pub digest: Uuid,
    /// The reason that the caller gave.
    pub reason: String,
    /// What the action changed.
    pub details: AuditDetails,
}

/// What an audited action changed. Forgetting a key erases the owner and note of its entries.
#[derive(Debug, Clone, Default, serde::Deserialize)]
#[serde(default)]
pub struct AuditDetails {
    /// The owner of a claim that an operator ended.
    pub owner: Option<String>,
    /// Its note, which usually holds the error.
    pub note: Option<String>,
    /// Its attempt.
    pub attempt: Option<i32>,
    /// The changed settings of a topic.
    pub changes: SettingChanges,
}

/// An operator action on one record, with the actor and reason for the audit log.
#[derive(Debug, Clone, Copy)]
pub struct AdminAction<'a> {
    /// The caller, for the audit log.
    pub actor: &'a str,
    /// The reason, for the audit log.
    pub reason: &'a str,
    /// Topic of the record.
    pub topic: &'a Topic,
    /// Group of the record.
    pub group: &'a Group<'a>,
    /// The fence that the record must still have.
    pub fence: Option<Fence>,
    /// Whether a resolve may end an active lease, and a forget with a fence may remove a claim that blocks its key.
    pub force: bool,
}

/// The outcome of forgetting a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForgetOutcome {
    /// Its record was removed.
    Removed,
    /// It had no record.
    Absent,
    /// An earlier request has removed the record whose fence the operator passed.
    Replayed,
    /// Its fence differs from the one that the operator passed, or it has no record any more.
    Changed,
    /// It has a claim that blocks it, and the operator has passed `force` without a fence.
    FenceRequired,
    /// It has a claim in this state, which stays.
    Unfinished(OpenState),
}

/// The result of forgetting a key.
#[derive(Debug, Clone)]
pub struct Forgotten {
    /// The outcome in the key's home, or in the home that granted the key in its place.
    pub outcome: ForgetOutcome,
    /// The progress of each region's caches, sorted by region name.
    pub regions: Vec<RegionProgress>,
}

/// The result of forgetting a topic or group.
#[derive(Debug, Clone)]
pub struct ForgottenAll {
    /// How often the topic or group has been forgotten as a whole, or the topic recreated.
    pub generation: i64,
    /// Each home's name, and whether it has applied the forget. The others are retried in the background.
    pub homes: Vec<(String, bool)>,
    /// The progress of each region's caches, for the homes that have applied the forget.
    pub regions: Vec<RegionProgress>,
    /// The claims that no longer block their keys.
    pub freed: Unfinished,
}

/// A job that forgets the keys that were first seen in a time range.
#[derive(Debug, Clone)]
pub struct JobSpec {
    /// Chosen by the caller, so that a retry does not start a second job.
    pub id: Uuid,
    /// Topic.
    pub topic: Topic,
    /// The group, or `None` for all groups.
    pub group: Option<String>,
    /// The inclusive start of the range, in ms.
    pub from_ms: i64,
    /// The exclusive end of the range, in ms.
    pub to_ms: i64,
    /// Whether to only count the keys.
    pub dry_run: bool,
}

/// The outcome of starting a job in one home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobStarted {
    /// The job was queued, now or by an earlier request.
    Queued,
    /// The home has no such topic (yet).
    NoTopic,
    /// The topic does not store its keys in readable form, which a job needs to find the topic's records.
    KeysNotKept,
    /// A job with this id exists, but has different parameters.
    Differs,
}

/// A job's progress in one home.
#[derive(Debug, Clone)]
pub struct JobView {
    /// The job's parameters.
    pub spec: JobSpec,
    /// `queued`, `running` or `done`.
    pub state: String,
    /// The number of records scanned.
    pub scanned: i64,
    /// How many of those matched. Unless it is a dry run, they were forgotten.
    pub matched: i64,
    /// Claims in the range that were skipped, because they block their keys.
    pub unfinished: i64,
    /// Archived keys that were skipped, because they may be outside the range.
    pub undated: i64,
    /// Home time of the job's creation, ms.
    pub created_ms: i64,
    /// Home time of the latest progress, ms.
    pub changed_ms: i64,
}

impl JobView {
    /// Returns whether the job has these parameters. A home caps the end of the range at the job's creation time.
    #[must_use]
    pub fn has_spec(&self, expected: &JobSpec) -> bool {
        let spec = &self.spec;
        (&spec.topic, &spec.group, spec.from_ms, spec.dry_run) == (&expected.topic, &expected.group, expected.from_ms, expected.dry_run)
            && spec.to_ms == expected.to_ms.min(self.created_ms + 1)
    }
}
