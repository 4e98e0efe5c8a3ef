//! What the service hands out: issued keys and ids.

use std::time::Instant;

use dedup_core::{HomeId, IssuedKeys, Topic};

use crate::Store;
use crate::topics::retry::home_topic;
use crate::{Rejection, RejectionKind};

/// Issued keys.
#[derive(Debug, Clone)]
pub struct Issued {
    /// The keys, in full.
    pub keys: Vec<String>,
    /// Home time before which each can be used for the first time, ms.
    pub expires_ms: i64,
}

impl Store {
    /// Issues keys of a topic with one prefix. This needs no call: issued keys are not stored, and home time is bounded locally.
    ///
    /// # Errors
    /// The home was never heard of, so nobody knows its time, or it has no such topic.
    pub async fn issue(&self, topic: &Topic, (home, prefix): (HomeId, &str), lifetime_ms: i64, count: usize) -> Result<Issued, Rejection> {
        let home = self.inner.homes.get(home);
        let policy = home_topic(home, topic).await?;
        let now_ms = home.clock.cache_bound_ms().ok_or(Rejection::not_applied(RejectionKind::HomeUnavailable))?;
        let expires_ms = now_ms + lifetime_ms;
        let issuer = IssuedKeys::new(&self.inner.secret, topic, policy.generation, prefix);
        Ok(Issued { keys: (0..count).map(|_| issuer.issue(expires_ms, rand::random())).collect(), expires_ms })
    }

    /// The first of 10,000 ids that are this caller's alone: the others are behind it by their last four digits.
    ///
    /// # Errors
    /// The home is unavailable.
    pub async fn next_ids(&self, home: HomeId, deadline: Instant) -> Result<String, Rejection> {
        self.inner.homes.get(home).next_ids(deadline).await
    }
}
