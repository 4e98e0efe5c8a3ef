//! Creates and updates topics. One home, the arbiter, decides between concurrent changes, and the winner is sent to all homes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use dedup_core::{Mode, OnFailure, Topic, TopicPolicy};
use futures_util::future::join_all;
use uuid::Uuid;

use super::calls::Proposal;
use super::changes::{SettingChanges, TopicAudit};
use super::unfinished::{Unfinished, enforces_hold};
use super::{NO_TOPIC, Topics, applied, send_copy, tag};
use crate::home::{Home, TopicRow};
use crate::propagation::await_topics;
use crate::rejection::{Applied, Rejection, RejectionKind};
use crate::topics::types::{PutOutcome, PutTopic, TopicSpec, TopicsError};

/// The limit on attempts when an update keeps losing to concurrent changes.
const ATTEMPTS_MAX: usize = 50;

impl Topics {
    /// Creates or updates a topic in all reachable homes. The others get it when they recover. An update counts as applied in a home once
    /// every connected instance has read it there, because instances also respond from their caches.
    pub async fn put(&self, put: PutTopic, deadline: Instant) -> Result<PutOutcome, TopicsError> {
        let mut outcome = self.put_in_homes(&put, deadline).await?;
        if outcome.policy.version > 1 {
            let confirm = async |((_, applied), home): (&mut (String, bool), &Arc<Home>)| {
                *applied = *applied && await_topics(&self.homes, home, deadline).await;
            };
            join_all(outcome.homes.iter_mut().zip(self.homes.iter()).map(confirm)).await;
        }
        Ok(outcome)
    }

    async fn put_in_homes(&self, put: &PutTopic, deadline: Instant) -> Result<PutOutcome, TopicsError> {
        for _ in 0..ATTEMPTS_MAX {
            self.refresh().await;
            let old = self.newest(&put.topic);
            let live = old.as_ref().filter(|r| !r.deleted);
            if let Some(wanted) = put.if_match
                && !self.matches_tag(&put.topic, live, wanted)
            {
                return Err(TopicsError::VersionDiffers { current: live.map_or(NO_TOPIC, tag) });
            }
            let (spec, removed_states) = match live {
                Some(row) => put.spec.as_update_of(&row.policy)?,
                None => (put.spec.for_new_topic(put.pin_if_new.as_ref()), BTreeSet::new()),
            };
            if put.omits_on_failure && live.is_some_and(|old| old.policy.policies.on_failure == OnFailure::Hold) {
                return Err(TopicsError::HoldOmitted);
            }
            // In observe mode even completed keys run again, and no count could include those that complete meanwhile.
            if spec.policies.mode == Mode::Observe && !put.stop_enforcing && live.is_some_and(|old| enforces_hold(&old.policy.policies)) {
                return Err(TopicsError::HoldEnforced);
            }
            // An identical update creates no new version, but brings outdated homes up to date.
            if let Some(row) = live.filter(|row| spec.matches_policy(&row.policy)) {
                let stored = if put.dry_run { Vec::new() } else { self.send_to_all_homes(row, deadline).await };
                // A home has a newer copy than the one that was read, so start again.
                if stored.iter().any(|(_, rank)| rank.is_some_and(|rank| rank > row.rank())) {
                    continue;
                }
                let (changes, freed) = (SettingChanges::new(), Unfinished::default());
                return Ok(PutOutcome { policy: row.policy.clone(), tag: tag(row), changes, homes: applied(stored, row), freed });
            }
            let freed = match live {
                Some(old) => self.count_freed(&put.topic, &old.policy.policies, &spec.policies, deadline).await?,
                None => Unfinished::default(),
            };
            let row = next_version(old.as_ref(), &put.topic, &spec);
            let audit = TopicAudit::new(&put.actor, live.map(|old| &old.policy), Some(&row.policy));
            if put.dry_run {
                return Ok(PutOutcome {
                    tag: live.map_or(NO_TOPIC, tag),
                    policy: row.policy,
                    changes: audit.changes,
                    homes: Vec::new(),
                    freed,
                });
            }
            freed.at_most(put.free_unfinished)?;
            if let Some(old) = live.filter(|_| !removed_states.is_empty()) {
                return self.put_removing_states(old, row.policy, removed_states, &put.actor, deadline).await;
            }
            let mut arbiters: Vec<&Arc<Home>> = self.homes.iter().collect();
            arbiters.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
            // Two partitioned regions must not both create a topic that must be new, or pin it to different homes.
            if live.is_none() && (put.if_match.is_some() || spec.policies.pinned_region.is_some()) {
                arbiters.truncate(1);
            }
            if self.arbitrate(arbiters, &row, live.filter(|_| put.if_match.is_some()), &audit, deadline).await? {
                let homes = applied(self.send_to_all_homes(&row, deadline).await, &row);
                return Ok(PutOutcome { tag: tag(&row), policy: row.policy, changes: audit.changes, homes, freed });
            }
        }
        Err(Rejection::not_applied(RejectionKind::Overloaded).into())
    }

    /// Proposes `row` to the first reachable home of `arbiters`, and returns whether it has won against any concurrent change. If
    /// `replaced` is set, `row` wins only if that is still the home's copy.
    pub(super) async fn arbitrate(
        &self,
        arbiters: impl IntoIterator<Item = &Arc<Home>>,
        row: &TopicRow,
        replaced: Option<&TopicRow>,
        audit: &TopicAudit<'_>,
        deadline: Instant,
    ) -> Result<bool, TopicsError> {
        let mut unreachable = Vec::new();
        for home in arbiters {
            let propose = async {
                if let Some(replaced) = replaced {
                    send_copy(home, replaced, None, deadline).await?;
                }
                send_copy(home, row, Some(Proposal { expected_stamp: replaced.map(|replaced| replaced.stamp), audit }), deadline).await
            };
            match propose.await {
                Ok(stored) => return Ok(stored == row.rank()),
                // This home may have accepted the change, so do not propose it to the next one.
                Err(rejection) if rejection.applied == Applied::Unknown => return Err(rejection.into()),
                Err(rejection) if rejection.kind == RejectionKind::KeyBusy => return Err(rejection.into()),
                Err(_) => unreachable.push(home.spec.name.clone()),
            }
        }
        Err(TopicsError::HomesUnavailable(unreachable))
    }
}

/// Builds the next version of a topic.
fn next_version(old: Option<&TopicRow>, topic: &Topic, spec: &TopicSpec) -> TopicRow {
    // The home assigns `revision`. The generation is hashed into every stored key, and the random stamp breaks ties between equal versions.
    let policy = TopicPolicy {
        // Each home records its own earlier windows.
        shorter_windows: Vec::new(),
        topic: topic.clone(),
        version: old.map_or(0, |r| r.policy.version) + 1,
        // A topic that is recreated after its deletion must not see its earlier keys.
        generation: old.map_or(0, |r| r.policy.generation + i64::from(r.deleted)),
        groups: old.map(|r| r.policy.groups.clone()).unwrap_or_default(),
        revision: 0,
        window: spec.window,
        lease_ms: spec.lease_ms,
        lease_max_ms: spec.lease_max_ms,
        keep_key: spec.keep_key,
        default_region: spec.default_region.clone(),
        keep_results_ms: spec.keep_results_ms,
        policies: spec.policies.clone(),
    };
    TopicRow { policy, stamp: Uuid::new_v4(), deleted: false, changed_ms: 0, closing: None }
}
