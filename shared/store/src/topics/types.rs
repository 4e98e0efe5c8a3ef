//! The request and response types of topic changes.
//!
//! A change frees an unfinished claim (one in progress, in doubt or out of attempts) if it lets that key's work run again. A state machine
//! is a kind of topic.

use std::collections::{BTreeMap, BTreeSet};

use dedup_core::{KeepKey, MachineError, Policies, Topic, TopicPolicy, Window};
use uuid::Uuid;

use super::changes::SettingChanges;
use super::unfinished::Unfinished;
use crate::rejection::Rejection;

/// The settings of a topic.
#[derive(Debug, Clone)]
pub struct TopicSpec {
    /// How long keys are retained.
    pub window: Window,
    /// Default lease, ms.
    pub lease_ms: i64,
    /// Longest lease, ms.
    pub lease_max_ms: i64,
    /// When the key itself is stored, in addition to its digest (hash).
    pub keep_key: KeepKey,
    /// Prefix for keys without a known one.
    pub default_region: Option<String>,
    /// How long results are kept, ms; `None`: until the record is archived or expires.
    pub keep_results_ms: Option<i64>,
    /// The remaining policies.
    pub policies: Policies,
}

impl TopicSpec {
    /// Returns these settings as an update of `old`. For a machine, it also returns the states that must have no entities.
    pub(crate) fn as_update_of(&self, old: &TopicPolicy) -> Result<(Self, BTreeSet<String>), TopicsError> {
        // With another region, stored keys would be looked up in another home, and accepted again.
        if self.default_region != old.default_region {
            return Err(TopicsError::RegionFixed { setting: "default_region" });
        }
        if self.policies.pinned_region.is_some() && self.policies.pinned_region != old.policies.pinned_region {
            return Err(TopicsError::RegionFixed { setting: "pinned_region" });
        }
        let mut spec = self.clone();
        // These two settings decide where stored keys are looked up, so an update always keeps them.
        spec.policies.pinned_region.clone_from(&old.policies.pinned_region);
        spec.policies.legacy_keys = old.policies.legacy_keys;
        let mut removed_states = BTreeSet::new();
        if let (Some(machine), Some(old)) = (&mut spec.policies.machine, &old.policies.machine) {
            (**machine, removed_states) = machine.after(old)?;
        }
        Ok((spec, removed_states))
    }

    /// Returns the settings of a new topic, pinned to `pin` unless they name a region themselves.
    pub(crate) fn for_new_topic(&self, pin: Option<&String>) -> Self {
        let mut spec = self.clone();
        if spec.default_region.is_none() && spec.policies.pinned_region.is_none() {
            spec.policies.pinned_region = pin.cloned();
        }
        spec
    }

    /// Returns whether a policy has exactly these settings.
    pub fn matches_policy(&self, policy: &TopicPolicy) -> bool {
        let Self { window, lease_ms, lease_max_ms, keep_key, default_region, keep_results_ms, policies } = self;
        (*window, *lease_ms, *lease_max_ms, *keep_key) == (policy.window, policy.lease_ms, policy.lease_max_ms, policy.keep_key)
            && (default_region, *keep_results_ms, policies) == (&policy.default_region, policy.keep_results_ms, &policy.policies)
    }
}

/// A request to create or update a topic.
#[derive(Debug, Clone)]
pub struct PutTopic {
    /// The topic's name.
    pub topic: Topic,
    /// The new settings.
    pub spec: TopicSpec,
    /// The `If-Match` tag that the topic must currently have.
    pub if_match: Option<TopicTag>,
    /// The `pinned_region` of the topic if it is new and `spec` names no region.
    pub pin_if_new: Option<String>,
    /// Whether `on_failure` has its default only because the request omits it.
    pub omits_on_failure: bool,
    /// How many keys in doubt or exhausted the change may allow to run again.
    pub free_unfinished: i64,
    /// Whether the operator has confirmed that a topic which holds failed work may change to observe mode.
    pub stop_enforcing: bool,
    /// Whether to only report the changes.
    pub dry_run: bool,
    /// The caller, for the audit log.
    pub actor: String,
}

/// The `ETag` of a topic. Concurrent updates can have the same version, but their stamps (random ids) differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicTag {
    /// The topic's version.
    pub version: i64,
    /// The unique id of the update. `None` matches any stamp, provided that all homes with this version have the same one.
    pub stamp: Option<Uuid>,
}

impl std::fmt::Display for TopicTag {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.stamp {
            Some(stamp) => write!(f, "{}-{}", self.version, stamp.simple()),
            None => write!(f, "{}", self.version),
        }
    }
}

impl std::str::FromStr for TopicTag {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (version, stamp) = match text.split_once('-') {
            Some((version, stamp)) => (version, Some(Uuid::try_parse(stamp).map_err(drop)?)),
            None => (text, None),
        };
        Ok(Self { version: version.parse().map_err(drop)?, stamp })
    }
}

/// The result of creating or updating a topic.
#[derive(Debug, Clone)]
pub struct PutOutcome {
    /// The resulting policy.
    pub policy: TopicPolicy,
    /// The topic's current tag.
    pub tag: TopicTag,
    /// The settings that it has changed.
    pub changes: SettingChanges,
    /// Each home's name, and whether it has applied the change. The others are retried in the background. Empty after a dry run.
    pub homes: Vec<(String, bool)>,
    /// The keys in doubt or exhausted that can now run again.
    pub freed: Unfinished,
}

/// The result of deleting a topic.
#[derive(Debug, Clone)]
pub struct DeleteOutcome {
    /// The version of the row that marks the topic as deleted.
    pub version: i64,
    /// Each home's name, and whether it has applied the deletion. The others are retried in the background.
    pub homes: Vec<(String, bool)>,
}

/// A request to forget all keys of a topic or group.
#[derive(Debug, Clone)]
pub struct ForgetAll {
    /// The topic.
    pub topic: Topic,
    /// `None` stands for all groups.
    pub group: Option<String>,
    /// How many unfinished claims it may free.
    pub free_unfinished: i64,
    /// Whether to only count the unfinished claims.
    pub dry_run: bool,
    /// The caller, for the audit log.
    pub actor: String,
    /// The reason, for the audit log.
    pub reason: String,
}

/// The result of forgetting a topic or group. That raises its generation, which is part of every digest, so no stored key matches any more.
#[derive(Debug, Clone)]
pub struct ForgetAllOutcome {
    /// The current generation of the topic or group.
    pub generation: i64,
    /// Each home's name, and the position in its forget log if it has raised the generation. The others are retried in the background.
    /// Empty after a dry run.
    pub homes: Vec<(String, Option<i64>)>,
    /// The claims that it has freed.
    pub freed: Unfinished,
}

/// The limit on groups of one topic that can be forgotten individually.
pub const GROUPS_MAX: usize = 1000;

/// Why a topic was not changed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TopicsError {
    /// No such topic.
    #[error("topic not found")]
    NotFound,
    /// `If-Match` names another version.
    #[error("version mismatch: the current version is {current}")]
    VersionDiffers {
        /// The topic's current tag. Version 0 means that it does not exist.
        current: TopicTag,
    },
    /// The update would change how keys are routed.
    #[error("{setting} of a topic cannot be changed, because stored keys would be accepted again")]
    RegionFixed {
        /// Name of the setting.
        setting: &'static str,
    },
    /// The update would remove a hold policy by omitting it.
    #[error("the update omits on_failure, which is hold")]
    HoldOmitted,
    /// The update would put a topic that holds failed work into observe mode, without the operator's confirmation.
    #[error("the update stops enforcing a hold policy")]
    HoldEnforced,
    /// The change would free more claims than the operator has agreed to.
    #[error("the change would free {} unfinished claims", .0.total())]
    WouldFree(Unfinished),
    /// The group has never used the topic. These groups have.
    #[error("the topic has no such group")]
    GroupNotFound(Vec<String>),
    /// The change needs these homes, and they have not responded.
    #[error("no response from {}", .0.join(", "))]
    HomesUnavailable(Vec<String>),
    /// The change needs these homes, and this instance's configuration lacks them.
    #[error("the configuration lacks {}", .0.join(", "))]
    HomesUnconfigured(Vec<String>),
    /// The topic may still have unexpired records.
    #[error("unexpired records may still exist in homes {homes:?}")]
    InUse {
        /// The homes that may have some.
        homes: Vec<String>,
        /// When the last of them expires, unless only held keys or entities remain.
        until_ms: Option<i64>,
    },
    /// Entities are in states that the change removes or restricts.
    #[error("the change removes or restricts states that still have entities: {homes:?}")]
    EntitiesIn {
        /// The number of entities, by home and state.
        homes: BTreeMap<String, BTreeMap<String, i64>>,
    },
    /// The definition is incompatible with the previous one.
    #[error(transparent)]
    Machine(#[from] MachineError),
    /// The limit on forgotten groups is reached, so only the whole topic can be forgotten.
    #[error("cannot be forgotten because the topic has reached the limit of {GROUPS_MAX} forgotten groups")]
    TooManyGroups,
    /// A call to a home failed, or the topic is busy.
    #[error(transparent)]
    Rejected(#[from] Rejection),
}
