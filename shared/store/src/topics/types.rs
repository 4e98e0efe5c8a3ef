//! Changes of topics: what is asked for, and what became of it.

use std::collections::{BTreeMap, BTreeSet};

use dedup_core::{KeepKey, MachineError, Policies, Topic, TopicPolicy, Window};
use uuid::Uuid;

use super::changes::SettingChanges;
use super::unfinished::Unfinished;
use crate::rejection::Rejection;

/// What a PUT sets.
#[derive(Debug, Clone)]
pub struct TopicSpec {
    /// Window.
    pub window: Window,
    /// Default lease, ms.
    pub lease_ms: i64,
    /// Longest lease, ms.
    pub lease_max_ms: i64,
    /// Key texts.
    pub keep_key: KeepKey,
    /// Prefix for keys without a known one.
    pub default_region: Option<String>,
    /// How long results are kept, ms; `None`: as long as the record is warm.
    pub keep_results_ms: Option<i64>,
    /// The others.
    pub policies: Policies,
}

impl TopicSpec {
    /// The same in the place of a policy that is there, and for a machine the states in which no entity may be for that.
    pub(crate) fn after(&self, old: &TopicPolicy) -> Result<(Self, BTreeSet<String>), TopicsError> {
        if self.default_region != old.default_region {
            return Err(TopicsError::RegionFixed { setting: "default_region" });
        }
        if self.policies.pinned_region.is_some() && self.policies.pinned_region != old.policies.pinned_region {
            return Err(TopicsError::RegionFixed { setting: "pinned_region" });
        }
        let mut spec = self.clone();
        // Routing identifies the stored keys, so an update that omits it keeps it.
        spec.policies.pinned_region.clone_from(&old.policies.pinned_region);
        spec.policies.legacy_keys = old.policies.legacy_keys;
        let mut empty = BTreeSet::new();
        if let (Some(machine), Some(old)) = (&mut spec.policies.machine, &old.policies.machine) {
            (**machine, empty) = machine.after(old)?;
        }
        Ok((spec, empty))
    }

    /// Returns the settings of a new topic, pinned to `pin` unless they name a region themselves.
    pub(crate) fn created(&self, pin: Option<&String>) -> Self {
        let mut spec = self.clone();
        if spec.default_region.is_none() && spec.policies.pinned_region.is_none() {
            spec.policies.pinned_region = pin.cloned();
        }
        spec
    }

    /// Whether a policy says just this.
    pub fn is_of(&self, policy: &TopicPolicy) -> bool {
        let Self { window, lease_ms, lease_max_ms, keep_key, default_region, keep_results_ms, policies } = self;
        (*window, *lease_ms, *lease_max_ms, *keep_key) == (policy.window, policy.lease_ms, policy.lease_max_ms, policy.keep_key)
            && (default_region, *keep_results_ms, policies) == (&policy.default_region, policy.keep_results_ms, &policy.policies)
    }
}

/// A PUT.
#[derive(Debug, Clone)]
pub struct PutTopic {
    /// Name.
    pub topic: Topic,
    /// What it sets.
    pub spec: TopicSpec,
    /// `If-Match`: only if this is what the topic is now.
    pub if_match: Option<TopicTag>,
    /// The `pinned_region` of the topic if it is new and `spec` names no region.
    pub pin_if_new: Option<String>,
    /// Whether `on_failure` has its default only because the request omits it.
    pub omits_on_failure: bool,
    /// How many held keys the change may free.
    pub free_unfinished: i64,
    /// Whether to only report the changes.
    pub dry_run: bool,
    /// The caller, for the audit log.
    pub actor: String,
}

/// One content of a topic: two that were put at once, of which one counts, have the same version and different stamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicTag {
    /// Version.
    pub version: i64,
    /// `None`: whichever this version is, where there is one only.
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

/// What a PUT did: per home, whether it has the new version.
#[derive(Debug, Clone)]
pub struct PutOutcome {
    /// The policy as put.
    pub policy: TopicPolicy,
    /// What it is now.
    pub tag: TopicTag,
    /// The settings that it has changed.
    pub changes: SettingChanges,
    /// Home name → applied (else: kept trying). Empty after a dry run.
    pub homes: Vec<(String, bool)>,
    /// The held keys that it has freed.
    pub freed: Unfinished,
}

/// What a DELETE did.
#[derive(Debug, Clone)]
pub struct DeleteOutcome {
    /// Version of the tombstone.
    pub version: i64,
    /// Home name → applied (else: kept trying).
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
    /// Whether to only count those.
    pub dry_run: bool,
    /// The caller, for the audit log.
    pub actor: String,
    /// The reason, for the audit log.
    pub reason: String,
}

/// What forgetting a topic or group did.
#[derive(Debug, Clone)]
pub struct ForgotAll {
    /// The generation that counts now, of the topic or of the group.
    pub generation: i64,
    /// Home name → its position in the home's forget log, where it was raised; else: kept trying. Empty after a dry run.
    pub homes: Vec<(String, Option<i64>)>,
    /// The claims that it has freed.
    pub freed: Unfinished,
}

/// Groups of one topic that can be forgotten by themselves.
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
        /// What it is now; version 0 = no such topic.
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
    /// The change would free more claims than the operator has agreed to.
    #[error("the change would free {} unfinished claims", .0.total())]
    WouldFree(Unfinished),
    /// The group has never used the topic. These groups have.
    #[error("the topic has no such group")]
    GroupNotFound(Vec<String>),
    /// The change needs these homes, and they have not responded.
    #[error("no response from {}", .0.join(", "))]
    HomesUnavailable(Vec<String>),
    /// Records of it may still live.
    #[error("unexpired records may still exist in homes {homes:?}")]
    InUse {
        /// Where.
        homes: Vec<String>,
    },
    /// Entities of the machine are in states in which the change leaves none.
    #[error("the change removes or restricts states that still have entities: {homes:?}")]
    EntitiesIn {
        /// How many in which state, by home.
        homes: BTreeMap<String, BTreeMap<String, i64>>,
    },
    /// The definition does not go with the one before.
    #[error(transparent)]
    Machine(#[from] MachineError),
    /// So many groups were forgotten that only the whole topic can be.
    #[error("cannot be forgotten because the topic has reached the limit of {GROUPS_MAX} forgotten groups")]
    TooManyGroups,
    /// Not enough homes could be reached.
    #[error(transparent)]
    Refused(#[from] Rejection),
}
