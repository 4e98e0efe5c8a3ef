//! Finds the topics and groups that have a record of a key; see `functions/admin/find.sql`.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Instant;

use dedup_core::{Digest, Group, HomeId, Key, Topic, TopicPolicy};
use futures_util::future::join_all;
use tokio_postgres::Row;
use uuid::Uuid;

use super::Admin;
use crate::topics::groups::{GROUPS_SAVED_MAX, SAVE_INTERVAL};
use crate::topics::types::TopicsError;

/// The limit on pairs of topic and group in one search.
pub const SEARCHED_MAX: usize = 2_000;

/// The pairs of topic and group that may have a record of a key.
#[derive(Debug)]
pub struct Candidates {
    /// Each is a position in the searched topics, and a group.
    pub scopes: Vec<(usize, Group<'static>)>,
    /// The key's digest (hash) in each pair of topic and group that was searched.
    pub searched: Vec<Digest>,
    /// Whether there were more than [`SEARCHED_MAX`].
    pub is_truncated: bool,
    /// Homes that did not respond.
    pub incomplete: BTreeSet<HomeId>,
}

impl Admin {
    /// Searches `group`, or else the default group and the known groups of each topic. Each topic comes with the key as parsed by its
    /// routing rules.
    pub async fn find(&self, topics: &[(Arc<TopicPolicy>, Key<'_>)], group: Option<Group<'_>>, deadline: Instant) -> Candidates {
        // Listing the groups gets half of the time, so that an unresponsive home leaves some for the search.
        let now = Instant::now();
        let (groups, mut incomplete) = match group {
            Some(_) => Default::default(),
            None => {
                self.known_groups(topics.iter().map(|(policy, _)| &policy.topic), now + deadline.saturating_duration_since(now) / 2).await
            }
        };
        let group = group.map(Group::into_owned).unwrap_or_default();
        let mut scopes: Vec<_> = (0..topics.len()).map(|topic| (topic, group.clone())).chain(groups).collect();
        let is_truncated = scopes.len() > SEARCHED_MAX;
        scopes.truncate(SEARCHED_MAX);

        let digest = |(topic, group): &(usize, Group<'_>)| topics[*topic].0.scope(&self.tiers.secret, group).digest(&topics[*topic].1).0;
        let digests: Vec<Uuid> = scopes.iter().map(digest).collect();
        let sql = "SELECT dedup.stored_keys_v1($1, $2, $3) /* dedup: find key */";
        let homes = self.tiers.homes.iter().filter(|home| !incomplete.contains(&home.id));
        let found =
            join_all(homes.map(async |home| (home.id, home.query(deadline, sql, &[&digests], |row| row.try_get::<_, Uuid>(0)).await)))
                .await;
        let mut stored = HashSet::<Uuid>::new();
        for (home, found) in found {
            match found {
                Ok(digests) => stored.extend(digests),
                Err(_) => _ = incomplete.insert(home),
            }
        }
        let scopes = scopes.into_iter().zip(&digests).filter(|(_, digest)| stored.contains(digest)).map(|(scope, _)| scope).collect();
        Candidates { scopes, searched: digests.into_iter().map(Digest).collect(), is_truncated, incomplete }
    }

    /// Fails if a group has never used the topic, which means that its name is probably misspelled.
    pub async fn require_group(&self, topic: &Topic, group: &str, deadline: Instant) -> Result<(), TopicsError> {
        if group == Group::default().as_str() {
            return Ok(());
        }
        // Another instance may not have saved the group yet.
        let last_attempt = (Instant::now() + SAVE_INTERVAL * 5 / 4).min(deadline - SAVE_INTERVAL / 2);
        loop {
            let is_last = Instant::now() >= last_attempt;
            let (known, incomplete) = self.known_groups([topic].into_iter(), deadline).await;
            let mut known: Vec<String> = known.into_iter().map(|(_, group)| group.as_str().to_owned()).collect();
            // `policy.groups` lists the groups whose keys an operator has deleted in bulk. A full list of known groups may lack this one.
            let was_forgotten = self.topics.known(topic).is_some_and(|policy| policy.groups.contains_key(group));
            if was_forgotten || known.len() >= GROUPS_SAVED_MAX || known.iter().any(|other| other == group) {
                return Ok(());
            }
            if !incomplete.is_empty() {
                return Err(TopicsError::HomesUnavailable(
                    incomplete.iter().map(|id| self.tiers.homes.get(*id).spec.name.clone()).collect(),
                ));
            }
            if is_last {
                known.push(Group::default().as_str().to_owned());
                known.sort();
                return Err(TopicsError::GroupNotFound(known));
            }
            tokio::time::sleep_until(last_attempt.into()).await;
        }
    }

    /// Returns each non-default group with the index of its topic, those with open claims first, and the homes that did not respond.
    async fn known_groups(
        &self,
        topics: impl Iterator<Item = &Topic>,
        deadline: Instant,
    ) -> (Vec<(usize, Group<'static>)>, BTreeSet<HomeId>) {
        let positions: BTreeMap<&str, usize> = topics.enumerate().map(|(at, topic)| (topic.as_str(), at)).collect();
        let (names, limit) = (positions.keys().collect::<Vec<_>>(), i32::try_from(SEARCHED_MAX).unwrap_or(i32::MAX));
        let sql = "SELECT * FROM dedup.known_groups_v1($1, $2, $3, $4) /* dedup: find key */";
        let read = |row: &Row| Ok((row.try_get("topic")?, row.try_get("grp")?, row.try_get("has_open_claims")?));
        let found = join_all(self.tiers.homes.iter().map(async |home| (home.id, home.query(deadline, sql, &[&names, &limit], read).await)));

        let mut known: Vec<(String, String, bool)> = self.groups.all().into_iter().map(|(topic, group)| (topic, group, false)).collect();
        let mut incomplete = BTreeSet::new();
        for (home, found) in found.await {
            match found {
                Ok(groups) => known.extend(groups),
                Err(_) => _ = incomplete.insert(home),
            }
        }
        known.sort_by(|a, b| (!a.2, &a.0, &a.1).cmp(&(!b.2, &b.0, &b.1)));
        let mut seen = HashSet::new();
        let scope =
            |(topic, group, _): &(String, String, bool)| Some((*positions.get(topic.as_str())?, Group::parse(group).ok()?.into_owned()));
        (known.iter().filter(|(topic, group, _)| seen.insert((topic, group))).filter_map(scope).collect(), incomplete)
    }
}
