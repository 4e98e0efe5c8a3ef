//! Applies events to the entities of state machines, and reads entities. An entity, such as one order, is in one of its machine's states.
//!
//! Each event has a record, like any other key. Its effect (the transition that it caused) never changes, so it is cached with that record.
//! An entity's current state is always read from its home.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use dedup_core::{Digest, EventVerdict, Fingerprint, Group, Judgement, Key, Record, RequestTerms, Rules, Tier, Topic, TopicPolicy, judge};
use futures_util::future::join_all;

use super::Machines;
use super::calls::{ENTITY, read_entity};
use crate::batch::item::Wait;
use crate::cache::cached::Cached;
use crate::home::Home;
use crate::machines::types::{CachedEvent, Entity, EntityEvents, Event, EventDecision, EventQuery};
use crate::rejection::{Rejection, RejectionKind};
use crate::tools::grouping::group_positions;
use crate::tools::trace::Traced;
use crate::topics::retry::{TopicRetry, home_topic};

/// No entity has this version.
const NO_VERSION: i64 = -1;

impl Machines {
    /// Applies events of one machine, and returns the results in order. The uncached events of one entity are applied in order, in one
    /// transaction.
    pub async fn apply(
        &self,
        machine: &TopicPolicy,
        queries: &[EventQuery<'_>],
        deadline: Instant,
    ) -> Vec<Result<EventDecision, Rejection>> {
        let homes = group_positions(queries.iter().map(|query| query.entity.home()));
        let wait = Wait::new(deadline, queries.len());
        let calls = homes.iter().map(|(id, items)| {
            let queries: Vec<&EventQuery<'_>> = items.iter().map(|i| &queries[*i]).collect();
            async move {
                let home = self.tiers.homes.get(*id);
                let mut retry = TopicRetry::new(&self.tiers.homes, home, machine, queries.len(), deadline);
                while let Some(policy) = retry.policy().await {
                    let pending: Vec<&EventQuery<'_>> = retry.pending.iter().map(|at| queries[*at]).collect();
                    retry.record(self.apply_at(home, &policy, &pending, wait).await);
                }
                retry.results
            }
        });
        let mut responses: Vec<Option<Result<EventDecision, Rejection>>> = queries.iter().map(|_| None).collect();
        for ((_, items), found) in homes.iter().zip(join_all(calls).await) {
            for (i, response) in items.iter().zip(found) {
                responses[*i] = Some(response);
            }
        }
        responses.into_iter().map(|response| response.unwrap_or(Err(Rejection::not_applied(RejectionKind::StoreUnavailable)))).collect()
    }

    async fn apply_at(
        &self,
        home: &Arc<Home>,
        policy: &Arc<TopicPolicy>,
        queries: &[&EventQuery<'_>],
        wait: Wait,
    ) -> Vec<Result<EventDecision, Rejection>> {
        let secret = &self.tiers.secret;
        let scope = policy.scope(secret, &Group::default());
        let is_known = |event: &str| policy.policies.machine.as_ref().is_none_or(|machine| machine.knows(event));
        let events: Vec<Event> = queries
            .iter()
            .map(|query| Event {
                record: scope.event(&query.entity, query.event_id),
                event: query.event.to_owned(),
                event_id: query.event_id.to_owned(),
                request: query.request.hash(secret),
                fingerprint: Fingerprint::parse(query.event, secret).expect("names of events are short and printable"),
                occurred_ms: query.occurred_ms,
                // An event that the machine no longer defines may be a retry. An impossible version makes the home look it up without
                // applying it.
                expected_version: if is_known(query.event) { query.expected_version } else { Some(NO_VERSION) },
                lease_ms: query.lease_ms,
                owner: query.owner.map(str::to_owned),
            })
            .collect();
        let mut responses: Vec<Option<Result<EventDecision, Rejection>>> =
            self.find_cached(home, &events).await.into_iter().map(|hit| hit.map(Ok)).collect();

        // Group the uncached events by entity, keeping their order.
        let mut requests: Vec<EntityEvents> = Vec::new();
        let mut positions: Vec<Vec<usize>> = Vec::new();
        let mut request_of_entity = HashMap::new();
        for (i, event) in events.into_iter().enumerate().filter(|(i, _)| responses[*i].is_none()).collect::<Vec<_>>() {
            let entity = &queries[i].entity;
            let request_index = *request_of_entity.entry(entity.as_str()).or_insert_with(|| {
                let name = entity.clone().into_owned();
                requests.push(EntityEvents {
                    entity: scope.digest(entity),
                    name,
                    topic: Arc::clone(policy),
                    events: Vec::with_capacity(1),
                });
                positions.push(Vec::with_capacity(1));
                requests.len() - 1
            });
            requests[request_index].events.push(event);
            positions[request_index].push(i);
        }
        if !requests.is_empty() {
            let mut span = Traced::tier("home", &home.spec.name, positions.iter().map(Vec::len).sum());
            let found = self.queues[usize::from(home.id.0)].submit(requests, wait).await;
            span.record_results(found.iter().flatten().map(|events| events.iter().flatten().count()).sum());
            drop(span);
            for (positions, found) in positions.into_iter().zip(found) {
                match found {
                    Ok(found) => positions.into_iter().zip(found).for_each(|(i, response)| {
                        if let Ok(response) = &response {
                            self.cache_response(home, response);
                        }
                        responses[i] = Some(response.map_err(Rejection::not_applied));
                    }),
                    Err(rejection) => positions.into_iter().for_each(|i| responses[i] = Some(Err(rejection))),
                }
            }
        }
        let responses =
            responses.into_iter().map(|response| response.unwrap_or(Err(Rejection::not_applied(RejectionKind::StoreUnavailable))));
        // For an undefined event, a version conflict comes from `NO_VERSION`, and means that it was not a retry.
        let reject_unknown_event = |(response, query): (Result<EventDecision, Rejection>, &&EventQuery<'_>)| match response {
            Ok(response) if response.verdict == EventVerdict::Conflict && !is_known(query.event) => {
                Err(Rejection::not_applied(RejectionKind::EventUnknown))
            }
            response => response,
        };
        responses.zip(queries).map(reject_unknown_event).collect()
    }

    /// Returns the response to each event that a cache can decide.
    async fn find_cached(&self, home: &Arc<Home>, events: &[Event]) -> Vec<Option<EventDecision>> {
        let digests: Vec<Digest> = events.iter().map(|event| event.record).collect();
        self.tiers.find_cached(home, &digests, |i, cached, now_ms, tier| from_cache(&events[i], cached, now_ms, tier)).await
    }

    /// Caches a committed event's record together with its effect. Only events without a lease (`one_shot`) qualify, because they are
    /// complete at once.
    fn cache_response(&self, home: &Home, response: &EventDecision) {
        if let (Some(record), Some(effect)) = (&response.record, &response.effect)
            && record.one_shot
            && response.tier != Tier::Cold
        {
            // `replay` is the event's compensating action (such as `refund`, or empty). It is `None` for a late event that changed the
            // outcomes of other events: only the home stores those `changes`, so it must respond to retries and duplicates.
            let replay = response.compensate.clone().filter(|_| response.changes.is_none());
            let cached = CachedEvent { effect: effect.clone(), replay };
            let record = Record { result: Some(Arc::new(cached.to_result())), ..Record::clone(record) };
            self.tiers.cache_records(home, [(response.digest, &Arc::new(record), response.read_position)]);
        }
    }

    /// Reads an entity from its home. Returns `None` if it does not exist.
    pub async fn entity(&self, machine: &Topic, entity: &Key<'_>, deadline: Instant) -> Result<Option<Entity>, Rejection> {
        let home = self.tiers.homes.get(entity.home());
        let policy = home_topic(&self.tiers.homes, home, machine).await?;
        let digest = policy.scope(&self.tiers.secret, &Group::default()).digest(entity);
        home.read(deadline, ENTITY, &[&digest.0], read_entity).await
    }
}

/// Builds the response to an event from its cached record, or returns `None` if the home must decide. The cached record of an event with a
/// lease lacks its effect, so it cannot be used.
fn from_cache(event: &Event, cached: &Cached, now_ms: i64, tier: Tier) -> Option<EventDecision> {
    let record = &cached.record;
    let CachedEvent { effect, replay } = CachedEvent::from_result(record.result.as_deref().filter(|_| record.one_shot)?)?;
    let terms = RequestTerms { claim: false, request: Some(event.request), fingerprint: Some(event.fingerprint), rules: Rules::default() };
    let (verdict, replayed) = match judge(record, &terms, now_ms) {
        // `Again` is a retry with the same request id. Without `replay`, the cache lacks part of the response; see `cache_response`.
        Judgement::Again | Judgement::Duplicate if replay.is_none() => return None,
        // The retry of a skipped event must return the entity's current state, which no cache has.
        Judgement::Again if effect.to.is_none() => return None,
        Judgement::Again => (EventVerdict::Applied, true),
        Judgement::Duplicate => (EventVerdict::Duplicate, false),
        Judgement::Mismatch => (EventVerdict::Mismatch, false),
        _ => return None,
    };
    Some(EventDecision {
        verdict,
        replayed,
        tier,
        effect: (verdict != EventVerdict::Mismatch).then_some(effect),
        version: None,
        state: None,
        compensate: replay.filter(|_| verdict != EventVerdict::Mismatch),
        changes: None,
        record: Some(Arc::clone(record)),
        digest: event.record,
        previous: None,
        owner: None,
        at_ms: now_ms,
        read_position: cached.read_position(),
    })
}
