//! Retries requests whose topic changed in the home while they were in flight.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dedup_core::{Topic, TopicPolicy};

use crate::home::{Home, Homes};
use crate::rejection::{Rejection, RejectionKind};

/// Maximum attempts per request.
const ROUNDS: usize = 3;

/// The retry state of a caller's requests to one home.
pub(crate) struct TopicRetry<'a, A> {
    homes: &'a Homes,
    home: &'a Home,
    /// The topic's policy at the time when the keys were routed to this home.
    routed_by: &'a TopicPolicy,
    deadline: Instant,
    round: usize,
    /// The positions of the requests to send next.
    pub pending: Vec<usize>,
    /// In request order.
    pub results: Vec<Result<A, Rejection>>,
}

impl<'a, A> TopicRetry<'a, A> {
    pub fn new(homes: &'a Homes, home: &'a Home, routed_by: &'a TopicPolicy, requests: usize, deadline: Instant) -> Self {
        let unknown = Rejection::not_applied(RejectionKind::TopicUnknown);
        let results = std::iter::repeat_with(|| Err(unknown)).take(requests).collect();
        Self { homes, home, routed_by, deadline, round: 0, pending: (0..requests).collect(), results }
    }

    /// Returns the policy for the next attempt, or `None` once all results are final.
    pub async fn policy(&mut self) -> Option<Arc<TopicPolicy>> {
        if self.pending.is_empty() {
            return None;
        }
        let policy = if self.round < ROUNDS {
            self.current().await
        } else {
            // The topic exists but keeps changing, so the error must be retryable.
            Err(Rejection::not_applied(RejectionKind::Overloaded))
        };
        self.round += 1;
        policy.map_err(|rejection| self.pending.drain(..).for_each(|at| self.results[at] = Err(rejection))).ok()
    }

    /// Stores the results of the pending requests. Those that used an outdated topic stay pending.
    pub fn record(&mut self, found: Vec<Result<A, Rejection>>) {
        let mut stale = Vec::new();
        for (at, result) in std::mem::take(&mut self.pending).into_iter().zip(found) {
            // A call also fails with `TopicUnknown` if the home's copy of the topic has changed since the request was prepared.
            if matches!(result, Err(Rejection { kind: RejectionKind::TopicUnknown, .. })) {
                stale.push(at);
            }
            self.results[at] = result;
        }
        self.pending = stale;
    }

    async fn current(&self) -> Result<Arc<TopicPolicy>, Rejection> {
        let mut policy = home_topic(self.homes, self.home, &self.routed_by.topic).await?;
        if policy.is_closed() {
            policy = self.opened().await?;
        }
        // The keys may now belong to another home. Return a retryable error, so that the client's retry is routed anew.
        if is_recreated_with_other_routing(self.routed_by, &policy) {
            return Err(Rejection::not_applied(RejectionKind::KeyBusy));
        }
        Ok(policy)
    }

    /// Waits for a topic that a deletion or forget has closed to reopen, and returns its new policy.
    async fn opened(&self) -> Result<Arc<TopicPolicy>, Rejection> {
        const PAUSE: Duration = Duration::from_millis(20);
        while Instant::now() + PAUSE < self.deadline {
            tokio::time::sleep(PAUSE).await;
            if !self.home.topics.refresh(Instant::now()).await {
                continue;
            }
            match live(self.home, &self.routed_by.topic) {
                Some(policy) if policy.is_closed() => {}
                Some(policy) => return Ok(policy),
                None => return Err(Rejection::not_applied(RejectionKind::TopicUnknown)),
            }
        }
        Err(Rejection::not_applied(RejectionKind::KeyBusy))
    }
}

/// Returns the home's own copy of the topic. It reloads the topics before reporting one as unknown.
pub(crate) async fn home_topic(homes: &Homes, home: &Home, topic: &Topic) -> Result<Arc<TopicPolicy>, Rejection> {
    if let Some(policy) = live(home, topic) {
        return Ok(policy);
    }
    if let Some(rejection) = home.rejection() {
        return Err(rejection);
    }
    let is_current = home.topics.refresh(Instant::now()).await;
    live(home, topic).ok_or_else(|| {
        Rejection::not_applied(match (is_current, homes.newest_topic(topic)) {
            (false, _) => RejectionKind::HomeUnavailable,
            // The home missed the topic's creation, and the repair task is about to send it.
            (true, Some(_)) => RejectionKind::KeyBusy,
            (true, None) => RejectionKind::TopicUnknown,
        })
    })
}

/// Whether the topic was deleted and created again, which raises its generation, so that other homes may now decide its keys.
fn is_recreated_with_other_routing(old: &TopicPolicy, new: &TopicPolicy) -> bool {
    let is_recreated = new.version > old.version && new.generation > old.generation;
    is_recreated && (new.routing() != old.routing() || new.policies.consistency != old.policies.consistency)
}

fn live(home: &Home, topic: &Topic) -> Option<Arc<TopicPolicy>> {
    home.topics.get(topic).filter(|copy| !copy.row.deleted).map(|copy| copy.policy)
}
