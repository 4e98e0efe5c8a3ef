//! Counts the claims that a change of a topic would free, so that their work could run again.

use std::sync::Arc;
use std::time::Instant;

use dedup_core::{Mode, OnFailure, Policies, Topic};
use futures_util::future::join_all;
use tokio_postgres::Row;

use super::Topics;
use super::types::TopicsError;
use crate::home::Home;
use crate::postgres::calls::from_row;

/// The claims that keep their keys from running.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Unfinished {
    /// With an active lease.
    pub in_progress: i64,
    /// Held by the topic's failure policy.
    pub in_doubt: i64,
    /// Without attempts left.
    pub exhausted: i64,
}

impl Unfinished {
    /// Returns their number.
    pub fn total(self) -> i64 {
        self.in_progress + self.in_doubt + self.exhausted
    }

    /// Fails if there are more than the operator has agreed to free.
    pub(super) fn at_most(self, allowed: i64) -> Result<Self, TopicsError> {
        if self.total() > allowed { Err(TopicsError::WouldFree(self)) } else { Ok(self) }
    }
}

pub(super) fn enforces_hold(policies: &Policies) -> bool {
    policies.mode == Mode::Enforce && policies.on_failure == OnFailure::Hold
}

impl Topics {
    /// Counts the unfinished claims of a topic or group. Fails unless every home can count its own.
    pub(super) async fn count_unfinished(&self, topic: &Topic, group: Option<&str>, deadline: Instant) -> Result<Unfinished, TopicsError> {
        let sql = "SELECT * FROM dedup.count_unfinished_v1($1, $2, $3, $4) /* dedup: count unfinished claims */";
        let read = |row: &Row| Ok(from_row!(row, Unfinished { in_progress, in_doubt, exhausted }));
        let count = async |home: &Arc<Home>| home.query(deadline, sql, &[&topic.as_str(), &group], read).await.ok()?.pop();
        let counts = join_all(self.homes.iter().map(count)).await;
        self.require_homes(counts.iter().map(Option::is_some))?;
        Ok(counts.into_iter().flatten().fold(Unfinished::default(), |sum, home| Unfinished {
            in_progress: sum.in_progress + home.in_progress,
            in_doubt: sum.in_doubt + home.in_doubt,
            exhausted: sum.exhausted + home.exhausted,
        }))
    }

    /// Counts the keys in doubt or without attempts left that would run again under the new policies. `Mode::Observe` only reports verdicts
    /// and lets all work run, so it blocks no key. A `max_attempts` of 0 means no limit.
    pub(super) async fn count_freed(
        &self,
        topic: &Topic,
        old: &Policies,
        new: &Policies,
        deadline: Instant,
    ) -> Result<Unfinished, TopicsError> {
        let attempts = |policies: &Policies| match (policies.mode, policies.max_attempts) {
            (Mode::Observe, _) | (_, 0) => i32::MAX,
            (Mode::Enforce, attempts) => attempts,
        };
        let (frees_in_doubt, frees_exhausted) = (enforces_hold(old) && !enforces_hold(new), attempts(new) > attempts(old));
        if !frees_in_doubt && !frees_exhausted {
            return Ok(Unfinished::default());
        }
        let Unfinished { in_doubt, exhausted, .. } = self.count_unfinished(topic, None, deadline).await?;
        Ok(Unfinished {
            in_progress: 0,
            in_doubt: if frees_in_doubt { in_doubt } else { 0 },
            exhausted: if frees_exhausted { exhausted } else { 0 },
        })
    }
}
