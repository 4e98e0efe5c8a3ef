//! The entry point of the service: the homes, the topics and the caches together.

use std::sync::Arc;

use dedup_core::{HomeId, HomeTable, Secret};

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

/// Groups the positions of items by their home.
pub(crate) fn by_home(homes: impl Iterator<Item = HomeId>) -> Vec<(HomeId, Vec<usize>)> {
    let mut by_home: Vec<(HomeId, Vec<usize>)> = Vec::new();
    for (i, home) in homes.enumerate() {
        match by_home.iter_mut().find(|(h, _)| *h == home) {
            Some((_, items)) => items.push(i),
            None => by_home.push((home, vec![i])),
        }
    }
    by_home
}

/// Puts the results for the groups of [`by_home`] back in the order of the items.
pub(crate) fn in_item_order<T>(groups: &[(HomeId, Vec<usize>)], mut results: Vec<Vec<T>>) -> Vec<T> {
    if results.len() == 1 {
        return results.swap_remove(0);
    }
    let mut all: Vec<(&usize, T)> = groups.iter().flat_map(|(_, items)| items).zip(results.into_iter().flatten()).collect();
    all.sort_by_cached_key(|(item, _)| **item);
    all.into_iter().map(|(_, result)| result).collect()
}
