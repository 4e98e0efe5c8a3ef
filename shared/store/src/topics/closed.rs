//! Changes that must account for every request in flight: deleting a topic, and removing states from a machine.
//!
//! The topic is closed to requests in all homes, each home is checked for remaining records or entities, and only then is the change
//! applied. The arbiter, the first home by name, applies it first and so decides whether it happens. `closing` is the id of one attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dedup_core::{Topic, TopicPolicy};
use futures_util::future::join_all;
use uuid::Uuid;

use super::calls::{call_await_closed, call_close_topic, call_entities_in, call_open_topic};
use super::changes::TopicAudit;
use super::unfinished::Unfinished;
use super::{BUSY, Topics, UNREACHABLE, applied, closed_wait_ms, tag};
use crate::home::{Closing, Home, TopicRow};
use crate::postgres::calls::scalar;
use crate::rejection::{Applied, Rejection};
use crate::tools::timeouts::longer_in_tests;
use crate::tools::watched;
use crate::topics::types::{DeleteOutcome, PutOutcome, TopicTag, TopicsError};

/// The arbiter accepts the change only for this long after it has closed the topic.
const ARBITER_CLOSE_TIME: Duration = Duration::from_secs(4);
/// The other homes stay closed for longer. After that, `repair.rs` reopens them, unless the arbiter has applied the change.
const OTHERS_CLOSE_TIME: Duration = Duration::from_secs(12);

/// A change that requires a closed topic.
#[derive(Debug, Clone)]
enum Change {
    /// Deletes the topic, unless it has unexpired records or entities.
    Delete,
    /// Replaces the policy, unless an entity is in one of these states.
    Put(Box<TopicPolicy>, BTreeSet<String>),
}

impl Topics {
    /// Deletes a topic whose records have all expired, or a machine without entities. All homes must be reachable.
    pub async fn delete(
        &self,
        topic: &Topic,
        if_match: Option<TopicTag>,
        actor: &str,
        deadline: Instant,
    ) -> Result<DeleteOutcome, TopicsError> {
        self.require_homes(self.refresh().await)?;
        let old = self.newest(topic).filter(|r| !r.deleted).ok_or(TopicsError::NotFound)?;
        if let Some(wanted) = if_match
            && !self.matches_tag(topic, Some(&old), wanted)
        {
            return Err(TopicsError::VersionDiffers { current: tag(&old) });
        }
        let (row, homes) = self.change(old, Change::Delete, actor, deadline).await?;
        Ok(DeleteOutcome { version: row.policy.version, homes })
    }

    /// Replaces a machine's definition, provided that no entity is in one of `states`.
    pub(super) async fn put_removing_states(
        &self,
        old: &TopicRow,
        policy: TopicPolicy,
        states: BTreeSet<String>,
        actor: &str,
        deadline: Instant,
    ) -> Result<PutOutcome, TopicsError> {
        self.require_homes(self.refresh().await)?;
        let changes = TopicAudit::new(actor, Some(&old.policy), Some(&policy)).changes;
        let (row, homes) = self.change(old.clone(), Change::Put(Box::new(policy), states), actor, deadline).await?;
        Ok(PutOutcome { tag: tag(&row), policy: row.policy, changes, homes, freed: Unfinished::default() })
    }

    /// Runs the change in its own task, so that it continues if the caller disconnects.
    async fn change(
        &self,
        old: TopicRow,
        change: Change,
        actor: &str,
        deadline: Instant,
    ) -> Result<(TopicRow, Vec<(String, bool)>), TopicsError> {
        let (this, actor) = (self.clone(), actor.to_owned());
        let changing = watched::spawn_call("change-closed", async move { this.change_or_reopen(&old, change, &actor, deadline).await });
        changing.await.ok().flatten().unwrap_or(Err(Rejection::unknown().into()))
    }

    async fn change_or_reopen(
        &self,
        old: &TopicRow,
        change: Change,
        actor: &str,
        deadline: Instant,
    ) -> Result<(TopicRow, Vec<(String, bool)>), TopicsError> {
        // Every home needs a copy to close. Otherwise it could receive an open copy while the others are closed.
        self.require_homes(self.send_to_all_homes(old, deadline).await.iter().map(|(_, stored)| stored.is_some()))?;
        let (closing, topic) = (Uuid::new_v4(), &old.policy.topic);
        let done = self.change_closed(old, change, actor, closing, deadline).await;
        let undecided = matches!(&done, Err(TopicsError::Rejected(rejection)) if rejection.applied == Applied::Unknown);
        if done.is_err() && !undecided {
            let reopen_deadline = Instant::now() + longer_in_tests(Duration::from_secs(1)) + self.homes.longest_round_trip();
            join_all(
                self.homes
                    .iter()
                    .map(|home| home.direct(reopen_deadline, async |client, _| call_open_topic(client, topic, closing, false).await)),
            )
            .await;
        }
        done
    }

    /// Closes the topic in all homes, checks them, and applies the change. Each request is therefore either visible to the checks, or runs
    /// afterwards and finds the topic deleted, changed or reopened.
    async fn change_closed(
        &self,
        old: &TopicRow,
        change: Change,
        actor: &str,
        closing: Uuid,
        deadline: Instant,
    ) -> Result<(TopicRow, Vec<(String, bool)>), TopicsError> {
        let began = Instant::now();
        let topic = &old.policy.topic;
        let arbiter = self.arbiter().ok_or(UNREACHABLE)?;
        let closed = join_all(self.homes.iter().map(|home| async move {
            let ms = if Arc::ptr_eq(home, arbiter) { ARBITER_CLOSE_TIME } else { OTHERS_CLOSE_TIME };
            let ms = i32::try_from(ms.as_millis()).unwrap_or(i32::MAX);
            // A failure counts as not applied, because a topic reopens if its change is never decided.
            let closed = home.direct(deadline, async |client, _| call_close_topic(client, topic, closing, true, ms).await).await;
            closed.map_err(|rejection| Rejection::not_applied(rejection.kind)).and_then(|version| version.ok_or(BUSY))
        }))
        .await;
        let versions: Vec<i64> = closed.into_iter().collect::<Result<_, _>>()?;
        let checks = join_all(self.homes.iter().map(|home| async move {
            let used =
                home.direct(deadline, async |client, _| call_await_closed(client, topic, closing, closed_wait_ms(deadline)).await).await;
            let used = used.map_err(|rejection| Rejection::not_applied(rejection.kind)).and_then(|used| used.ok_or(BUSY));
            used.map(|used| (home.spec.name.clone(), used))
        }))
        .await;
        let used: Vec<(String, bool)> = checks.into_iter().collect::<Result<_, _>>()?;
        let version = versions.into_iter().max().unwrap_or(old.policy.version) + 1;
        let (policy, deleted) = match change {
            Change::Delete => {
                let homes: Vec<String> = used.into_iter().filter(|(_, used)| *used).map(|(name, _)| name).collect();
                if !homes.is_empty() {
                    return Err(TopicsError::InUse { homes, until_ms: self.used_until(topic, deadline).await? });
                }
                (old.policy.clone(), true)
            }
            Change::Put(policy, states) => {
                let states: Vec<String> = states.into_iter().collect();
                let homes = join_all(self.homes.iter().map(|home| entities_in(home, topic, &states, deadline))).await;
                let mut homes: BTreeMap<_, _> = homes.into_iter().collect::<Result<_, _>>()?;
                homes.retain(|_, states: &mut BTreeMap<_, _>| !states.is_empty());
                if !homes.is_empty() {
                    return Err(TopicsError::EntitiesIn { homes });
                }
                (*policy, false)
            }
        };
        // Give up if this took too long. The other homes could otherwise reopen while the arbiter still accepts the change.
        if began.elapsed() > ARBITER_CLOSE_TIME {
            return Err(BUSY.into());
        }
        let closed = Closing { id: closing, deletes: deleted, has_expired: false };
        let row = TopicRow { stamp: closing, deleted, changed_ms: 0, policy: TopicPolicy { version, ..policy }, closing: Some(closed) };
        let audit = TopicAudit::new(actor, Some(&old.policy), (!deleted).then_some(&row.policy));
        if !self.arbitrate([arbiter], &row, None, &audit, deadline).await? {
            return Err(BUSY.into());
        }
        let homes = applied(self.send_to_all_homes(&row, deadline).await, &row);
        Ok((row, homes))
    }

    /// Returns the time until which the topic may have live records in any home, apart from held ones.
    async fn used_until(&self, topic: &Topic, deadline: Instant) -> Result<Option<i64>, Rejection> {
        let sql = "SELECT dedup.topic_used_until_v1($1) /* dedup: await closed topic */";
        let read = async |home: &Arc<Home>| home.direct(deadline, async |client, _| scalar(client, sql, &[&topic.as_str()]).await).await;
        let times: Result<Vec<Option<i64>>, _> = join_all(self.homes.iter().map(read)).await.into_iter().collect();
        Ok(times.map_err(|rejection| Rejection::not_applied(rejection.kind))?.into_iter().flatten().max())
    }
}

/// Returns the home's name, and the number of its entities in each of these states.
async fn entities_in(
    home: &Home,
    machine: &Topic,
    states: &[String],
    deadline: Instant,
) -> Result<(String, BTreeMap<String, i64>), Rejection> {
    let found = home.direct(deadline, async |client, _| call_entities_in(client, machine, states).await).await;
    found.map(|found| (home.spec.name.clone(), found.into_iter().collect())).map_err(|rejection| Rejection::not_applied(rejection.kind))
}
