//! What operators ask of a home, and what it answers.

use std::sync::Arc;

use dedup_core::{Fence, Group, HomeId, Outcome, StoredResult, Topic};
use uuid::Uuid;

use crate::spread::Spread;
use crate::topics::changes::SettingChanges;
use crate::topics::unfinished::Unfinished;

/// How a claim that is not done stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenState {
    /// Its lease is alive.
    InProgress,
    /// Its lease is over and nobody has taken over.
    Lapsed,
    /// Its lease is over, and its topic wants somebody to decide what became of it.
    InDoubt,
    /// Lapsed or given back, and its topic allows no further attempt.
    Exhausted,
    /// Given back; the next claim is `first`.
    Released,
}

impl OpenState {
    /// All of them.
    pub const ALL: [Self; 5] = [Self::InProgress, Self::Lapsed, Self::InDoubt, Self::Exhausted, Self::Released];

    /// Its word in the API and in the home.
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

    /// The state of a word.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|s| s.as_str() == word)
    }
}

/// A claim that is not done.
#[derive(Debug, Clone)]
pub struct OpenClaim {
    /// The id of its record.
    pub digest: Uuid,
    /// Topic.
    pub topic: String,
    /// Consumer group.
    pub group: String,
    /// The key, where the topic keeps it.
    pub key: Option<String>,
    /// Who claimed.
    pub owner: Option<String>,
    /// Note of the last extension or release.
    pub note: Option<String>,
    /// How it stands.
    pub state: OpenState,
    /// It was given back; else its lease is alive or over.
    pub released: bool,
    /// Fence of its grant.
    pub fence: Fence,
    /// Its number.
    pub attempt: i32,
    /// Home time of the grant, ms.
    pub first_seen_ms: i64,
    /// End of the window, ms.
    pub expires_ms: i64,
    /// End of the lease, or when it was released, ms.
    pub ends_ms: i64,
    /// Home time of the look, ms.
    pub at_ms: i64,
}

/// Selects claims.
#[derive(Debug, Clone, Copy)]
pub struct ClaimQuery<'a> {
    /// Their topics.
    pub topics: &'a [Topic],
    /// Their states.
    pub states: &'a [OpenState],
    /// Text that the note must contain, in any case.
    pub note: Option<&'a str>,
    /// The same for the owner.
    pub owner: Option<&'a str>,
}

/// A position in a home's list of claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenAt {
    /// The home's own number of the topic.
    pub topic_id: i32,
    /// Sorts the claims of a topic, oldest first.
    pub list_order: Uuid,
}

impl OpenAt {
    /// Before everything.
    pub const START: Self = Self { topic_id: 0, list_order: Uuid::nil() };
}

/// Some open claims of one home.
#[derive(Debug, Clone)]
pub struct OpenPage {
    /// In the home's order.
    pub claims: Vec<OpenClaim>,
    /// Where to go on; `None`: that was all.
    pub next: Option<OpenAt>,
}

/// What became of a wish to end what is open of a key in one home, by force or by saying how it ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ended {
    /// As was wished.
    Ended {
        /// Number of the last attempt.
        attempt: i32,
        /// Its fence; no longer current.
        fence: Fence,
        /// Who had it.
        owner: Option<String>,
        /// An earlier request has ended it, so this one changed nothing.
        replayed: bool,
    },
    /// The key has another fence than the operator has seen.
    Changed,
    /// The action does not apply to this state: a resolve to an active lease, or a forced release to a key in doubt.
    Refused,
    /// Nothing is open, but something else is there: `absent`, `expired`, `done`, `released` or `issued`.
    NotOpen {
        /// The word.
        state: String,
    },
}

/// The same in all homes that may have decided about the key.
#[derive(Debug, Clone)]
pub struct EndedAnywhere {
    /// In the first home that had it open; the key's own is asked first.
    pub ended: Ended,
    /// That home, if it is not the key's own.
    pub decided_in: Option<HomeId>,
    /// Homes that could not be asked: if one has it open, too, it still is.
    pub incomplete: Vec<HomeId>,
}

/// What somebody decides of work that nobody can or may end any more.
#[derive(Debug, Clone)]
pub enum Resolution {
    /// It was done, or has failed for good.
    Done {
        /// How it ended.
        outcome: Outcome,
        /// What duplicates get back, with its hash as a whole.
        result: Option<(Arc<StoredResult>, Uuid)>,
    },
    /// It is free again, its attempts from 1.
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

/// A deed that was written down.
#[derive(Debug, Clone)]
pub struct AuditEntry {
    /// The home's own number; rises.
    pub id: i64,
    /// Home time, ms.
    pub at_ms: i64,
    /// Who.
    pub actor: String,
    /// What: `forget`, `force-release`.
    pub action: String,
    /// Topic.
    pub topic: String,
    /// Group.
    pub group: String,
    /// Which record, without telling its key.
    pub digest: Uuid,
    /// Why.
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
    /// Caller.
    pub actor: &'a str,
    /// For the audit trail.
    pub reason: &'a str,
    /// Topic of the record.
    pub topic: &'a Topic,
    /// Group of the record.
    pub group: &'a Group<'a>,
    /// The fence that the record must still have.
    pub fence: Option<Fence>,
    /// Whether a resolve may end an active lease, and a forget may remove a claim that blocks its key.
    pub force: bool,
}

/// What became of a key that was to be forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForgetOutcome {
    /// Its record was removed.
    Removed,
    /// It had no record.
    Absent,
    /// An earlier request has removed the record with the operator's fence.
    Replayed,
    /// It has another fence, or no record any more.
    Changed,
    /// It has a claim in this state, which stays.
    Unfinished(OpenState),
}

/// What a forget did.
#[derive(Debug, Clone)]
pub struct Forgotten {
    /// In the key's home, or where it was decided.
    pub outcome: ForgetOutcome,
    /// Per region, by name.
    pub regions: Vec<Spread>,
}

/// What forgetting a topic or group did.
#[derive(Debug, Clone)]
pub struct ForgottenAll {
    /// The generation that counts now, of the topic or of the group.
    pub generation: i64,
    /// Home name → done (else: kept trying).
    pub homes: Vec<(String, bool)>,
    /// Caches, for the homes where it is done.
    pub regions: Vec<Spread>,
    /// The claims that it has freed.
    pub freed: Unfinished,
}

/// A job that forgets what was first seen within a range of time.
#[derive(Debug, Clone)]
pub struct JobSpec {
    /// Chosen by the caller, so that asking again does not begin another.
    pub id: Uuid,
    /// Topic.
    pub topic: Topic,
    /// Group; `None`: all.
    pub group: Option<String>,
    /// First seen from here on, ms.
    pub from_ms: i64,
    /// And before this, ms.
    pub to_ms: i64,
    /// Only counts.
    pub dry_run: bool,
}

/// How beginning a job went in one home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobStarted {
    /// It is there.
    Queued,
    /// The home has no such topic (yet).
    NoTopic,
    /// The topic does not keep its keys, so its records cannot be told from others.
    KeysNotKept,
    /// A job of this id is there, for something else.
    Differs,
}

/// A job as one home has it.
#[derive(Debug, Clone)]
pub struct JobView {
    /// What it is to do.
    pub spec: JobSpec,
    /// `queued`, `running` or `done`.
    pub state: String,
    /// Records looked at.
    pub looked: i64,
    /// Of them, those that were meant (and, unless it is a dry run, forgotten).
    pub matched: i64,
    /// Claims in the range that it has left, because they keep their keys from running.
    pub unfinished: i64,
    /// Archived keys that it has left, because they may be outside the range.
    pub undated: i64,
    /// Home time, ms.
    pub created_ms: i64,
    /// Home time of the latest progress, ms.
    pub changed_ms: i64,
}

impl JobView {
    /// Whether it is the job that is meant: a home ends it at its own time of then, at the latest.
    #[must_use]
    pub fn is(&self, meant: &JobSpec) -> bool {
        let spec = &self.spec;
        (&spec.topic, &spec.group, spec.from_ms, spec.dry_run) == (&meant.topic, &meant.group, meant.from_ms, meant.dry_run)
            && spec.to_ms == meant.to_ms.min(self.created_ms + 1)
    }
}
