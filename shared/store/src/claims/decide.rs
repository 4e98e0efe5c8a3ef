//! Decides checks and claims: route to a home, search the caches, call the home, and cache the result.
//!
//! A fallback home is one that decides in place of the key's own, during an outage or for an `eventual` topic. Caches and homes store a key
//! under its digest, a hash of the topic, group and key.

use std::sync::Arc;
use std::time::Instant;

use dedup_core::{Digest, HomeId, KeepKey, Tier, TopicPolicy};
use futures_util::future::join_all;

use super::Claims;
use super::first_until::time_limits;
use super::provisional::is_unreachable;
use super::request::{HomeRequest, ReadableFields, TimeLimits};
use crate::batch::item::Wait;
use crate::cache::cached::Cached;
use crate::claims::decision::Decision;
use crate::claims::request::Request;
use crate::fallback::Fallback;
use crate::home::Home;
use crate::rejection::Rejection;
use crate::tools::grouping::{group_positions, in_item_order};
use crate::tools::trace::Traced;
use crate::topics::retry::TopicRetry;

type Results = Vec<Result<Decision, Rejection>>;

impl Claims {
    /// Decides requests of one topic, and returns the results in order. For equal keys, use [`Self::decide_batch`].
    /// `routed_by` is the copy of the topic that chose the keys' homes.
    pub async fn decide(&self, routed_by: &TopicPolicy, requests: &[&Request<'_>], deadline: Instant) -> Results {
        let groups = group_positions(requests.iter().map(|request| request.key.home()));
        if let [(home, items)] = groups.as_slice() {
            return self.route(*home, routed_by, requests, items, deadline).await;
        }
        in_item_order(&groups, join_all(groups.iter().map(|(home, items)| self.route(*home, routed_by, requests, items, deadline))).await)
    }

    /// Decides the requests at `items` in their home, or in a fallback home if the topic allows that.
    async fn route(&self, id: HomeId, routed_by: &TopicPolicy, requests: &[&Request<'_>], items: &[usize], deadline: Instant) -> Results {
        // The boxes keep these rare futures from enlarging that of every request.
        if let Some(fallback) = self.fallbacks.active(self.tiers.homes.get(id), &routed_by.topic) {
            return Box::pin(self.decide_fallback_first(&fallback, routed_by, requests, items, deadline)).await;
        }
        let results = self.decide_in_home(self.tiers.homes.get(id), None, routed_by, requests, items, deadline).await;
        if results.iter().any(is_unreachable) {
            return Box::pin(self.retry_in_fallback(id, routed_by, requests, items, results, deadline)).await;
        }
        results
    }

    /// Uses the topic as the called home (the fallback home, if any) stores it, and retries if that copy turns out to be outdated.
    pub(super) async fn decide_in_home(
        &self,
        home: &Home,
        fallback: Option<&Fallback<'_>>,
        routed_by: &TopicPolicy,
        requests: &[&Request<'_>],
        items: &[usize],
        deadline: Instant,
    ) -> Results {
        let mut retry =
            TopicRetry::new(&self.tiers.homes, fallback.map_or(home, |fallback| fallback.home), routed_by, items.len(), deadline);
        while let Some(policy) = retry.policy().await {
            let pending: Vec<&Request<'_>> = retry.pending.iter().map(|at| requests[items[*at]]).collect();
            retry.record(self.decide_in_tiers(home, fallback, &policy, &pending, Wait::new(deadline, requests.len())).await);
        }
        retry.results
    }

    async fn decide_in_tiers(
        &self,
        home: &Home,
        fallback: Option<&Fallback<'_>>,
        policy: &Arc<TopicPolicy>,
        requests: &[&Request<'_>],
        wait: Wait,
    ) -> Results {
        let digests = self.digests(policy, requests);
        let decide = |item: usize, cached: &Cached, now_ms, tier| {
            Decision::unchanged(digests[item], &cached.record, &requests[item].terms(), now_ms, tier, cached.read_position())
        };
        let hits = self.tiers.find_cached(home, &digests, decide).await;

        // A fallback home must not decide a retry whose earlier attempt may have committed in the key's own home.
        let mut declined = match fallback {
            Some(fallback) => Box::pin(self.decline_unknown_outcomes(fallback, requests, &digests, wait.deadline)).await,
            None => Vec::new(),
        }
        .into_iter();
        let mut misses = Vec::with_capacity(hits.iter().filter(|hit| hit.is_none()).count());
        let mut known = Vec::with_capacity(requests.len());
        for ((request, digest), hit) in requests.iter().zip(digests).zip(hits) {
            known.push(match (time_limits(policy, &self.tiers.secret, request), hit, declined.next().flatten()) {
                (Err(rejection), ..) | (Ok(_), None, Some(rejection)) => Some(Err(rejection)),
                (Ok(_), Some(decision), _) => Some(Ok(decision)),
                (Ok(limits), None, None) => {
                    misses.push(self.home_request(policy, request, digest, limits, fallback));
                    None
                }
            });
        }
        let mut decided = self.call_home(home, fallback, misses, wait).await.into_iter();
        let mut results: Results =
            known.into_iter().map(|result| result.or_else(|| decided.next()).expect("each miss has a result")).collect();
        for (result, request) in results.iter_mut().zip(requests) {
            if let Ok(decision) = result {
                decision.generation = policy.generation_tag(&self.tiers.secret, &request.group);
            }
        }
        results
    }

    async fn call_home(&self, home: &Home, fallback: Option<&Fallback<'_>>, requests: Vec<HomeRequest>, wait: Wait) -> Results {
        if requests.is_empty() {
            return Vec::new();
        }
        let called_home = fallback.map_or(home, |fallback| fallback.home);
        let mut span = Traced::tier("home", &called_home.spec.name, requests.len());
        let mut results = self.queues(called_home.id).decide.submit(requests, wait).await;
        span.record_results(results.iter().flatten().count());
        drop(span);
        if let Some(fallback) = fallback {
            results.iter_mut().flatten().for_each(|decision| decision.decided_in = Some(fallback.home.id));
        } else {
            // An archived record lacks the fence and request id that a cache entry needs.
            let rows = results.iter().flatten().filter(|decision| decision.tier != Tier::Cold);
            self.tiers.cache_records(home, rows.map(|decision| (decision.digest, &decision.record, decision.read_position)));
        }
        results
    }

    fn digests(&self, policy: &TopicPolicy, requests: &[&Request<'_>]) -> Vec<Digest> {
        let mut digests = Vec::with_capacity(requests.len());
        for same_group in requests.chunk_by(|one, next| one.group == next.group) {
            self.groups.note(&policy.topic, &same_group[0].group);
            let keys = same_group.iter().map(|request| &request.key);
            digests.extend(self.tiers.local.digests.of(policy, &same_group[0].group, &self.tiers.secret, keys));
        }
        digests
    }

    fn home_request(
        &self,
        policy: &Arc<TopicPolicy>,
        request: &Request<'_>,
        digest: Digest,
        limits: TimeLimits,
        fallback: Option<&Fallback<'_>>,
    ) -> HomeRequest {
        let needs_readable = request.claim || policy.keep_key == KeepKey::Always || fallback.is_some();
        let readable = || ReadableFields {
            group: request.group.clone().into_owned(),
            key: request.key.clone().into_owned(),
            owner: request.owner.clone(),
        };
        HomeRequest {
            digest,
            topic: Arc::clone(policy),
            request_hash: request.request.hash(&self.tiers.secret),
            fingerprint: request.fingerprint,
            window: request.window.unwrap_or(policy.window),
            lease_ms: request.claim.then(|| request.lease_ms.unwrap_or(policy.lease_ms)),
            limits,
            readable: needs_readable.then(|| Box::new(readable())),
            key_home: fallback.map(|fallback| Arc::clone(&fallback.key_home)),
        }
    }
}
