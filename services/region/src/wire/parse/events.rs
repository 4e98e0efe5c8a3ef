//! Validates the events for a state machine, and converts them to queries for the store. An event changes the state of an entity, such as
//! one order.

use dedup_core::{Limits, Machine, Order, RequestId, TopicPolicy, check_free_text};
use dedup_store::{EventQuery, Rejection, RejectionKind, RequestIdentity, Store};

use super::{lease, parse_key, text_problem};
use crate::http::problem::Problem;
use crate::wire::EventItem;

/// The maximum length of an event id.
const EVENT_ID_BYTES: usize = 256;

/// Adds the machine's event names to the problem for an unknown event.
pub fn unknown_event(machine: &Machine, problem: Problem) -> Problem {
    problem.with("known", machine.events().into_iter().collect::<Vec<&str>>())
}

/// Parses the events of one HTTP request.
pub struct EventParser<'a> {
    pub store: &'a Store,
    pub limits: Limits,
    pub policy: &'a TopicPolicy,
    pub machine: &'a Machine,
}

impl EventParser<'_> {
    pub fn event<'i>(&self, item: &'i EventItem<'_>) -> Result<EventQuery<'i>, Problem> {
        let entity = parse_key(&item.entity, &self.limits, self.policy, self.store.table()).map_err(|problem| problem.at("/entity"))?;
        // Check only the syntax of the name. The event may have been recorded under an earlier definition of the machine, so only
        // the home can reject it as unknown.
        if !Machine::is_valid_name(&item.event) {
            return Err(unknown_event(self.machine, Problem::from_rejection(Rejection::not_applied(RejectionKind::EventUnknown))));
        }
        let event_id = item.event_id.as_deref().filter(|id| !id.is_empty());
        let missing =
            || Problem::field("/event_id", "is required, and must be the same for every delivery of the event; use the message's id");
        let event_id = event_id.ok_or_else(missing)?;
        check_free_text(event_id, EVENT_ID_BYTES).map_err(|e| text_problem("/event_id", &e))?;
        if self.machine.order == Order::EventTime && item.occurred_at.is_none() {
            return Err(Problem::field("/occurred_at", "is required because the state machine's order is event_time"));
        }
        let request = match item.request_id.as_deref() {
            Some(text) => {
                let id = RequestId::parse(text, self.limits.request_id_bytes).map_err(|e| text_problem("/request_id", &e))?;
                let hash = id.hash(self.store.secret());
                RequestIdentity::Given(id, hash)
            }
            None => RequestIdentity::Generated(rand::random()),
        };
        let owner = item.owner.as_deref();
        owner.map(|owner| self.owner(owner)).transpose()?;
        let expected_version = item.expected_version.map(|version| i64::try_from(version).unwrap_or(i64::MAX));
        Ok(EventQuery {
            entity,
            event: &item.event,
            event_id,
            request,
            occurred_ms: item.occurred_at.map(|at| at.ms),
            expected_version,
            lease_ms: item.lease_ms.map(|ms| self.lease(ms)).transpose()?,
            owner: owner.filter(|owner| !owner.is_empty()),
        })
    }

    /// Validates an owner's name.
    pub fn owner(&self, owner: &str) -> Result<(), Problem> {
        check_free_text(owner, self.limits.owner_bytes).map_err(|e| text_problem("/owner", &e))
    }

    /// Validates a lease against the limits of the service and the machine.
    pub fn lease(&self, ms: u64) -> Result<i64, Problem> {
        lease(ms, self.limits.lease_ms_min, self.limits.lease_ms_max.min(self.policy.lease_max_ms))
    }
}
