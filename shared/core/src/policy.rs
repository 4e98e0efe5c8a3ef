//! A topic's settings. Each home stores its own copy, a `TopicPolicy`, of which `Policies` is the part that is stored as JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;
use crate::{DigestScope, Group, KeyRouting, Machine, Rules, Secret, Topic, Window};

string_enum! {
    /// When the key itself is stored with its record, which otherwise has only the key's digest (its hash).
    KeepKey {
        /// While the claim is open or released.
        Open = "open",
        /// As long as the record.
        Always = "always",
        /// Never.
        Never = "never",
    }
}

string_enum! {
    /// Which keys a topic accepts.
    #[derive(Default, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    Keys {
        /// Any key.
        #[default]
        Any = "any",
        /// Only issued keys: those that the service generated for the topic (`issued_key.rs`).
        Issued = "issued",
    }
}

string_enum! {
    /// What happens to a key whose handler failed and may have had an effect, or whose lease expired.
    #[derive(Default, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    OnFailure {
        /// The next claim gets the key.
        #[default]
        Retry = "retry",
        /// The key is in doubt until an operator resolves it.
        Hold = "hold",
    }
}

string_enum! {
    /// Whether verdicts are enforced.
    #[derive(Default, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    Mode {
        /// Callers receive the real verdict.
        #[default]
        Enforce = "enforce",
        /// A dry run: callers always receive `first`, along with the verdict that would have applied.
        Observe = "observe",
    }
}

string_enum! {
    /// Which home decides a key whose own home is unreachable or in another region.
    #[derive(Default, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    Consistency {
        /// Only the key's home decides. Requests fail while it is unreachable.
        #[default]
        Strong = "strong",
        /// The key's home decides. While it is unreachable, the home of the region that received the request decides instead. The key's
        /// home gets those decisions later, and detects keys that both homes accepted.
        Available = "available",
        /// The home of the region that received the request always decides. The key's home gets those decisions afterwards.
        Eventual = "eventual",
    }
}

/// The policies that a home stores as one JSON object, from which default values are omitted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Policies {
    /// Which keys the topic accepts.
    #[serde(skip_serializing_if = "is_default")]
    pub keys: Keys,
    /// The default time within which an issued key must first be used, in ms.
    #[serde(skip_serializing_if = "is_default_lifetime")]
    pub token_lifetime_ms: i64,
    /// The maximum number of attempts per key, or 0 for no limit.
    #[serde(skip_serializing_if = "is_default")]
    pub max_attempts: i32,
    /// What happens after a release of the kind `failed`, or an expired lease.
    #[serde(skip_serializing_if = "is_default")]
    pub on_failure: OnFailure,
    /// Whether verdicts are enforced.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: Mode,
    /// Which home decides a key whose own home is unreachable or in another region.
    #[serde(skip_serializing_if = "is_default")]
    pub consistency: Consistency,
    /// The definition, if the topic is a state machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine: Option<Box<Machine>>,
    /// Prefix of the home that stores every key of the topic; see [`KeyRouting::Pinned`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pinned_region: Option<String>,
    /// Set by the migration from release 0.1.0-alpha; see [`KeyRouting::LegacyDefault`].
    #[serde(skip_serializing_if = "is_default")]
    pub legacy_keys: bool,
}

impl Policies {
    /// Returns how keys are routed in a topic with these policies and this `default_region`.
    pub fn routing<'p>(&'p self, default_region: Option<&'p str>) -> KeyRouting<'p> {
        match (&self.pinned_region, default_region) {
            (Some(prefix), _) => KeyRouting::Pinned(prefix),
            (None, Some(prefix)) if self.legacy_keys => KeyRouting::LegacyDefault(prefix),
            (None, Some(prefix)) => KeyRouting::Default(prefix),
            (None, None) => KeyRouting::Prefixed,
        }
    }
}

/// The default lifetime of an issued key: 30 minutes.
pub const TOKEN_LIFETIME_MS: i64 = 1_800_000;

impl Default for Policies {
    fn default() -> Self {
        Self {
            keys: Keys::default(),
            token_lifetime_ms: TOKEN_LIFETIME_MS,
            max_attempts: 0,
            on_failure: OnFailure::default(),
            mode: Mode::default(),
            consistency: Consistency::default(),
            machine: None,
            pinned_region: None,
            legacy_keys: false,
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_default_lifetime(ms: &i64) -> bool {
    *ms == TOKEN_LIFETIME_MS
}

/// One home's copy of a topic's policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicPolicy {
    /// The topic's name.
    pub topic: Topic,
    /// Increases with every change of the settings.
    pub version: i64,
    /// Changes whenever anything in this home's copy changes. The home rejects requests that were prepared with another revision, and all
    /// requests while it is negative.
    pub revision: i64,
    /// A counter that is hashed with every key. An operator deletes (forgets) all keys of the topic by raising it, because no stored hash
    /// matches afterwards.
    pub generation: i64,
    /// The same counter for each group. Groups whose generation was never raised are omitted.
    pub groups: BTreeMap<String, i64>,
    /// How long keys are retained, unless the request sets a window.
    pub window: Window,
    /// The default lease, in ms.
    pub lease_ms: i64,
    /// The longest lease that a claim may request, in ms.
    pub lease_max_ms: i64,
    /// When the key itself is stored, and not only its digest.
    pub keep_key: KeepKey,
    /// The prefix for keys that have none.
    pub default_region: Option<String>,
    /// How long a result is kept after the completion, in ms. `None` keeps it until the record is archived.
    pub keep_results_ms: Option<i64>,
    /// The remaining policies.
    pub policies: Policies,
    /// One pair for each time that the window grew: the time of the change on the home's clock, and the old window, both in ms.
    pub shorter_windows: Vec<(i64, i64)>,
}

impl TopicPolicy {
    /// Returns the shortest window that the topic has had since `sent_ms`. The key of a message sent then may have expired under it.
    pub fn window_since(&self, sent_ms: i64) -> Window {
        let earlier = self.shorter_windows.iter().filter(|(changed_ms, _)| sent_ms < *changed_ms).map(|(_, window_ms)| *window_ms);
        Window::from_stored(earlier.fold(self.window.to_stored(), i64::min))
    }

    /// Returns how the topic maps a key to its home.
    pub fn routing(&self) -> KeyRouting<'_> {
        self.policies.routing(self.default_region.as_deref())
    }

    /// Whether the home rejects the topic's requests for a moment, while an operator deletes the topic or all its keys.
    pub fn is_closed(&self) -> bool {
        self.revision < 0
    }

    /// Returns the settings that affect a verdict.
    pub fn rules(&self) -> Rules {
        Rules {
            max_attempts: self.policies.max_attempts,
            hold: self.policies.on_failure == OnFailure::Hold,
            machine: self.policies.machine.is_some(),
        }
    }

    /// Returns the generation of a group.
    pub fn group_generation(&self, group: &Group<'_>) -> i64 {
        if self.groups.is_empty() { 0 } else { self.groups.get(group.as_str()).copied().unwrap_or(0) }
    }

    /// Returns the hasher that computes the digests of a group's keys.
    pub fn scope(&self, secret: &Secret, group: &Group<'_>) -> DigestScope {
        DigestScope::new(secret, &self.topic, self.generation, group, self.group_generation(group))
    }

    /// Returns a tag that changes when an operator deletes all keys of the topic or group. A consumer that also records keys in its own
    /// database compares tags to recognize the rows of deleted keys.
    ///
    /// The tag is 0 until the first such deletion, and then a 23-bit number. Generations start again in a new installation, so the number
    /// also depends on the secret. Otherwise, rows from an earlier installation could look current.
    pub fn generation_tag(&self, secret: &Secret, group: &Group<'_>) -> i64 {
        const MODULUS: i64 = (1 << 23) - 1;
        match self.generation + self.group_generation(group) {
            0 => 0,
            sum => i64::from_be_bytes(secret.id()).wrapping_add(sum).rem_euclid(MODULUS) + 1,
        }
    }

    /// Whether any generation of `other` is higher.
    pub fn is_behind(&self, other: &Self) -> bool {
        let behind = |(group, generation): (&String, &i64)| self.groups.get(group).copied().unwrap_or(0) < *generation;
        self.generation < other.generation || other.groups.iter().any(behind)
    }

    /// Raises each generation to that of `other`, if it is higher.
    pub fn catch_up(&mut self, other: &Self) {
        self.generation = self.generation.max(other.generation);
        for (group, generation) in &other.groups {
            let own = self.groups.entry(group.clone()).or_default();
            *own = (*own).max(*generation);
        }
    }
}
