//! Listing, counting and acknowledging the conflicts of one home.

use std::time::Instant;

use dedup_core::HomeId;

use crate::Store;
use crate::postgres::{call_acknowledge_ids, call_acknowledge_topic, call_conflicts, call_count_conflicts};
use crate::{Acknowledgement, Conflict, ConflictQuery, Rejection};

impl Store {
    /// Returns conflicts before an id, newest first.
    pub async fn conflicts(
        &self,
        home: HomeId,
        query: &ConflictQuery,
        before: i64,
        limit: i32,
        deadline: Instant,
    ) -> Result<Vec<Conflict>, Rejection> {
        self.inner.homes.get(home).direct(deadline, async |client, who| call_conflicts(client, who, query, before, limit).await).await
    }

    /// Counts the unacknowledged conflicts of some topics, up to 10,000.
    pub async fn count_conflicts(&self, home: HomeId, topics: &[String], deadline: Instant) -> Result<i64, Rejection> {
        self.inner.homes.get(home).direct(deadline, async |client, _| call_count_conflicts(client, topics).await).await
    }

    /// Acknowledges those of `ids` that belong to `topics` (`None`: to any topic). Returns each one's id and topic.
    pub async fn acknowledge_ids(
        &self,
        home: HomeId,
        ids: &[i64],
        topics: Option<&[String]>,
        by: Acknowledgement<'_>,
        deadline: Instant,
    ) -> Result<Vec<(i64, String)>, Rejection> {
        self.inner.homes.get(home).direct(deadline, async |client, who| call_acknowledge_ids(client, who, ids, topics, by).await).await
    }

    /// Acknowledges at most `limit` open conflicts of a topic that were found before `before_ms`. Returns how many.
    pub async fn acknowledge_topic(
        &self,
        home: HomeId,
        topic: &str,
        before_ms: i64,
        limit: i32,
        by: Acknowledgement<'_>,
        deadline: Instant,
    ) -> Result<i64, Rejection> {
        let call = async |client: &_, who: &_| call_acknowledge_topic(client, who, topic, before_ms, limit, by).await;
        self.inner.homes.get(home).direct(deadline, call).await
    }
}
