//! The entry point of the service: the homes, the topics and the caches together.

use std::sync::Arc;

use dedup_core::{HomeTable, Secret};

use crate::{Homes, HotTier, LocalTier, Topics};

/// All tiers. Its operations are in `claims`, `machines`, `fallback` and `admin`.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub homes: Homes,
    pub topics: Topics,
    pub local: LocalTier,
    pub hot: Option<HotTier>,
    pub secret: Secret,
}

impl Store {
    /// Creates a store. `hot` is `None` without Redis.
    pub fn new(homes: Homes, topics: Topics, local: LocalTier, hot: Option<HotTier>, secret: Secret) -> Self {
        Self { inner: Arc::new(Inner { homes, topics, local, hot, secret }) }
    }

    /// Returns the home databases.
    pub fn homes(&self) -> &Homes {
        &self.inner.homes
    }

    /// Returns the routing table from key prefixes to homes.
    pub fn table(&self) -> &Arc<HomeTable> {
        self.inner.homes.table()
    }

    /// Returns the topics of all homes.
    pub fn topics(&self) -> &Topics {
        &self.inner.topics
    }

    /// Returns the in-process cache.
    pub fn local(&self) -> &LocalTier {
        &self.inner.local
    }

    /// Returns the Redis cache, if configured.
    pub fn hot(&self) -> Option<&HotTier> {
        self.inner.hot.as_ref()
    }

    /// Returns the secret for digests and tokens.
    pub fn secret(&self) -> &Secret {
        &self.inner.secret
    }
}

/// Groups the positions of items by a label, such as their home, in the order of first appearance.
pub(crate) fn group_positions<L: PartialEq>(labels: impl Iterator<Item = L>) -> Vec<(L, Vec<usize>)> {
    let mut groups: Vec<(L, Vec<usize>)> = Vec::new();
    for (position, label) in labels.enumerate() {
        match groups.iter_mut().find(|(other, _)| *other == label) {
            Some((_, positions)) => positions.push(position),
            None => groups.push((label, vec![position])),
        }
    }
    groups
}

/// Puts the results for the groups of [`group_positions`] back in the order of the items.
pub(crate) fn in_item_order<L, T>(groups: &[(L, Vec<usize>)], mut results: Vec<Vec<T>>) -> Vec<T> {
    if results.len() == 1 {
        return results.swap_remove(0);
    }
    let mut all: Vec<(&usize, T)> = groups.iter().flat_map(|(_, items)| items).zip(results.into_iter().flatten()).collect();
    all.sort_by_cached_key(|(item, _)| **item);
    all.into_iter().map(|(_, result)| result).collect()
}
