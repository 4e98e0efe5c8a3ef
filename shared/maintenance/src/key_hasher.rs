//! Routes the keys of an import or export, and computes their digests (the hashes under which they are stored), as the service would. A
//! scope is the hash state for one topic and group.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use dedup_core::{Digest, DigestScope, Group, HomeId, HomeTable, Key, KeyError, Secret, Topic};

use crate::{HomeTopic, Session};

const KEY_BYTES_MAX: usize = 512;
/// The maximum number of cached groups per topic. The keys of further groups are hashed more slowly.
const CACHED_GROUPS_MAX: usize = 10_000;

fn prefix_of<'a>(topic: &'a HomeTopic, key: &'a str) -> &'a str {
    topic.policies.pinned_region.as_deref().or_else(|| key.split(':').next()).unwrap_or_default()
}

/// The routes, topics and secret with which one home turns keys into digests.
pub struct KeyHasher {
    secret: Secret,
    table: HomeTable,
    id: HomeId,
    home: String,
    topics: BTreeMap<String, (HomeTopic, Topic)>,
    /// By topic and group.
    cache: BTreeMap<String, BTreeMap<String, DigestScope>>,
}

impl KeyHasher {
    /// Reads the topics of `home`, whose id in `table` is `id`, and updates the table for prefixes that `dedup reshard` has moved.
    pub async fn read(home: &Session, secret: Secret, table: HomeTable, id: HomeId) -> anyhow::Result<Self> {
        ensure!(home.connection.secret_id() == secret.id(), "DEDUP_SECRET does not match the home's secret; correct it, or unset it");
        let (topics, state) = (HomeTopic::read_all(home.client()).await?, home.home_state().await?);
        let map = state.merged_map();
        // A home that is suspended as outdated can still be exported, or receive an export.
        if state.suspension(&map).is_none() {
            table.ownership(id, &state.ownership).with_context(|| format!("home {}", home.name))?;
        }
        table.follow_moves(&map);
        let mut key_hasher = Self { secret, home: home.name.clone(), table, id, topics: BTreeMap::new(), cache: BTreeMap::new() };
        key_hasher.renew(topics).map(|()| key_hasher)
    }

    /// Replaces the topics.
    pub fn renew(&mut self, topics: Vec<HomeTopic>) -> anyhow::Result<()> {
        let named = |topic: HomeTopic| Ok((topic.name.clone(), (topic.clone(), Topic::from_stored(&topic.name)?)));
        self.topics = topics.into_iter().map(named).collect::<anyhow::Result<_>>()?;
        self.cache.clear();
        Ok(())
    }

    /// Returns the configured routes.
    pub fn table(&self) -> &HomeTable {
        &self.table
    }

    /// The home's topic of this name.
    pub fn topic(&self, name: &str) -> anyhow::Result<&HomeTopic> {
        let known = self.topics.get(name).with_context(|| format!("topic {name} does not exist in home {}", self.home))?;
        Ok(&known.0)
    }

    /// Whether the topic and its groups have these generations in this home, or `None` if the topic does not exist. A generation is part of
    /// each digest, and rises when its topic or group is forgotten.
    pub fn has_generation(&self, topic: &str, generation: i64, groups: Option<&BTreeMap<String, i64>>) -> Option<bool> {
        let same_groups = |known: &HomeTopic| groups.map_or(known.groups.is_empty(), |groups| *groups == known.groups);
        self.topics.get(topic).map(|(known, _)| known.generation == generation && same_groups(known))
    }

    /// Whether a stored key, or the name of a state machine entity, belongs to this home. It may have any length.
    pub fn owns(&self, topic: &HomeTopic, key: &str) -> bool {
        self.table.home_of_key(prefix_of(topic, key), key) == Ok(self.id)
    }

    /// Whether the key of an exported claim may belong to this home. The key of a state machine event does not determine its shard.
    pub fn may_own_claim(&self, topic: &HomeTopic, key: &str) -> bool {
        let shares_prefix = || self.table.homes_of(prefix_of(topic, key)).is_ok_and(|homes| homes.contains(&self.id));
        self.owns(topic, key) || topic.policies.machine.is_some() && shares_prefix()
    }

    fn own_prefix(&self) -> &str {
        self.table.prefixes_of(self.id).next().unwrap_or_default()
    }

    /// Returns the number of groups that [`KeyHasher::digest`] has seen for a topic.
    pub fn groups(&self, topic: &str) -> usize {
        self.cache.get(topic).map_or(0, BTreeMap::len)
    }

    /// Returns a valid key as the topic stores it, which can add the default region.
    pub fn stored_key(&self, topic: &str, key: &str) -> String {
        let routing = self.topics.get(topic).map(|(known, _)| known.policies.routing(known.default_region.as_deref()));
        let stored = routing.and_then(|routing| Key::route(key, KEY_BYTES_MAX, routing, &self.table).ok());
        stored.as_ref().map_or(key, Key::as_str).to_owned()
    }

    /// Returns the topic's number and the key's digest, or `None` for a key of another home.
    pub fn digest(&mut self, topic: &str, group: &str, key: &str) -> anyhow::Result<Option<(i32, Digest)>> {
        let (known, parsed) = self.topics.get(topic).with_context(|| format!("topic {topic} does not exist in home {}", self.home))?;
        let routing = known.policies.routing(known.default_region.as_deref());
        let key = Key::route(key, KEY_BYTES_MAX, routing, &self.table).map_err(|error| match error {
            KeyError::NoPrefix => anyhow::anyhow!("key has no region prefix; pass `--region {}` to add one", self.own_prefix()),
            error => anyhow::Error::from(error).context("invalid key"),
        })?;
        if key.home() != self.id {
            return Ok(None);
        }
        if let Some(scope) = self.cache.get(topic).and_then(|groups| groups.get(group)) {
            return Ok(Some((known.id, scope.digest(&key))));
        }
        let own = Group::parse(group).context("invalid group")?;
        let scope = DigestScope::new(&self.secret, parsed, known.generation, &own, known.groups.get(group).copied().unwrap_or(0));
        let digest = scope.digest(&key);
        let groups = self.cache.entry(topic.to_owned()).or_default();
        if groups.len() < CACHED_GROUPS_MAX {
            groups.insert(group.to_owned(), scope);
        }
        Ok(Some((known.id, digest)))
    }
}
