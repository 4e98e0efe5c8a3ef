//! The local tier: completed records in process memory, within a size limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dedup_core::Digest;
use moka::policy::EvictionPolicy;
use moka::sync::Cache;

use crate::cache::cached::Cached;
use crate::cache::digests::Digests;
use crate::tools::digest_hash::DigestBuild;

/// In-process cache of completed records.
#[derive(Clone)]
pub struct LocalTier {
    cache: Option<Cache<Digest, Cached, DigestBuild>>,
    /// Saves computing a key's digest (hash) again, for roughly the keys that are in `cache`.
    pub(crate) digests: Arc<Digests>,
    counts: Arc<Counts>,
}

/// Approximate size of a record without a result.
const RECORD_BYTES: u64 = 400;
const DIGESTS_MAX: usize = 1 << 24;

/// Evictions are derived from these counts, because an eviction listener would lock the key on every insert.
#[derive(Default)]
struct Counts {
    inserted: AtomicU64,
    forgotten: AtomicU64,
    evicted: AtomicU64,
}

/// Approximate statistics of the cache.
#[derive(Debug, Clone, Copy)]
pub struct LocalHealth {
    /// Number of records.
    pub entries: u64,
    /// Their total size.
    pub bytes: u64,
    /// Records evicted or not admitted for lack of space since startup.
    pub evicted: u64,
}

impl LocalTier {
    /// Creates a cache of at most `bytes`. 0 disables it.
    pub fn new(bytes: u64) -> Self {
        let digests = Digests::new(usize::try_from(bytes / RECORD_BYTES).unwrap_or(usize::MAX).min(DIGESTS_MAX));
        let bytes = bytes - digests.bytes() as u64;
        // No TTL, which would read a clock on every lookup. Readers check expiry against home time, and the size limit evicts
        // expired records.
        let cache = (bytes > 0).then(|| {
            // LRU, because a message is redelivered soon or never. Moka's default policy favors frequently read entries over new
            // ones, which would send the first redelivery to the home.
            Cache::builder()
                .eviction_policy(EvictionPolicy::lru())
                .max_capacity(bytes)
                .weigher(|_: &Digest, v: &Cached| v.weight())
                .build_with_hasher(DigestBuild::default())
        });
        Self { cache, digests: Arc::new(digests), counts: Arc::default() }
    }

    pub(crate) fn get(&self, digest: &Digest) -> Option<Cached> {
        self.cache.as_ref()?.get(digest)
    }

    pub(crate) fn put(&self, digest: Digest, cached: Cached) {
        if let Some(cache) = &self.cache {
            self.counts.inserted.fetch_add(1, Ordering::Relaxed);
            cache.insert(digest, cached);
        }
    }

    pub(crate) fn forget(&self, digest: &Digest) {
        if let Some(cache) = &self.cache
            && cache.remove(digest).is_some()
        {
            self.counts.forgotten.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the statistics, or `None` if the cache is disabled.
    pub fn health(&self) -> Option<LocalHealth> {
        let cache = self.cache.as_ref()?;
        let Counts { inserted, forgotten, evicted } = &*self.counts;
        // Read before counting the entries, so that a concurrent insert can only cause an underestimate.
        let inserted = inserted.load(Ordering::Relaxed);
        cache.run_pending_tasks();
        let entries = cache.entry_count();
        let gone = inserted.saturating_sub(forgotten.load(Ordering::Relaxed) + entries);
        let evicted = evicted.fetch_max(gone, Ordering::Relaxed).max(gone);
        Some(LocalHealth { entries, bytes: cache.weighted_size(), evicted })
    }
}
