//! The background task that sends missed topic changes to homes, and reopens topics after abandoned changes.
//!
//! Deleting a topic (`closed.rs`) or all its keys (`forget.rs`) closes it to requests until the change is applied. `closing.id` identifies
//! that change. A topic's deletion takes effect once the first home by name (the arbiter) has applied it, and the arbiter's copy of the
//! topic then has that id as its `stamp`. Removing states from a state machine works the same way, and also sets `closing.deletes`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dedup_core::Topic;
use tokio_util::sync::CancellationToken;

use super::calls::call_open_topic;
use super::{Topics, send_copy};
use crate::home::{Closing, Home};
use crate::tools::watched;

const INTERVAL: Duration = Duration::from_secs(2);

/// Starts the repair task.
pub fn start(topics: Topics, stop: CancellationToken) {
    watched::spawn("topics", async move {
        loop {
            watched::failpoint("topics");
            tokio::select! {
                () = tokio::time::sleep(INTERVAL.mul_f64(rand::random_range(0.75..1.25))) => topics.repair().await,
                () = stop.cancelled() => return,
            }
        }
    });
}

impl Topics {
    /// Reopens the topics that were closed for a change that has timed out. For a deletion, it first checks the arbiter, to make sure that
    /// the change was not applied there and no longer can be.
    async fn reopen(&self) {
        let closed = |home: &Home| -> Vec<(Topic, Closing)> {
            home.topics.all().iter().filter_map(|(name, c)| c.row.closing.filter(|c| c.has_expired).map(|c| (name.clone(), c))).collect()
        };
        let began = Instant::now();
        for home in self.homes.iter().filter(|h| h.rejection().is_none()) {
            // Only a fresh read shows whether the change has timed out.
            if !home.topics.all().values().any(|c| c.row.closing.is_some()) || !home.topics.refresh(began).await {
                continue;
            }
            for (topic, closing) in closed(home) {
                let reopen_deadline = Instant::now() + Duration::from_secs(2) + self.homes.longest_round_trip() * 2;
                if closing.deletes
                    && let Some(arbiter) = self.arbiter().filter(|arbiter| !Arc::ptr_eq(arbiter, home))
                {
                    if arbiter.rejection().is_some() || !arbiter.topics.refresh(began).await {
                        continue;
                    }
                    let arbiter_copy = arbiter.topics.get(&topic).map(|c| c.row);
                    if arbiter_copy.as_ref().is_some_and(|row| row.stamp == closing.id) {
                        continue; // Deleted: `repair` sends the deleted copy to this home.
                    }
                    // Reopen the arbiter first, so that it can no longer accept the change.
                    if arbiter_copy.as_ref().is_some_and(|row| row.closing.is_some_and(|c| c.id == closing.id)) {
                        let opened = arbiter
                            .direct(reopen_deadline, async |client, _| call_open_topic(client, &topic, closing.id, true).await)
                            .await;
                        if !opened.unwrap_or(false) {
                            continue;
                        }
                    }
                }
                let opened = home.direct(reopen_deadline, async |client, _| call_open_topic(client, &topic, closing.id, true).await).await;
                if opened.unwrap_or(false) {
                    tracing::info!(home = %home.spec.name, topic = %topic, "reopened a topic left locked by an unfinished change");
                }
            }
        }
    }

    /// Sends the newest copy of each topic to every reachable home that lacks it.
    async fn repair(&self) {
        self.reopen().await;
        for name in self.names_where(|_| true) {
            let Some(newest) = self.newest(&name) else { continue };
            for home in self.homes.iter() {
                let lags = home.topics.get(&name).is_none_or(|c| c.row.rank() < newest.rank() || c.policy.is_behind(&newest.policy));
                if lags && home.rejection().is_none() && home.topics.is_loaded() {
                    let stored = send_copy(home, &newest, None, Instant::now() + home.link.timeout(Duration::from_secs(2), 8)).await;
                    let applied = stored.is_ok_and(|stored| stored >= newest.rank());
                    tracing::info!(
                        home = %home.spec.name, topic = %name, version = newest.policy.version, applied,
                        "sent the latest topic definition to an outdated home"
                    );
                }
            }
        }
    }
}
