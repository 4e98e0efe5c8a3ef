//! Reads when an operator last forgot a key: deleted it, so that it is `first` again.
//!
//! A client that also records processed keys in its own database ignores its rows from before that time.

use std::collections::BTreeMap;
use std::time::Instant;

use dedup_core::{Group, HomeId, Key, Topic};

use super::Admin;
use crate::home::link::Lane;
use crate::rejection::Rejection;
use crate::topics::retry::home_topic;

impl Admin {
    /// Returns when each key was last forgotten, singly or as part of a time range, in milliseconds on its home's clock.
    ///
    /// Fails if any of the keys' homes does. No other home can respond in its place, because it does not see every forget.
    pub async fn last_forgotten(
        &self,
        topic: &Topic,
        group: &Group<'_>,
        keys: &[Key<'_>],
        deadline: Instant,
    ) -> Result<Vec<Option<i64>>, Rejection> {
        let mut by_home = BTreeMap::<HomeId, Vec<usize>>::new();
        for (index, key) in keys.iter().enumerate() {
            by_home.entry(key.home()).or_default().push(index);
        }
        let mut times = vec![None; keys.len()];
        for (home, indexes) in by_home {
            let home = self.tiers.homes.get(home);
            let scope = home_topic(&self.tiers.homes, home, topic).await?.scope(&self.tiers.secret, group);
            let digests: Vec<_> = indexes.iter().map(|&index| scope.digest(&keys[index]).0).collect();
            let sql = "SELECT dedup.last_forgotten_v1($1, $2, $3), dedup.confirmed_v1() AS confirmed /* dedup: last forgotten */";
            let found: Vec<Option<i64>> = home.query_one(Lane::Operators, deadline, sql, &[&digests], |row| row.try_get(0)).await?;
            for (index, time) in indexes.into_iter().zip(found) {
                times[index] = time;
            }
        }
        Ok(times)
    }
}
