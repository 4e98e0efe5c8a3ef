//! Reads a key in every tier without claiming it.

use std::sync::Arc;
use std::time::Instant;

use dedup_core::{Group, HomeId, Key, Record, Tier, Topic};

use crate::cache::cached::Cached;
use crate::cache::lookup::Validity;
use crate::topics::retry::home_topic;
use crate::{Rejection, Store};

/// What the home knows of a key.
#[derive(Debug, Clone)]
pub struct Looked {
    /// The record, if any (past ones too).
    pub record: Option<Arc<Record>>,
    /// Its segment and the segment's state.
    pub segment: Option<(i32, String)>,
    /// Owner and note kept beside it.
    pub owner: Option<String>,
    /// Note of a release or extension.
    pub note: Option<String>,
    /// Home time, ms.
    pub home_ms: i64,
    /// The home that says so in place of the key's own.
    pub decided_in: Option<HomeId>,
}

/// What one cache knows of a key.
#[derive(Debug, Clone)]
pub struct TierReport {
    /// Which.
    pub tier: Tier,
    /// The record it holds.
    pub record: Option<Arc<Record>>,
    /// Whether it would be believed, or why not.
    pub state: &'static str,
}

/// What every tier knows of a key.
#[derive(Debug, Clone)]
pub struct LookedUp {
    /// Local and hot.
    pub caches: Vec<TierReport>,
    /// The home: the truth.
    pub home: Result<Looked, Rejection>,
    /// Questions about the key are decided in this region, by what is known there.
    pub at_once: bool,
}

impl Store {
    /// Reads a key in every tier without claiming; `Err` only where the home knows no such topic.
    pub async fn lookup(&self, topic: &Topic, group: &Group<'_>, key: &Key<'_>, deadline: Instant) -> Result<LookedUp, Rejection> {
        let at_once = self.active_fallback(key.home(), topic).is_some_and(|fallback| fallback.is_eventual);
        if let Some(looked) = self.lookup_in_fallback(topic, group, key, deadline).await {
            // (No cache holds what is not in the key's home yet.)
            return Ok(LookedUp { caches: Vec::new(), home: Ok(looked), at_once });
        }
        let home = self.inner.homes.get(key.home());
        let policy = home_topic(home, topic).await?;
        let digest = policy.scope(&self.inner.secret, group).digest(key);
        let mut caches = Vec::new();
        let validity = Validity::of(home);
        let report = |tier, cached: Option<Cached>| {
            let state = cached.as_ref().map_or("absent", |c| validity.why_invalid(&digest, c).unwrap_or("believed"));
            TierReport { tier, record: cached.map(|c| c.record), state }
        };
        caches.push(report(Tier::Local, self.inner.local.get(&digest)));
        if let Some(hot) = &self.inner.hot {
            caches.push(report(Tier::Hot, hot.peek(digest).await));
        }
        Ok(LookedUp { caches, home: home.lookup(digest, deadline).await, at_once })
    }
}
