//! A topic is set: one home decides between changes that were made at once, all get what it decided.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use dedup_core::{OnLapse, Topic, TopicPolicy};
use futures_util::future::join_all;
use uuid::Uuid;

use super::calls::Proposal;
use super::changes::{SettingChanges, TopicAudit, hold_setting};
use super::{AWAY, NO_TOPIC, Topics, applied, offer, tag};
use crate::home::{Home, TopicRow};
use crate::rejection::{Applied, Rejection, RejectionKind};
use crate::topics::types::{PutOutcome, PutTopic, TopicSpec, TopicsError};

/// Most changes of others that one change gives way to.
const SETTLE_TRIES: usize = 50;

impl Topics {
    /// Sets a topic in all homes that can be reached; the others get it as soon as they can.
    pub async fn put(&self, put: PutTopic, deadline: Instant) -> Result<PutOutcome, TopicsError> {
        for _ in 0..SETTLE_TRIES {
            self.refresh().await;
            let old = self.newest(&put.topic);
            let live = old.as_ref().filter(|r| !r.deleted);
            if let Some(wanted) = put.if_match
                && !self.is_meant(&put.topic, live, wanted)
            {
                return Err(TopicsError::VersionDiffers { current: live.map_or(NO_TOPIC, tag) });
            }
            let (spec, empty) = match live {
                Some(row) => put.spec.after(&row.policy)?,
                None => (put.spec.created(put.pin_if_new.as_ref()), BTreeSet::new()),
            };
            // The same again changes nothing; homes that lag get it now.
            if let Some(row) = live.filter(|row| spec.is_of(&row.policy)) {
                let kept = self.offer_all(row, deadline).await;
                // It is not the newest any more, or was read before a home was lost sight of.
                if kept.iter().any(|(_, rank)| rank.is_some_and(|rank| rank > row.rank())) {
                    continue;
                }
                return Ok(PutOutcome {
                    policy: row.policy.clone(),
                    tag: tag(row),
                    changes: SettingChanges::new(),
                    homes: applied(kept, row),
                });
            }
            if let Some(old) = live {
                self.reject_omitted_hold(&old.policy, &put, deadline).await?;
            }
            let row = next(old.as_ref(), &put.topic, &spec);
            if let Some(old) = live.filter(|_| !empty.is_empty()) {
                return self.put_emptied(old, row.policy, empty, &put.actor, deadline).await;
            }
            // Two partitioned regions must not pin the same new topic to different homes.
            let needs_decider = put.if_match.is_some() || (live.is_none() && spec.policies.pinned_region.is_some());
            let audit = TopicAudit::new(&put.actor, live.map(|old| &old.policy), Some(&row.policy));
            let settled = if needs_decider {
                self.settle_at_decider(&row, live, &audit, deadline).await?
            } else {
                self.settle(&row, &audit, deadline).await?
            };
            if settled {
                let homes = applied(self.offer_all(&row, deadline).await, &row);
                return Ok(PutOutcome { tag: tag(&row), policy: row.policy, changes: audit.changes, homes });
            }
        }
        Err(Rejection::not_applied(RejectionKind::Overloaded).into())
    }

    /// Fails if the update loses the topic's hold policy by omitting it, unless every home confirms that it holds no keys.
    async fn reject_omitted_hold(&self, old: &TopicPolicy, put: &PutTopic, deadline: Instant) -> Result<(), TopicsError> {
        let omitted = hold_setting(old).filter(|setting| put.omitted.contains(setting));
        let Some(setting) = omitted.filter(|_| put.spec.policies.on_lapse != OnLapse::Hold) else { return Ok(()) };
        let sql = "SELECT dedup.count_held_v1($1, $2, $3) /* dedup: count held keys */";
        let count = async |home: &Arc<Home>| {
            let rows = home.query(deadline, sql, &[&put.topic.as_str()], |row| row.try_get::<_, Option<i64>>(0)).await;
            rows.ok()?.pop()?
        };
        let counts = join_all(self.homes.iter().map(count)).await;
        let unknown = self.homes.iter().zip(&counts).filter(|(_, count)| count.is_none());
        let (held, incomplete) = (counts.iter().flatten().sum(), unknown.map(|(home, _)| home.spec.name.clone()).collect::<Vec<_>>());
        if held == 0 && incomplete.is_empty() { Ok(()) } else { Err(TopicsError::HoldOmitted { setting, held, incomplete }) }
    }

    /// Has one home decide between changes that were made of the same version: the first by name that can be reached. False: another was first.
    /// A home that may have taken it ends it: asking the next one then could have both decide.
    async fn settle(&self, row: &TopicRow, audit: &TopicAudit<'_>, deadline: Instant) -> Result<bool, TopicsError> {
        let mut homes: Vec<&Arc<Home>> = self.homes.iter().collect();
        homes.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        for home in homes {
            match offer(home, row, Some(Proposal { expected_stamp: None, audit }), deadline).await {
                Ok(kept) => return Ok(kept == row.rank()),
                Err(refusal) if refusal.applied == Applied::Unknown => return Err(refusal.into()),
                Err(_) => {}
            }
        }
        Err(Rejection::not_applied(RejectionKind::HomeUnavailable).into())
    }

    /// The same where one of two changes must be refused, whoever can reach whom: always by the same home, which has `of` before.
    pub(super) async fn settle_at_decider(
        &self,
        row: &TopicRow,
        of: Option<&TopicRow>,
        audit: &TopicAudit<'_>,
        deadline: Instant,
    ) -> Result<bool, TopicsError> {
        let home = self.decider().ok_or(AWAY)?;
        if let Some(of) = of {
            offer(home, of, None, deadline).await?;
        }
        Ok(offer(home, row, Some(Proposal { expected_stamp: of.map(|of| of.stamp), audit }), deadline).await? == row.rank())
    }
}

/// What a PUT makes of a topic.
fn next(old: Option<&TopicRow>, topic: &Topic, spec: &TopicSpec) -> TopicRow {
    let policy = TopicPolicy {
        // Each home keeps its own.
        shorter_windows: Vec::new(),
        topic: topic.clone(),
        version: old.map_or(0, |r| r.policy.version) + 1,
        // A topic put again after its deletion knows nothing of the keys from before.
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
