//! Manages state machine definitions in all homes. A home stores a machine as a topic named `machine/<name>`.
//! A machine defines which events may change the state of an entity, such as an order. `events.rs` applies the events.

use std::sync::Arc;
use std::time::Instant;

use actix_web::web::{BytesMut, Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{KeepKey, Machine, MachineError, Order, Policies, Topic, TopicPolicy, Window};
use dedup_runtime::config::Role;
use dedup_store::{PutTopic, TopicSpec, TopicsError};

use super::topics::{check_region, etag, if_match, put_response, status_by_home, topics_problem, window_json};
use super::{json, ok};
use crate::auth::Caller;
use crate::auth::quota;
use crate::http::body;
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::telemetry::metrics::OTHER_TOPICS;
use crate::wire::parse::parse_window;
use crate::wire::{DeleteTopicResponse, MachineResponse, MachinesResponse, PutMachineRequest, PutTopicResponse};

/// The default lease, which every topic must have. An event that claims work always specifies its own lease.
const LEASE_MS: i64 = 30_000;

/// An authenticated request about a machine's events or entities, with its unparsed body.
pub(super) struct MachineCall {
    pub caller: Caller,
    pub deadline: Instant,
    pub body: BytesMut,
    topic: Topic,
}

impl MachineCall {
    pub async fn read(request: &HttpRequest, payload: Payload, service: &Service, machine: &str) -> Result<Self, Problem> {
        let caller = service.caller(request).await?;
        caller.needs(Role::Use)?;
        let deadline = service.deadline_of(request)?;
        let body = body::read(request, payload, service.limits().body_bytes).await?;
        Ok(Self { caller, deadline, body, topic: parse_machine(machine)? })
    }

    /// Loads the machine's policy and charges the items to the caller's quota.
    pub async fn policy(&self, service: &Service, items: usize) -> Result<Arc<TopicPolicy>, Problem> {
        let policy = service.policy(&self.caller, self.topic.clone()).await?;
        self.caller.charge_keys(quota::QuotaKind::Decide, items)?;
        Ok(policy)
    }
}

/// Returns the state machine definition from the policy of its topic.
pub(super) fn definition(policy: &TopicPolicy) -> Result<&Machine, Problem> {
    policy.policies.machine.as_deref().ok_or_else(|| Problem::new(Code::Internal, "the state machine's definition is missing"))
}

fn parse_machine(name: &str) -> Result<Topic, Problem> {
    if name == OTHER_TOPICS {
        return Err(Problem::field(
            "/machine",
            format_args!("must not be {OTHER_TOPICS:?}, which is reserved as the metric label for machines beyond topics_max"),
        ));
    }
    Topic::of_machine(name).map_err(|e| Problem::field("/machine", e))
}

/// Create or update a state machine
///
/// Applies the definition in every home region. You can always add states and events. Removing a state or one of its transitions fails with
/// `machine-in-use` while entities are in that state, unless `migrate` lists the state.
#[utoipa::path(put, path = "/v1/machines/{machine}", tag = "machines",
    params(
        ("machine" = String, Path, description = "State machine name."),
        ("If-Match" = Option<String>, Header, description = "Apply the request only if the current ETag matches this value.")
    ),
    request_body = PutMachineRequest,
    responses(
        (status = 200, body = PutTopicResponse, description = "Applied in all home regions."),
        (status = 202, body = PutTopicResponse, description = "Applied in some home regions. The service keeps retrying the others."),
        (status = 409, description = "`machine-in-use`: existing entities or events prevent the change."),
        (status = 503, description = "No home region is reachable.")
    ))]
pub async fn put_machine(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Admin)?;
    let deadline = service.deadline_of(&request)?;
    let input: PutMachineRequest =
        body::parse(&body::read(&request, payload, service.limits().body_bytes).await?, service.limits().json_depth)?;
    let topic = parse_machine(&path)?;
    caller.needs_topic(&topic)?;
    let spec = spec(&service, input)?;
    let if_match = if_match(&request)?;
    let put = PutTopic {
        topic,
        spec,
        if_match,
        pin_if_new: service.pin_new_topics.clone(),
        omits_on_failure: false,
        free_unfinished: 0,
        stop_enforcing: false,
        dry_run: false,
        actor: caller.name().to_owned(),
    };
    let outcome = service.store.topics().put(put, deadline).await;
    outcome.map(put_response).map_err(|e| machines_problem(&e))
}

fn spec(service: &Service, input: PutMachineRequest) -> Result<TopicSpec, Problem> {
    let limits = &service.limits();
    let window = parse_window(input.window_ms, limits)?;
    let keep_final = match input.keep_final_ms {
        None => window,
        Some(value) => parse_window(value, limits).map_err(|problem| problem.at("/keep_final_ms"))?,
    };
    if keep_final.to_stored() < window.to_stored() {
        let detail = "keep_final_ms must be at least window_ms, so that an entity is retained for as long as its event ids";
        return Err(Problem::new(Code::InvalidWindow, detail).with("pointer", "/keep_final_ms").with("min", window_json(window)));
    }
    let history = match input.history {
        None => Machine::HISTORY,
        Some(n) => i32::try_from(n).map_err(|_| Problem::range("/history", 1, Machine::HISTORY_MAX.into()))?,
    };
    let order = match input.order.as_deref() {
        None => Order::default(),
        Some(value) => Order::parse(value).ok_or_else(|| Problem::field("/order", "must be arrival or event_time"))?,
    };
    check_region(service, "pinned_region", input.pinned_region.as_deref())?;
    let machine = Machine {
        initial: input.initial,
        finals: input.finals.into_iter().collect(),
        transitions: input.transitions,
        compensate: input.compensate,
        begins_with: input.begins_with.map(|events| events.into_iter().collect()),
        order,
        keep_final_ms: keep_final.to_stored(),
        history,
        migrate: input.migrate,
    };
    machine.check(window).map_err(|e| definition_problem(&e))?;
    Ok(TopicSpec {
        window,
        lease_ms: LEASE_MS.clamp(limits.lease_ms_min, limits.lease_ms_max),
        lease_max_ms: limits.lease_ms_max,
        keep_key: KeepKey::Open,
        default_region: None,
        keep_results_ms: None,
        policies: Policies { machine: Some(Box::new(machine)), pinned_region: input.pinned_region, ..Policies::default() },
    })
}

fn definition_problem(error: &MachineError) -> Problem {
    Problem::field(&error.pointer, &error.why)
}

fn machines_problem(error: &TopicsError) -> Problem {
    match error {
        TopicsError::NotFound => Problem::new(Code::MachineNotFound, "the state machine does not exist"),
        TopicsError::Machine(error) => definition_problem(error),
        TopicsError::EntitiesIn { homes } => {
            let entities = serde_json::to_value(homes).unwrap_or_default();
            Problem::new(
                Code::MachineInUse,
                "the update affects existing entities; list removed states, and states that lose a transition, in migrate. While a machine \
                 has entities, its order cannot change, nor can the initial state or the existing transitions of an event_time machine",
            )
            .with("entities", entities)
        }
        TopicsError::InUse { homes, .. } => {
            Problem::new(Code::MachineInUse, "the state machine still has entities or retained events").with("homes", homes.clone())
        }
        other => topics_problem(other),
    }
}

/// Get a state machine
#[utoipa::path(get, path = "/v1/machines/{machine}", tag = "machines",
    params(("machine" = String, Path, description = "State machine name.")),
    responses((status = 200, body = MachineResponse), (status = 404, description = "`machine-not-found`: the state machine does not exist.")))]
pub async fn machine(request: HttpRequest, path: Path<String>, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Use)?;
    let topic = service.definition(&caller, parse_machine(&path)?).await?.topic.clone();
    let (policy, tag) = service.store.topics().tagged(&topic).ok_or_else(|| caller.missing_topic(&topic))?;
    let mut response = HttpResponse::Ok();
    response.insert_header(etag(tag));
    Ok(json(response, &machine_response(&policy, service.store.topics().versions(&topic))))
}

/// List state machines
///
/// Returns the state machines that the caller may use.
#[utoipa::path(get, path = "/v1/machines", tag = "machines", responses((status = 200, body = MachinesResponse)))]
pub async fn machines(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Use)?;
    list_machines(&service, &request, &caller).await.map(|body| ok(&body))
}

/// Returns the state machines that the caller may use.
pub async fn list_machines(service: &Service, request: &HttpRequest, caller: &Caller) -> Result<MachinesResponse, Problem> {
    let _permit = service.list_limit.acquire(request, service.deadline_of(request)?).await?;
    let topics = service.store.topics().list().await;
    Ok(MachinesResponse {
        machines: topics
            .into_iter()
            .filter(|(p, _)| caller.may_use(&p.topic))
            .filter_map(|(p, homes)| machine_response(&p, homes))
            .collect(),
    })
}

/// Delete a state machine
///
/// Fails with `machine-in-use` while the state machine has entities or retained events.
#[utoipa::path(delete, path = "/v1/machines/{machine}", tag = "machines",
    params(
        ("machine" = String, Path, description = "State machine name."),
        ("If-Match" = Option<String>, Header, description = "Apply the request only if the current ETag matches this value.")
    ),
    responses(
        (status = 200, body = DeleteTopicResponse),
        (status = 409, description = "`machine-in-use`: existing entities or events prevent the change.")
    ))]
pub async fn delete_machine(request: HttpRequest, path: Path<String>, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Admin)?;
    let deadline = service.deadline_of(&request)?;
    let policy = service.definition(&caller, parse_machine(&path)?).await?;
    let outcome = service.store.topics().delete(&policy.topic, if_match(&request)?, caller.name(), deadline).await;
    let outcome = outcome.map_err(|e| machines_problem(&e))?;
    Ok(ok(&DeleteTopicResponse { version: outcome.version, homes: status_by_home(outcome.homes) }))
}

/// Builds the response for a state machine. Returns `None` if the policy belongs to an ordinary topic.
/// `homes` has the version of the definition in each home.
fn machine_response(policy: &TopicPolicy, homes: Vec<(String, i64)>) -> Option<MachineResponse> {
    let machine = policy.policies.machine.as_deref()?;
    Some(MachineResponse {
        machine: policy.topic.machine()?.to_owned(),
        version: policy.version,
        initial: machine.initial.clone(),
        finals: machine.finals.iter().cloned().collect(),
        transitions: machine.transitions.clone(),
        compensate: machine.compensate.clone(),
        begins_with: machine.begins_with.as_ref().map(|events| events.iter().cloned().collect()),
        order: machine.order.as_str(),
        window_ms: window_json(policy.window),
        keep_final_ms: window_json(Window::from_stored(machine.keep_final_ms)),
        history: machine.history,
        migrate: machine.migrate.clone(),
        pinned_region: policy.policies.pinned_region.clone(),
        homes: homes.into_iter().collect(),
    })
}
