//! Reads a key in every tier without claiming it.

use std::sync::Arc;
use std::time::Instant;

use dedup_core::{Digest, Group, HomeId, Key, Record, Tier, Topic};
use tokio_postgres::Row;
use uuid::Uuid;

use super::Admin;
use super::types::ActiveVerification;
use crate::cache::cached::Cached;
use crate::claims::response_rows::{read_record, read_result};
use crate::fallback::Fallback;
use crate::home::Home;
use crate::postgres::JsonText;
use crate::postgres::calls::{Decoded, scalar};
use crate::rejection::Rejection;
use crate::tiers::Validity;
use crate::topics::retry::home_topic;

const LOOKUP: &str = "SELECT *, r_omitted AS omitted, r_status AS result_status, r_media AS media_type, r_headers AS headers,
                             r_body AS body, r_keep AS keep_until_ms, dedup.confirmed_v1() AS confirmed,
                             dedup.is_legacy_topic_v1($4) AS is_legacy_topic, dedup.active_verification_v1(digest, fence) AS verification
                        FROM dedup.lookup_v1($1, $2, $3) /* dedup: lookup */";

/// The result of looking up a key in a home.
#[derive(Debug, Clone)]
pub struct HomeLookup {
    /// The key's record, even if it has expired.
    pub record: Option<Arc<Record>>,
    /// The id and state of the segment (table partition) that stores it.
    pub segment: Option<(i32, String)>,
    /// The owner of the claim.
    pub owner: Option<String>,
    /// Note of a release or extension.
    pub note: Option<String>,
    /// Set while a consumer is verifying the key.
    pub verification: Option<ActiveVerification>,
    /// The home's time of the lookup, in ms.
    pub home_ms: i64,
    /// The fallback home (one that decides in place of the key's own) that has the record, if any.
    pub decided_in: Option<HomeId>,
    /// Whether the topic can hold HTTP keys in the formats of releases up to 0.4.0.
    pub is_legacy_topic: bool,
}

/// The result of looking up a key in one cache.
#[derive(Debug, Clone)]
pub struct TierReport {
    /// The cache's tier.
    pub tier: Tier,
    /// The cached record.
    pub record: Option<Arc<Record>>,
    /// `absent`, `believed` if the entry is valid, or the reason why it is invalid.
    pub state: &'static str,
}

/// The result of looking up a key in every tier.
#[derive(Debug, Clone)]
pub struct KeyLookup {
    /// The results of the local (memory) and hot (Redis) tiers.
    pub caches: Vec<TierReport>,
    /// The home's result, which is authoritative.
    pub home: Result<HomeLookup, Rejection>,
    /// Whether this region's fallback home decides the key, because its topic is `eventual`.
    pub is_eventual: bool,
}

impl Admin {
    /// Reads a key in every tier without claiming it. Fails only if the topic cannot be found in the key's home.
    pub async fn lookup(&self, topic: &Topic, group: &Group<'_>, key: &Key<'_>, deadline: Instant) -> Result<KeyLookup, Rejection> {
        let home = self.tiers.homes.get(key.home());
        let fallback = self.fallbacks.active(home, topic);
        let is_eventual = fallback.as_ref().is_some_and(|fallback| fallback.is_eventual);
        if let Some(fallback) = fallback
            && let Some(lookup) = self.lookup_in_fallback(&fallback, topic, group, key, deadline).await
        {
            // A record is not cached until it has reached the key's home.
            return Ok(KeyLookup { caches: Vec::new(), home: Ok(lookup), is_eventual });
        }
        let policy = home_topic(&self.tiers.homes, home, topic).await?;
        let digest = policy.scope(&self.tiers.secret, group).digest(key);
        let mut caches = Vec::new();
        let validity = Validity::of(home);
        let report = |tier, cached: Option<Cached>| {
            let state = cached.as_ref().map_or("absent", |c| validity.why_invalid(&digest, c).unwrap_or("believed"));
            TierReport { tier, record: cached.map(|c| c.record), state }
        };
        caches.push(report(Tier::Local, self.tiers.local.get(&digest)));
        if let Some(hot) = &self.tiers.hot {
            caches.push(report(Tier::Hot, hot.peek(digest).await));
        }
        Ok(KeyLookup { caches, home: lookup_in(home, digest, topic, deadline).await, is_eventual })
    }

    /// Returns the key's record in the home that decides in place of the key's own, unless it is only a copy that `dedup reshard` left.
    async fn lookup_in_fallback(
        &self,
        Fallback { home, key_home, .. }: &Fallback<'_>,
        topic: &Topic,
        group: &Group<'_>,
        key: &Key<'_>,
        deadline: Instant,
    ) -> Option<HomeLookup> {
        let digest = home_topic(&self.tiers.homes, home, topic).await.ok()?.scope(&self.tiers.secret, group).digest(key);
        let lookup = lookup_in(home, digest, topic, deadline).await.ok()?;
        lookup.record.as_ref()?;
        let sql = "SELECT dedup.leftover_copies_v1($1, ARRAY[$2::uuid]) = '{}' /* dedup: lookup */";
        let is_grant: bool = home.direct(deadline, async |client, _| scalar(client, sql, &[&key_home.name, &digest.0]).await).await.ok()?;
        // Only the key's own home knows whether it has keys of older formats.
        is_grant.then_some(HomeLookup { decided_in: Some(home.id), is_legacy_topic: true, ..lookup })
    }
}

pub(super) async fn lookup_in(home: &Home, digest: Digest, topic: &Topic, deadline: Instant) -> Result<HomeLookup, Rejection> {
    home.read(deadline, LOOKUP, &[&digest.0, &topic.as_str()], read_lookup).await
}

pub(super) fn read_verification(row: &Row) -> Decoded<Option<ActiveVerification>> {
    Ok(row.try_get::<_, Option<JsonText<_>>>("verification")?.map(|JsonText(verification)| verification))
}

fn read_lookup(row: &Row) -> Decoded<HomeLookup> {
    let (home_ms, is_legacy_topic) = (row.try_get("home_ms")?, row.try_get("is_legacy_topic")?);
    let mut lookup = HomeLookup {
        record: None,
        segment: None,
        owner: None,
        note: None,
        verification: read_verification(row)?,
        home_ms,
        decided_in: None,
        is_legacy_topic,
    };
    if row.try_get::<_, Option<Uuid>>("digest")?.is_some() {
        lookup.record = read_record(row, read_result(row)?)?;
        lookup.segment = Some((row.try_get("segment_id")?, row.try_get("segment_state")?));
        (lookup.owner, lookup.note) = (row.try_get("owner")?, row.try_get("note")?);
    }
    Ok(lookup)
}
