//! Manages topics across all homes.
//!
//! Each home decides with its own copy of a topic. The copy with the highest version eventually replaces all others. A random id of each
//! update, its stamp, breaks ties.

mod calls;
pub(crate) mod changes;
mod closed;
mod forget;
pub(crate) mod groups;
mod put;
mod repair;
pub(crate) mod retry;
pub(crate) mod types;
pub(crate) mod unfinished;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dedup_core::{Topic, TopicPolicy};
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::calls::{Proposal, call_put_topic};
use crate::home::{Home, Homes, TopicRow};
use crate::rejection::{Applied, Rejection, RejectionKind};
use crate::topics::types::{TopicTag, TopicsError};

/// The topics of all homes.
#[derive(Clone)]
pub struct Topics {
    homes: Homes,
}

impl Topics {
    /// Starts the background task that updates homes with outdated copies.
    pub(crate) fn start(homes: Homes, stop: CancellationToken) -> Self {
        let this = Self { homes };
        repair::start(this.clone(), stop);
        this
    }

    /// Returns the newest known copy, even of a deleted topic. Deleting all keys of a topic or group raises a counter in the copy (its
    /// generation) but not its version, so the result takes the highest counters of all copies.
    fn newest(&self, topic: &Topic) -> Option<TopicRow> {
        let copies: Vec<Arc<TopicRow>> = self.homes.iter().filter_map(|h| h.topics.get(topic)).map(|c| c.row).collect();
        let mut newest = TopicRow::clone(copies.iter().max_by_key(|row| row.rank())?);
        copies.iter().for_each(|row| newest.policy.catch_up(&row.policy));
        Some(newest)
    }

    /// Returns the newest known copy of a topic. If none is known, it first reloads the topics of all homes.
    ///
    /// # Errors
    /// No copy is known, and a home that could have one is unreachable.
    pub async fn find(&self, topic: &Topic) -> Result<Option<Arc<TopicPolicy>>, Rejection> {
        if let Some(policy) = self.known(topic) {
            return Ok(Some(policy));
        }
        let were_read = self.refresh().await;
        match self.known(topic) {
            None if were_read.contains(&false) => Err(Rejection::not_applied(RejectionKind::HomeUnavailable)),
            found => Ok(found),
        }
    }

    /// Like [`Topics::find`], but ignores unreachable homes, so that topics can be managed during an outage.
    ///
    /// # Errors
    /// No home was ever reached.
    pub async fn find_definition(&self, topic: &Topic) -> Result<Option<Arc<TopicPolicy>>, Rejection> {
        match self.find(topic).await {
            Err(_) if self.homes.iter().any(|home| home.topics.is_loaded()) => Ok(None),
            found => found,
        }
    }

    /// Returns the newest known policy of a topic, without calling a home.
    pub fn known(&self, topic: &Topic) -> Option<Arc<TopicPolicy>> {
        self.homes.newest_topic(topic)
    }

    /// Reloads the topics of all homes, and returns for each home whether that succeeded.
    async fn refresh(&self) -> Vec<bool> {
        let began = Instant::now();
        join_all(self.homes.iter().map(|h| async move { h.rejection().is_none() && h.topics.refresh(began).await })).await
    }

    /// Checks that an action can reach every home of the deployment.
    ///
    /// # Errors
    /// This instance's configuration lacks a home.
    pub fn require_configured_homes(&self) -> Result<(), TopicsError> {
        let unconfigured = self.homes.unconfigured();
        if unconfigured.is_empty() { Ok(()) } else { Err(TopicsError::HomesUnconfigured(unconfigured)) }
    }

    /// Fails with the names of the homes that are not configured or have not responded. `responded` has an entry for each configured home.
    fn require_homes(&self, responded: impl IntoIterator<Item = bool>) -> Result<(), TopicsError> {
        self.require_configured_homes()?;
        let missing: Vec<String> =
            self.homes.iter().zip(responded).filter(|(_, responded)| !responded).map(|(home, _)| home.spec.name.clone()).collect();
        if missing.is_empty() { Ok(()) } else { Err(TopicsError::HomesUnavailable(missing)) }
    }

    /// Reloads the topics of all reachable homes, and returns the names of those that are not deleted.
    pub async fn refreshed_names(&self) -> Vec<Topic> {
        self.refresh().await;
        self.names()
    }

    /// Returns the names of the known topics that are not deleted. A topic that another instance has just created may be missing.
    pub fn names(&self) -> Vec<Topic> {
        self.names_where(|row| !row.deleted).into_iter().collect()
    }

    /// Returns the names of the topics of which any home has a copy that `accepts` matches.
    fn names_where(&self, accepts: impl Fn(&TopicRow) -> bool) -> BTreeSet<Topic> {
        let copies: Vec<_> = self.homes.iter().map(|home| home.topics.all()).collect();
        copies.iter().flat_map(|copies| copies.iter()).filter(|(_, copy)| accepts(&copy.row)).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the names that `wanted` accepts, including those of deleted topics.
    pub fn names_including_deleted(&self, wanted: impl Fn(&Topic) -> bool) -> Vec<String> {
        let of_home = |home: &Arc<Home>| home.topics.all().keys().filter(|topic| wanted(topic)).map(Topic::to_string).collect::<Vec<_>>();
        self.homes.iter().flat_map(of_home).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns each topic that is not deleted, with its [`Topics::versions`].
    pub async fn list(&self) -> Vec<(Arc<TopicPolicy>, Vec<(String, i64)>)> {
        self.refresh().await;
        let with_versions =
            |name: &Topic| self.newest(name).filter(|row| !row.deleted).map(|row| (Arc::new(row.policy), self.versions(name)));
        self.names_where(|_| true).iter().filter_map(with_versions).collect()
    }

    /// Returns each home's name and its version of a topic, which is 0 if it has no copy.
    pub fn versions(&self, topic: &Topic) -> Vec<(String, i64)> {
        self.homes.iter().map(|h| (h.spec.name.clone(), h.topics.get(topic).map_or(0, |c| c.policy.version))).collect()
    }

    /// Returns the newest known copy of a topic with its `ETag`. They must come from one copy, or `If-Match` could miss a change.
    pub fn tagged(&self, topic: &Topic) -> Option<(TopicPolicy, TopicTag)> {
        let row = self.newest(topic).filter(|row| !row.deleted)?;
        let tag = tag(&row);
        Some((row.policy, tag))
    }

    /// Returns whether `row` matches an `If-Match` tag. Concurrent updates can share a version, and then only a tag with a stamp matches.
    fn matches_tag(&self, topic: &Topic, row: Option<&TopicRow>, wanted: TopicTag) -> bool {
        let same = |stamp: Uuid| {
            self.homes.iter().filter_map(|h| h.topics.get(topic)).all(|c| c.policy.version != wanted.version || c.row.stamp == stamp)
        };
        row.map_or(wanted.version == 0, |row| {
            row.policy.version == wanted.version && wanted.stamp.map_or_else(|| same(row.stamp), |stamp| stamp == row.stamp)
        })
    }

    /// Returns the home that decides between conflicting changes. It is the first by name, even if it is unreachable.
    fn arbiter(&self) -> Option<&Arc<Home>> {
        self.homes.iter().min_by(|a, b| a.spec.name.cmp(&b.spec.name))
    }

    /// Sends a copy to every home. Returns each home's name and, if it has responded, its version and stamp afterwards.
    async fn send_to_all_homes(&self, row: &TopicRow, deadline: Instant) -> Vec<(String, Option<(i64, Uuid)>)> {
        join_all(self.homes.iter().map(|h| async move { (h.spec.name.clone(), send_copy(h, row, None, deadline).await.ok()) })).await
    }
}

/// The rejection for an unreachable home.
const UNREACHABLE: Rejection = Rejection { kind: RejectionKind::HomeUnavailable, applied: Applied::No };
/// The rejection while an open transaction or another change blocks the topic.
const BUSY: Rejection = Rejection { kind: RejectionKind::KeyBusy, applied: Applied::No };
/// The tag of a topic that does not exist.
const NO_TOPIC: TopicTag = TopicTag { version: 0, stamp: None };

/// Returns how long a topic that is closed to requests waits for open transactions: up to a second, but with time left to
/// reopen it and report the cause before the deadline.
fn closed_wait_ms(deadline: Instant) -> i32 {
    let left = deadline.saturating_duration_since(Instant::now());
    let wait = (left * 3 / 4).min(crate::tools::timeouts::longer_in_tests(Duration::from_secs(1)));
    i32::try_from(wait.as_millis()).unwrap_or(i32::MAX)
}

fn tag(row: &TopicRow) -> TopicTag {
    TopicTag { version: row.policy.version, stamp: Some(row.stamp) }
}

/// Sends a copy to a home, and returns the version and stamp that the home has afterwards.
async fn send_copy(home: &Arc<Home>, row: &TopicRow, proposal: Option<Proposal<'_>>, deadline: Instant) -> Result<(i64, Uuid), Rejection> {
    // If the home has missed a deletion of all keys of the topic or a group, apply that first (`forget.rs`).
    let home_copy = home.topics.get(&row.policy.topic).filter(|c| !c.row.deleted && !row.deleted);
    if home_copy.as_ref().is_some_and(|c| c.policy.is_behind(&row.policy)) {
        forget::catch_up(home, &row.policy, deadline).await?;
    }
    if let Some(rank) = home_copy.map(|c| c.row.rank()).filter(|rank| *rank >= row.rank()) {
        return Ok(rank);
    }
    let stored = home.direct(deadline, async |client, _| call_put_topic(client, row, proposal).await).await?;
    home.topics.refresh_after_change().await;
    Ok(stored)
}

/// Returns each home's name, and whether it has this copy or a newer one.
fn applied(stored: Vec<(String, Option<(i64, Uuid)>)>, row: &TopicRow) -> Vec<(String, bool)> {
    stored.into_iter().map(|(home, rank)| (home, rank.is_some_and(|rank| rank >= row.rank()))).collect()
}
