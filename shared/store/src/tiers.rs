//! Reads and fills the two caches in front of the homes: memory (`local`) and Redis (`hot`). An entry becomes invalid when its window
//! ends, its key is forgotten (deleted on request), or its home fails over or is restored.

use std::sync::Arc;

use dedup_core::{Digest, Record, Secret, State, Tier};
use uuid::Uuid;

use crate::cache::cached::Cached;
use crate::cache::hot::HotTier;
use crate::cache::local::LocalTier;
use crate::home::{Home, Homes};
use crate::postgres::ReadPosition;
use crate::tools::sabotage;
use crate::tools::trace::Traced;

pub struct Tiers {
    pub homes: Homes,
    pub local: LocalTier,
    pub hot: Option<HotTier>,
    pub secret: Secret,
}

/// The current state of a home, which its cache entries are validated against.
pub struct Validity<'a> {
    home: &'a Home,
    /// What a valid entry has: a hash that identifies the home's database and server process, and a number that rises with each failover or
    /// restore (the incarnation). `None` before the first connection.
    ///
    /// No entry is valid until then, even during an outage. The home would not know of this instance, and could report a forget as done
    /// while the instance still returned `duplicate`. Nor could the instance tell whether an entry predates a restore or failover.
    identity: Option<(Uuid, i32)>,
    /// An upper bound of the home's time, so that an entry near its expiry is a miss.
    now_ms: i64,
}

impl<'a> Validity<'a> {
    pub fn of(home: &'a Home) -> Self {
        Self { home, identity: home.server.cache_identity(), now_ms: home.server.clock.cache_bound_ms().unwrap_or(i64::MAX) }
    }

    pub fn why_invalid(&self, digest: &Digest, cached: &Cached) -> Option<&'static str> {
        if self.identity != Some((cached.home_id, cached.incarnation)) {
            Some("from another home or incarnation")
        } else if !self.home.forgets.allows(digest, cached.as_of) && !sabotage::injects_bug("back-fill-after-forget") {
            Some("forgotten since, or the forget log is not loaded")
        } else if self.now_ms >= cached.record.expires_ms {
            Some("past its window")
        } else if cached.record.result.as_ref().and_then(|r| r.keep_until_ms).is_some_and(|until| self.now_ms >= until) {
            Some("its result is kept no longer")
        } else {
            None
        }
    }
}

impl Tiers {
    /// Searches memory, then Redis, for digests (hashes of keys). `decide` gets a digest's index in `digests`, its valid entry, the home's
    /// time and the tier.
    pub async fn find_cached<T>(
        &self,
        home: &Home,
        digests: &[Digest],
        decide: impl Fn(usize, &Cached, i64, Tier) -> Option<T>,
    ) -> Vec<Option<T>> {
        let use_entry = |validity: &Validity<'_>, item: usize, cached: &Cached, tier| {
            validity.why_invalid(&digests[item], cached).is_none().then(|| decide(item, cached, validity.now_ms, tier)).flatten()
        };
        let mut span = Traced::tier("local", &home.spec.name, digests.len());
        let validity = Validity::of(home);
        let local = |(item, digest)| self.local.get(digest).and_then(|cached| use_entry(&validity, item, &cached, Tier::Local));
        let mut hits: Vec<Option<T>> = digests.iter().enumerate().map(local).collect();
        let misses: Vec<usize> = (0..digests.len()).filter(|item| hits[*item].is_none()).collect();
        span.record_results(digests.len() - misses.len());
        drop(span);
        // Redis is skipped while it rarely hits, unless the home is remote or unreachable.
        if let Some(hot) = &self.hot
            && !misses.is_empty()
            && (home.link.is_remote() || home.rejection().is_some() || hot.should_read())
        {
            let mut span = Traced::tier("hot", &home.spec.name, misses.len());
            let found = hot.get(misses.iter().map(|item| digests[*item]).collect()).await;
            span.record_results(found.iter().flatten().count());
            drop(span);
            let validity = Validity::of(home);
            for (item, cached) in misses.into_iter().zip(found) {
                if let Some(cached) = cached
                    && let Some(hit) = use_entry(&validity, item, &cached, Tier::Hot)
                {
                    self.local.put(digests[item], cached);
                    hits[item] = Some(hit);
                }
            }
        }
        hits
    }

    /// Caches those of the committed records that are completed and unexpired.
    pub fn cache_records<'r>(&self, home: &Home, records: impl IntoIterator<Item = (Digest, &'r Arc<Record>, ReadPosition)>) {
        let Validity { identity: Some((home_id, _)), now_ms, .. } = Validity::of(home) else { return };
        for (digest, record, read_position) in records {
            let Some(cached) = Cached::of(record, read_position, home_id).filter(|_| now_ms < record.expires_ms) else { continue };
            if let (Some(hot), State::Done) = (&self.hot, record.state) {
                hot.put(digest, cached.clone(), now_ms);
            }
            self.local.put(digest, cached);
        }
    }
}
