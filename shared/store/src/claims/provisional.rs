//! Decides and finishes claims through a fallback home.
//!
//! A fallback home decides keys of another home that is unreachable or, for an `eventual` topic, in another region. Its grants (`first`
//! verdicts) are provisional until it has delivered them to the key's home, which keeps each or records a conflict. It declines a request
//! with `NotHere` if the key's home must decide it.

use std::time::Instant;

use dedup_core::{ClaimToken, Digest, Fence, HomeId, TopicPolicy};
use futures_util::future::join_all;
use tokio_postgres::Row;

use super::Claims;
use crate::claims::decision::Decision;
use crate::claims::finish::{FinishOp, FinishOutcome};
use crate::claims::request::Request;
use crate::fallback::Fallback;
use crate::home::link::Lane;
use crate::rejection::{Applied, Rejection, RejectionKind};
use crate::tools::sabotage;

/// What became of a provisional grant in the key's home.
enum Reconciled {
    /// The grant has not been delivered.
    Unknown,
    /// The key's home kept it, under this fence.
    Kept(Fence),
    /// The key's home kept another grant instead.
    Lost { conflict: Option<i64> },
}

/// Whether the home is unreachable and the request certainly had no effect.
pub fn is_unreachable<A>(result: &Result<A, Rejection>) -> bool {
    let unknown = sabotage::injects_bug("provisional-in-doubt") && matches!(result, Err(Rejection { applied: Applied::Unknown, .. }));
    unknown || matches!(result, Err(Rejection { kind: RejectionKind::HomeUnavailable, applied: Applied::No }))
}

fn is_not_here<A>(result: &Result<A, Rejection>) -> bool {
    matches!(result, Err(Rejection { kind: RejectionKind::NotHere, .. }))
}

impl Claims {
    /// Tries the fallback home, then the key's home for declined requests, and the fallback again if that home is unreachable.
    pub(super) async fn decide_fallback_first(
        &self,
        fallback: &Fallback<'_>,
        routed_by: &TopicPolicy,
        requests: &[&Request<'_>],
        items: &[usize],
        deadline: Instant,
    ) -> Vec<Result<Decision, Rejection>> {
        let id = fallback.key_home.id;
        if fallback.is_eventual {
            self.fallbacks.begin_eventual(fallback.home, self.tiers.homes.get(id), deadline).await;
        }
        let mut results = self.decide_in_fallback(fallback, routed_by, requests, items, deadline).await;
        let (positions, remaining): (Vec<usize>, Vec<usize>) =
            (0..items.len()).filter(|at| is_not_here(&results[*at])).map(|at| (at, items[at])).unzip();
        if remaining.is_empty() {
            return results;
        }
        let mut found = self.decide_in_home(self.tiers.homes.get(id), None, routed_by, requests, &remaining, deadline).await;
        if found.iter().any(is_unreachable) {
            found = self.retry_in_fallback(id, routed_by, requests, &remaining, found, deadline).await;
        }
        for (at, result) in positions.into_iter().zip(found) {
            results[at] = result;
        }
        results
    }

    /// Retries the requests that never reached their home in the fallback home, if the topic allows that.
    pub(super) async fn retry_in_fallback(
        &self,
        id: HomeId,
        routed_by: &TopicPolicy,
        requests: &[&Request<'_>],
        items: &[usize],
        mut results: Vec<Result<Decision, Rejection>>,
        deadline: Instant,
    ) -> Vec<Result<Decision, Rejection>> {
        let home = self.tiers.homes.get(id);
        let Some(fallback) = self.fallbacks.for_outage(home, &routed_by.topic) else {
            return results;
        };
        if self.fallbacks.begin_outage(fallback.home, home, deadline).await.is_err() {
            return results;
        }
        let (positions, unreachable): (Vec<usize>, Vec<usize>) =
            (0..items.len()).filter(|at| is_unreachable(&results[*at])).map(|at| (at, items[at])).unzip();
        let found = self.decide_in_fallback(&fallback, routed_by, requests, &unreachable, deadline).await;
        for (at, result) in positions.into_iter().zip(found) {
            // `NotHere` means that the key's home has just recovered. Keep the original error, so that the caller retries.
            if !is_not_here(&result) {
                results[at] = result;
            }
        }
        results
    }

    async fn decide_in_fallback(
        &self,
        fallback: &Fallback<'_>,
        routed_by: &TopicPolicy,
        requests: &[&Request<'_>],
        items: &[usize],
        deadline: Instant,
    ) -> Vec<Result<Decision, Rejection>> {
        let home = self.tiers.homes.get(fallback.key_home.id);
        if !self.tiers.homes.ownership.is_routed_correctly(home.id) {
            return items.iter().map(|_| Err(Rejection::not_applied(RejectionKind::HomeUnavailable))).collect();
        }
        let results = self.decide_in_home(home, Some(fallback), routed_by, requests, items, deadline).await;
        home.metrics.provisional(&home.spec.name, results.iter().flatten().filter(|decision| decision.decided_in.is_some()).count());
        results
    }

    /// Returns a rejection for each retry whose earlier attempt may have committed in the key's home. The result may be empty if there is
    /// no such retry.
    ///
    /// Only the key's home knows that attempt's outcome, so `NotHere` sends the retry there. That is unsafe while the fallback home has an
    /// undelivered grant of the key, or can still make one because of an outage: both homes could grant the key. The retry then fails with
    /// an unknown outcome, except in an `eventual` topic.
    pub(super) async fn decline_unknown_outcomes(
        &self,
        fallback: &Fallback<'_>,
        requests: &[&Request<'_>],
        digests: &[Digest],
        deadline: Instant,
    ) -> Vec<Option<Rejection>> {
        let unknown_outcomes = &self.tiers.homes.get(fallback.key_home.id).backlog.unknown_outcomes;
        if unknown_outcomes.is_empty() || sabotage::injects_bug("provisional-in-doubt") {
            return Vec::new();
        }
        let if_unknown = |(request, digest): (&&Request<'_>, &Digest)| {
            unknown_outcomes.contains((*digest, request.request.hash(&self.tiers.secret).get())).then_some(digest.0)
        };
        let unknown: Vec<_> = requests.iter().zip(digests).map(if_unknown).collect();
        let mut waiting: Vec<_> = unknown.iter().flatten().copied().filter(|_| !fallback.is_eventual).collect();
        if !waiting.is_empty() {
            let sql = "SELECT dedup.decided_here_v1($1, $2, $3, $4) /* dedup: decided here */";
            let decided_here = fallback.home.query(deadline, sql, &[&fallback.key_home.name, &waiting], |row| row.try_get(0)).await;
            waiting = decided_here.unwrap_or(waiting);
        }
        let rejection =
            |digest| if waiting.contains(&digest) { Rejection::unknown() } else { Rejection::not_applied(RejectionKind::NotHere) };
        unknown.into_iter().map(|digest| digest.map(rejection)).collect()
    }

    /// Finishes claims, of which some are provisional. Those go to their fallback home, or to the key's home once delivered.
    pub(super) async fn finish_provisional(
        &self,
        mut operations: Vec<(ClaimToken, FinishOp)>,
        deadline: Instant,
    ) -> Vec<Result<FinishOutcome, Rejection>> {
        let mut results = self.finish_with_successors(operations.clone(), deadline).await;
        let moved = |(operation, result): (&(ClaimToken, FinishOp), &Result<FinishOutcome, Rejection>)| {
            operation.0.decided_in.is_some() && (is_not_here(result) || is_unreachable(result))
        };
        let remaining: Vec<usize> = (0..operations.len()).filter(|at| moved((&operations[*at], &results[*at]))).collect();
        let reconciled = join_all(remaining.iter().map(|at| self.reconciled(&operations[*at].0, deadline))).await;
        let mut retries = Vec::new();
        for (at, reconciled) in remaining.into_iter().zip(reconciled) {
            let mut retry_with = |fence| {
                (operations[at].0.fence, operations[at].0.decided_in) = (fence, None);
                retries.push(at);
            };
            match reconciled {
                Ok(Reconciled::Kept(fence)) => retry_with(fence),
                Ok(Reconciled::Lost { conflict }) => {
                    results[at] = Ok(FinishOutcome::LeaseLost { record: None, forgotten: false, conflict })
                }
                // Only the unreachable fallback home can know the claim.
                Ok(Reconciled::Unknown) if is_unreachable(&results[at]) => {}
                // Neither home has the claim. A fence that matches no grant makes the key's home return its current record.
                Ok(Reconciled::Unknown) => retry_with(Fence(i64::MAX)),
                Err(rejection) => results[at] = Err(rejection),
            }
        }
        let found = self.finish_with_successors(retries.iter().map(|at| operations[*at].clone()).collect(), deadline).await;
        for (at, result) in retries.into_iter().zip(found) {
            results[at] = result;
        }
        results
    }

    async fn reconciled(&self, token: &ClaimToken, deadline: Instant) -> Result<Reconciled, Rejection> {
        let homes = &self.tiers.homes;
        let Some(decided_in) = token.decided_in.map(|id| &homes.get(id).spec.name) else { return Ok(Reconciled::Unknown) };
        let sql = "SELECT *, dedup.confirmed_v1() AS confirmed FROM dedup.taken_v1($1, $2, $3, $4, $5) /* dedup: taken */";
        let read = |row: &Row| {
            Ok(Some(match (row.try_get("known")?, row.try_get("fence")?) {
                (Some(true), Some(fence)) => Reconciled::Kept(Fence(fence)),
                (Some(true), None) => Reconciled::Lost { conflict: row.try_get("conflict")? },
                _ => Reconciled::Unknown,
            }))
        };
        homes.get(token.home).query_one(Lane::Operators, deadline, sql, &[&token.digest.0, decided_in, &token.fence.0], read).await
    }
}
