//! Applies events to entities, and looks up entities. An entity is one object, such as an order, whose state a state machine tracks.
//! The state machine is stored as a topic, so its definition is part of a [`TopicPolicy`].

use std::collections::{BTreeMap, HashSet};
use std::time::Instant;

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{ClaimToken, EventVerdict, Group, Machine, Order, Record, TopicPolicy};
use dedup_store::{EventDecision, EventQuery, PastEvent, Rejection, RejectionKind, RequestIdentity};

use super::machines::{MachineCall, definition};
use super::ok;
use crate::auth::Caller;
use crate::http::body;
use crate::http::problem::Problem;
use crate::service::Service;
use crate::telemetry::traces;
use crate::wire::parse::{EventParser, parse_key, unknown_event};
use crate::wire::{
    Detail, EntityEvent, EntityRequest, EntityResponse, EventBatch, EventBatchItem, EventBatchResponse, EventContext, EventItem,
    EventResponse, compensation, time_text,
};

/// Apply an event to an entity
///
/// The event is applied once, and only if the state machine allows it in the entity's current state. With `lease_ms`, the request also
/// claims the work that follows the event. Complete that claim like any other.
#[utoipa::path(post, path = "/v1/machines/{machine}/events", tag = "machines",
    params(("machine" = String, Path, description = "State machine name.")),
    request_body = EventItem,
    responses(
        (status = 200, body = EventResponse),
        (status = "4XX", description = "The request is invalid or not permitted."),
        (status = 503, description = "The request could not be decided. Retry as `retry` and `retry_after_ms` indicate.")
    ))]
pub async fn event(request: HttpRequest, path: Path<String>, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let call = MachineCall::read(&request, payload, &service, &path).await?;
    let item: EventItem<'_> = body::parse(&call.body, service.limits().json_depth)?;
    let policy = call.policy(&service, 1).await.map_err(|problem| problem.with_create_hint(&path))?;
    let machine = definition(&policy)?;
    let query = EventParser { store: &service.store, limits: service.limits(), policy: &policy, machine }.event(&item)?;
    traces::annotate(policy.topic.as_str(), "event", 1);
    let result = service.store.machines().apply(&policy, std::slice::from_ref(&query), call.deadline).await.pop();
    let result = result.expect("one result per event");
    service.decision_metrics.count_events(&policy.topic, std::iter::once((query.entity.home(), &result)));
    match result {
        Ok(decision) => Ok(ok(&event_response(&service, &policy, machine, &decision, &query))),
        Err(rejection) => Err(event_problem(&service, &call.caller, &policy, machine, &query, rejection)),
    }
}

/// Apply a batch of events
///
/// The events belong to one state machine and may have different entities and home regions. Results are in request order. The events of one
/// entity are applied atomically and in order.
#[utoipa::path(post, path = "/v1/machines/{machine}/events/batch", tag = "machines",
    params(("machine" = String, Path, description = "State machine name.")),
    request_body = EventBatch,
    responses((status = 200, body = EventBatchResponse), (status = "4XX", description = "The request is invalid or not permitted.")))]
pub async fn event_batch(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let call = MachineCall::read(&request, payload, &service, &path).await?;
    let batch: EventBatch<'_> = body::parse(&call.body, service.limits().json_depth)?;
    let mut items = body::parse_items::<EventItem<'_>>(batch.items, &service.limits())?;
    let policy = call.policy(&service, items.len()).await.map_err(|problem| problem.with_create_hint(&path))?;
    let machine = definition(&policy)?;
    let parser = EventParser { store: &service.store, limits: service.limits(), policy: &policy, machine };
    batch.owner.as_deref().map(|owner| parser.owner(owner)).transpose()?;
    batch.lease_ms.map(|ms| parser.lease(ms)).transpose()?;
    for item in items.iter_mut().flatten() {
        item.owner = item.owner.take().or_else(|| batch.owner.clone());
        item.lease_ms = item.lease_ms.or(batch.lease_ms);
    }
    let parsed: Vec<Result<EventQuery<'_>, Problem>> =
        items.iter().map(|item| item.as_ref().map_err(Problem::clone).and_then(|item| parser.event(item))).collect();
    let mut queries: Vec<EventQuery<'_>> = parsed.iter().flatten().cloned().collect();
    traces::annotate(policy.topic.as_str(), "event", queries.len());
    let event_results = apply_each_once(&service, &policy, &mut queries, call.deadline).await;
    let outcomes = queries.iter().zip(&event_results).map(|(query, result)| (query.entity.home(), result));
    service.decision_metrics.count_events(&policy.topic, outcomes);

    let mut counts: BTreeMap<&'static str, usize> = BTreeMap::new();
    let mut count = |name| *counts.entry(name).or_default() += 1;
    let mut decided = queries.iter().zip(&event_results);
    let results = parsed.iter().map(|parsed| {
        let (query, result) = match parsed {
            Ok(_) => decided.next().expect("one result per event"),
            Err(problem) => {
                count("invalid");
                return EventBatchItem::Problem { problem: problem.to_json() };
            }
        };
        match result {
            Ok(decision) => {
                count(decision.verdict.as_str());
                // The short form would omit compensating actions, such as a refund, and the effects of a late event.
                if batch.detail == Detail::Full || decision.changes.is_some() || compensation(decision, machine, query.event).is_some() {
                    return EventBatchItem::Full(Box::new(event_response(&service, &policy, machine, decision, query)));
                }
                let claimed = claimed_record(decision).filter(|_| batch.detail == Detail::Token);
                let claim_token = claimed.map(|record| token(&service, &policy, decision, record, query));
                let fence = claimed.map(|record| record.fence.to_string());
                EventBatchItem::Verdict { verdict: decision.verdict.as_str(), claim_token, fence }
            }
            Err(rejection) => {
                count(if rejection.kind.is_invalid_request() { "invalid" } else { "undecided" });
                EventBatchItem::Problem { problem: event_problem(&service, &call.caller, &policy, machine, query, *rejection).to_json() }
            }
        }
    });
    let results = results.collect();
    Ok(ok(&EventBatchResponse { results, counts }))
}

/// Converts the store's error for an event without a verdict into the API's error.
fn event_problem(
    service: &Service,
    caller: &Caller,
    policy: &TopicPolicy,
    machine: &Machine,
    query: &EventQuery<'_>,
    rejection: Rejection,
) -> Problem {
    let problem = service.add_home_name(service.rejection_problem(caller, &policy.topic, rejection), query.entity.home());
    match rejection.kind {
        RejectionKind::EventUnknown => unknown_event(machine, problem),
        kind if kind.is_invalid_request() => problem,
        _ => problem.with("request_id", query.request.text().as_str()),
    }
}

/// Applies a batch. If an item repeats the event and request id of an earlier one, the store takes it for a retry and returns `applied`
/// or `skipped` again. Such an item is sent again with a generated id, so that the consumer does not do the work twice.
async fn apply_each_once(
    service: &Service,
    policy: &TopicPolicy,
    queries: &mut [EventQuery<'_>],
    deadline: Instant,
) -> Vec<Result<EventDecision, Rejection>> {
    let mut event_results = service.store.machines().apply(policy, queries, deadline).await;
    let (mut granted, mut positions, mut repeats) = (HashSet::new(), Vec::new(), Vec::new());
    for (position, (query, result)) in queries.iter_mut().zip(&event_results).enumerate() {
        if let (RequestIdentity::Given(..), Ok(decision)) = (&query.request, result)
            && matches!(decision.verdict, EventVerdict::Applied | EventVerdict::Skipped)
            && !granted.insert(decision.digest)
            && decision.replayed
        {
            query.request = RequestIdentity::Generated(rand::random());
            positions.push(position);
            repeats.push(query.clone());
        }
    }
    for (position, result) in positions.into_iter().zip(service.store.machines().apply(policy, &repeats, deadline).await) {
        event_results[position] = result;
    }
    event_results
}

fn event_response<'a>(
    service: &'a Service,
    policy: &TopicPolicy,
    machine: &'a Machine,
    decision: &'a EventDecision,
    query: &'a EventQuery<'_>,
) -> EventResponse<'a> {
    let home = query.entity.home();
    let context = EventContext {
        entity: query.entity.as_str(),
        event: query.event,
        request_id: query.request.text().into_string(),
        home: &service.store.table().get(home).name,
        served_by: &service.instance,
        machine,
    };
    let mut body = EventResponse::new(decision, context);
    body.claim_token = claimed_record(decision).map(|record| token(service, policy, decision, record, query));
    body
}

/// Returns the event's stored record if the request has claimed the work that follows the event. A `one_shot` record has no claim.
fn claimed_record(decision: &EventDecision) -> Option<&Record> {
    decision.record.as_deref().filter(|record| !record.one_shot && decision.verdict == EventVerdict::Applied)
}

fn token(service: &Service, policy: &TopicPolicy, decision: &EventDecision, record: &Record, query: &EventQuery<'_>) -> String {
    let token = ClaimToken {
        home: query.entity.home(),
        topic: policy.topic.clone(),
        group: Some(Group::default()),
        digest: decision.digest,
        fence: record.fence,
        decided_in: None,
    };
    token.to_text(service.store.secret(), service.store.table())
}

/// Look up an entity
///
/// Returns the entity's state, version and most recent events. Changes nothing.
#[utoipa::path(post, path = "/v1/machines/{machine}/entities/lookup", tag = "machines",
    params(("machine" = String, Path, description = "State machine name.")),
    request_body = EntityRequest,
    responses((status = 200, body = EntityResponse), (status = 503, description = "The home region is unavailable.")))]
pub async fn entity(request: HttpRequest, path: Path<String>, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let call = MachineCall::read(&request, payload, &service, &path).await?;
    let input: EntityRequest = body::parse(&call.body, service.limits().json_depth)?;
    let policy = call.policy(&service, 1).await?;
    look_up_entity(&service, &request, &call.caller, &policy, &input.entity, call.deadline).await.map(|body| ok(&body))
}

/// Returns the state and history of an entity of the machine that `policy` defines.
pub async fn look_up_entity(
    service: &Service,
    request: &HttpRequest,
    caller: &Caller,
    policy: &TopicPolicy,
    entity: &str,
    deadline: Instant,
) -> Result<EntityResponse, Problem> {
    let machine = definition(policy)?;
    let key = parse_key(entity, &service.limits(), policy, service.store.table()).map_err(|p| p.at("/entity"))?;
    let _permit = service.lookup_limit.acquire(request, deadline).await?;
    let found = service.store.machines().entity(&policy.topic, &key, deadline).await;
    let found =
        found.map_err(|rejection| service.add_home_name(service.rejection_problem(caller, &policy.topic, rejection), key.home()))?;
    let found = if machine.order == Order::EventTime { found.map(|entity| entity.in_event_time(machine)) } else { found };
    let state = found.as_ref().map(|entity| machine.effective_state(Some(&entity.state), "").unwrap_or(&entity.state).to_owned());
    Ok(EntityResponse {
        entity: key.as_str().to_owned(),
        home_region: service.home_name(key.home()),
        version: found.as_ref().map_or(0, |entity| entity.version),
        is_final: state.as_deref().is_some_and(|state| machine.is_final(state)),
        state,
        changed_at: found.as_ref().and_then(|entity| time_text(entity.changed_ms)),
        events: found.into_iter().flat_map(|entity| entity.events).map(history_entry).collect(),
    })
}

fn history_entry(event: PastEvent) -> EntityEvent {
    let PastEvent { event, event_id, occurred_ms, effect } = event;
    EntityEvent {
        event,
        event_id,
        version: effect.version,
        from: effect.from,
        to: effect.to,
        at: time_text(effect.at_ms),
        occurred_at: occurred_ms.and_then(time_text),
    }
}
