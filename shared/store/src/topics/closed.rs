//! What must not overlook anything that is under way, a deletion and a definition that gives up states: the topic is closed everywhere, looked through
//! everywhere, and changed only if nothing speaks against it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dedup_core::{Topic, TopicPolicy};
use futures_util::future::join_all;
use uuid::Uuid;

use super::calls::{call_await_closed, call_close_topic, call_entities_in, call_open_topic};
use super::changes::TopicAudit;
use super::unfinished::Unfinished;
use super::{AWAY, BUSY, Topics, applied, closed_wait_ms, tag};
use crate::home::{Closing, Home, TopicRow};
use crate::rejection::{Applied, Rejection};
use crate::tools::timeouts::longer_in_tests;
use crate::tools::watched;
use crate::topics::types::{DeleteOutcome, PutOutcome, TopicTag, TopicsError};

/// The home that decides takes what it is closed for within so long; the others stay closed for longer, and then ask it.
const DECIDES: Duration = Duration::from_secs(4);
const CLOSES: Duration = Duration::from_secs(12);

/// What is to become of a topic.
#[derive(Debug, Clone)]
enum Change {
    /// It is deleted, if no records or entities of it live.
    Delete,
    /// It gets another policy, if no entities of it are in these states.
    Put(Box<TopicPolicy>, BTreeSet<String>),
}

impl Topics {
    /// Deletes a topic whose records are all past their windows, or a machine without entities. Every home must be asked, so every home must be there.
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
            && !self.is_meant(topic, Some(&old), wanted)
        {
            return Err(TopicsError::VersionDiffers { current: tag(&old) });
        }
        let (row, homes) = self.change(old, Change::Delete, actor, deadline).await?;
        Ok(DeleteOutcome { version: row.policy.version, homes })
    }

    /// Gives a machine a definition in which no entity may be in some states.
    pub(super) async fn put_emptied(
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

    /// Once begun, it goes on if its caller does not.
    async fn change(
        &self,
        old: TopicRow,
        change: Change,
        actor: &str,
        deadline: Instant,
    ) -> Result<(TopicRow, Vec<(String, bool)>), TopicsError> {
        let (this, actor) = (self.clone(), actor.to_owned());
        let changing = watched::spawn_call("change-closed", async move { this.change_now(&old, change, &actor, deadline).await });
        changing.await.ok().flatten().unwrap_or(Err(Rejection::unknown().into()))
    }

    async fn change_now(
        &self,
        old: &TopicRow,
        change: Change,
        actor: &str,
        deadline: Instant,
    ) -> Result<(TopicRow, Vec<(String, bool)>), TopicsError> {
        // A home without a copy would get one from others, open, while the rest is closed.
        self.require_homes(self.offer_all(old, deadline).await.iter().map(|(_, kept)| kept.is_some()))?;
        let (closing, topic) = (Uuid::new_v4(), &old.policy.topic);
        let done = self.change_closed(old, change, actor, closing, deadline).await;
        let undecided = matches!(&done, Err(TopicsError::Refused(refusal)) if refusal.applied == Applied::Unknown);
        if done.is_err() && !undecided {
            let soon = Instant::now() + longer_in_tests(Duration::from_secs(1)) + self.homes.longest_round_trip();
            join_all(self.homes.iter().map(|h| h.direct(soon, async |client, _| call_open_topic(client, topic, closing, false).await)))
                .await;
        }
        done
    }

    /// Closed everywhere, a question is either seen by all of this, or comes after it and finds the topic gone, changed, or open again.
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
        let decider = self.decider().ok_or(AWAY)?;
        let closed = join_all(self.homes.iter().map(|h| async move {
            let ms = if Arc::ptr_eq(h, decider) { DECIDES } else { CLOSES };
            let ms = i32::try_from(ms.as_millis()).unwrap_or(i32::MAX);
            // Nothing of consequence: what was closed and not decided is opened again.
            let closed = h.direct(deadline, async |client, _| call_close_topic(client, topic, closing, true, ms).await).await;
            closed.map_err(|refusal| Rejection::not_applied(refusal.kind)).and_then(|version| version.ok_or(BUSY))
        }))
        .await;
        let versions: Vec<i64> = closed.into_iter().collect::<Result<_, _>>()?;
        let looked = join_all(self.homes.iter().map(|h| async move {
            let used =
                h.direct(deadline, async |client, _| call_await_closed(client, topic, closing, closed_wait_ms(deadline)).await).await;
            let used = used.map_err(|refusal| Rejection::not_applied(refusal.kind)).and_then(|used| used.ok_or(BUSY));
            used.map(|used| (h.spec.name.clone(), used))
        }))
        .await;
        let used: Vec<(String, bool)> = looked.into_iter().collect::<Result<_, _>>()?;
        let version = versions.into_iter().max().unwrap_or(old.policy.version) + 1;
        let (policy, deleted) = match change {
            Change::Delete => {
                let homes: Vec<String> = used.into_iter().filter(|(_, used)| *used).map(|(name, _)| name).collect();
                if !homes.is_empty() {
                    return Err(TopicsError::InUse { homes });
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
        // Later than that the others might be open again before the one that decides stops taking it.
        if began.elapsed() > DECIDES {
            return Err(BUSY.into());
        }
        let closed = Closing { id: closing, deletes: deleted, has_expired: false };
        let row = TopicRow { stamp: closing, deleted, changed_ms: 0, policy: TopicPolicy { version, ..policy }, closing: Some(closed) };
        let audit = TopicAudit::new(actor, Some(&old.policy), (!deleted).then_some(&row.policy));
        if !self.settle([decider], &row, None, &audit, deadline).await? {
            return Err(BUSY.into());
        }
        let homes = applied(self.offer_all(&row, deadline).await, &row);
        Ok((row, homes))
    }
}

/// How many entities are in which of some states of a machine, in one home.
async fn entities_in(
    home: &Home,
    machine: &Topic,
    states: &[String],
    deadline: Instant,
) -> Result<(String, BTreeMap<String, i64>), Rejection> {
    let found = home.direct(deadline, async |client, _| call_entities_in(client, machine, states).await).await;
    found.map(|found| (home.spec.name.clone(), found.into_iter().collect())).map_err(|refusal| Rejection::not_applied(refusal.kind))
}
