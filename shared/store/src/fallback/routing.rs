//! Chooses the fallback home for a key: a home of this region that decides in place of the key's own (`key_home`).
//!
//! A topic's `consistency` says when: never (`Strong`), while the key's home is down (`Available`), or also whenever that home is in
//! another region (`Eventual`). The fallback home later delivers its grants (`first` verdicts) to the key's home.

use std::sync::Arc;

use dedup_core::{Consistency, HomeId, Topic, TopicPolicy};

use super::{FallbackPhase, Fallbacks, STABLE};
use crate::home::{Home, TopicCopy};

/// The home that a fallback home decides for.
#[derive(Debug)]
pub struct KeyHome {
    pub id: HomeId,
    pub name: String,
}

/// A home that may decide in place of another one.
pub struct Fallback<'a> {
    pub home: &'a Arc<Home>,
    pub key_home: Arc<KeyHome>,
    /// Whether it also decides while the key's home is reachable.
    pub is_eventual: bool,
}

impl<'a> Fallback<'a> {
    fn new(home: &'a Arc<Home>, key_home: &Home, is_eventual: bool) -> Self {
        Self { home, key_home: Arc::new(KeyHome { id: key_home.id, name: key_home.spec.name.clone() }), is_eventual }
    }
}

impl Fallbacks {
    /// Returns the first other home of this region.
    pub(super) fn fallback_home(&self, key_home: &Home) -> Option<&Arc<Home>> {
        self.homes.own().find(|home| home.id != key_home.id)
    }

    /// Returns the home that may take over from `key_home` now, if that has been down for long enough and the topic allows it.
    pub(crate) fn for_outage(&self, key_home: &Home, topic: &Topic) -> Option<Fallback<'_>> {
        let home = self.fallback_home(key_home)?;
        let is_allowed = home.topics.get(topic)?.policy.policies.consistency != Consistency::Strong;
        (is_allowed && key_home.health.has_been_down_for(STABLE) && self.homes.ownership.is_routed_correctly(key_home.id))
            .then(|| Fallback::new(home, key_home, false))
    }

    /// Returns the fallback home to query before the key's own home: for a remote key of an `eventual` topic, or while it may
    /// have undelivered grants. This is on the hot path, and usually returns `None`.
    pub(crate) fn active(&self, key_home: &Home, topic: &Topic) -> Option<Fallback<'_>> {
        let home = self.fallback_home(key_home)?;
        let copy = home.topics.get(topic).filter(|copy| !copy.row.deleted);
        // Also check the newest known copy of the topic, because the fallback home's may not be `eventual` yet. Keys that went to their own
        // home in that time would be unknown to the fallback home, which would later grant them again.
        let is_eventual = key_home.spec.region != home.spec.region
            && (copy.as_ref().is_some_and(|copy| has_eventual_mode(&copy.policy))
                || self.homes.newest_topic(topic).as_deref().is_some_and(has_eventual_mode));
        let is_active = is_eventual || copy.is_some_and(|copy| self.may_have_grants(home, key_home, &copy));
        is_active.then(|| Fallback::new(home, key_home, is_eventual))
    }

    /// Returns the other homes, in any region, that may have a record of a key. Usually there are none.
    pub(crate) fn possible_holders(&self, key_home: &Home, topic: &Topic) -> Vec<HomeId> {
        // The instance knows that its own region's fallback is active before that home reports it.
        let own = self.active(key_home, topic).map(|fallback| fallback.home.id);
        let others = self.homes.iter().filter(|home| home.id != key_home.id && Some(home.id) != own).filter(|home| {
            home.topics.get(topic).is_some_and(|copy| has_eventual_mode(&copy.policy) || self.may_have_grants(home, key_home, &copy))
        });
        own.into_iter().chain(others.map(|home| home.id)).collect()
    }

    /// Whether `fallback` may have undelivered grants of a topic, going by the state that it last reported (`state.rs`). If the topic has
    /// changed since that report, its earlier settings may have allowed some.
    fn may_have_grants(&self, fallback: &Home, key_home: &Home, copy: &TopicCopy) -> bool {
        let report = self.slot(fallback).report.load();
        report.state(&key_home.spec.name).is_some_and(|state| {
            state.phase == FallbackPhase::Outage && copy.policy.policies.consistency != Consistency::Strong
                || state.topics.iter().any(|topic| topic == copy.policy.topic.as_str())
                || copy.row.changed_ms >= report.as_of_ms
        })
    }
}

fn has_eventual_mode(policy: &TopicPolicy) -> bool {
    policy.policies.consistency == Consistency::Eventual
}
