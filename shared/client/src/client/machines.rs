//! Calls for the state machines that the service runs. A machine defines states and the events that move an entity, such as one order,
//! between them.

use reqwest::Method;
use serde_json::json;

use super::send::Retry;
use super::{Client, response_check};
use crate::wire::request::HasRequestId;
use crate::{BatchAnswer, Entity, Event, EventAnswer, EventBatch, Machine, MachineView, Machines, PutTopic, Result, owner};

impl Client {
    /// Applies an event to an entity once, if the state machine allows it in the entity's state.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn event(&self, machine: &str, event: &Event) -> Result<EventAnswer> {
        let mut event = event.with_request_id();
        if event.lease_ms.is_some() && event.owner.is_none() {
            event.to_mut().owner = Some(owner::this_process());
        }
        let call = self.post(&["v1", "machines", machine, "events"], &event, Retry::Always)?;
        response_check::single(&event.entity, self.fetch_json(call).await?)
    }

    /// Applies several events in one call.
    ///
    /// # Errors
    /// Fails only if the whole call fails. An error for a single item is returned at that item's position in the results.
    pub async fn event_batch(&self, machine: &str, batch: &EventBatch) -> Result<BatchAnswer<EventAnswer>> {
        let items = batch.items.iter().map(|event| event.with_request_id().into_owned()).collect();
        let batch = EventBatch { items, owner: batch.owner.clone().or_else(|| Some(owner::this_process())), ..*batch };
        let call = self.post(&["v1", "machines", machine, "events", "batch"], &batch, Retry::Always)?;
        let responses = self.fetch_json(call).await?;
        response_check::batch(batch.items.iter().map(|event| event.entity.as_str()), responses)
    }

    /// Returns an entity's state, version and latest events, without changing it.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn lookup_entity(&self, machine: &str, entity: &str) -> Result<Entity> {
        let call = self.post(&["v1", "machines", machine, "entities", "lookup"], &json!({ "entity": entity }), Retry::Always)?;
        response_check::single(entity, self.fetch_json(call).await?)
    }

    /// Sets a machine's definition in all homes; see [`PutTopic::is_everywhere`].
    ///
    /// # Errors
    /// Code `machine-in-use` if entities are in states that the new definition removes; see [`Error`](crate::Error).
    pub async fn put_machine(&self, machine: &str, definition: &Machine) -> Result<PutTopic> {
        self.fetch_json(self.put(&["v1", "machines", machine], definition)?).await
    }

    /// Returns a state machine's definition and version.
    ///
    /// # Errors
    /// Code `machine-not-found`; see [`Error`](crate::Error).
    pub async fn get_machine(&self, machine: &str) -> Result<MachineView> {
        self.fetch_json(self.call(Method::GET, &["v1", "machines", machine], Retry::Always)?).await
    }

    /// Lists the state machines that the caller may access.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn list_machines(&self) -> Result<Machines> {
        self.fetch_json(self.call(Method::GET, &["v1", "machines"], Retry::Always)?).await
    }
}
