//! Calls that check, claim, issue, look up and forget keys.

use bytes::Bytes;
use serde::Serialize;

use super::send::Retry;
use super::{Client, response_check};
use crate::wire::request::HasRequestId;
use crate::{
    Answer, Batch, BatchAnswer, CheckRequest, ClaimRequest, Decision, Forgotten, Grant, Ids, IssueTokens, IssuedTokens, Lookup, NextIds,
    RecordRef, Result,
};

impl Client {
    /// Checks whether a key is new and, if it is, records it as done in the same step (at most once).
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn check(&self, topic: &str, request: &CheckRequest) -> Result<Decision> {
        let call = self.post(&["v1", "topics", topic, "checks"], &request.with_request_id(), Retry::Always)?;
        Ok(response_check::single::<Answer>(&request.key, self.fetch_json(call).await?)?.into())
    }

    /// Checks several keys in one call. Convert each item's response with [`Decision::from`].
    ///
    /// # Errors
    /// Fails only if the whole call fails. An error for a single item is returned at that item's position in the results.
    pub async fn check_batch(&self, topic: &str, batch: &Batch<CheckRequest>) -> Result<BatchAnswer> {
        let call = self.post(&["v1", "topics", topic, "checks", "batch"], &with_request_ids(batch), Retry::Always)?;
        let responses = self.fetch_json(call).await?;
        response_check::batch(batch.items.iter().map(|item| item.key.as_str()), responses)
    }

    /// Claims a key. A `first` verdict includes a claim token and a lease, which this method does not renew. Use [`Client::lease`] for
    /// renewal, or [`Client::process_once`] to claim, run and complete in one call.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn claim(&self, topic: &str, request: &ClaimRequest) -> Result<Decision<Grant>> {
        let call = self.post(&["v1", "topics", topic, "claims"], &request.with_request_id(), Retry::Always)?;
        Ok(response_check::single::<Answer>(&request.key, self.fetch_json(call.waiting(request.wait_ms)).await?)?.into())
    }

    /// Claims several keys in one call. Convert each item's response with [`Decision::from`].
    ///
    /// # Errors
    /// Fails only if the whole call fails. An error for a single item is returned at that item's position in the results.
    pub async fn claim_batch(&self, topic: &str, batch: &Batch<ClaimRequest>) -> Result<BatchAnswer> {
        let call = self.post(&["v1", "topics", topic, "claims", "batch"], &with_request_ids(batch), Retry::Always)?;
        let wait_ms = batch.items.iter().filter_map(|item| item.wait_ms).max();
        let responses = self.fetch_json(call.waiting(wait_ms)).await?;
        response_check::batch(batch.items.iter().map(|item| item.key.as_str()), responses)
    }

    /// Has the service generate keys for a topic with `keys: issued`, which accepts no others.
    ///
    /// # Errors
    /// Code `keys-not-issued` if the topic accepts any key; see [`Error`](crate::Error).
    pub async fn issue_tokens(&self, topic: &str, request: &IssueTokens) -> Result<IssuedTokens> {
        self.fetch_json(self.post(&["v1", "topics", topic, "tokens"], request, Retry::Always)?).await
    }

    /// Generates ids that are never reused and increase in real-time order.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn next_ids(&self, request: &NextIds) -> Result<Ids> {
        self.fetch_json(self.post(&["v1", "ids"], request, Retry::Always)?).await
    }

    /// Posts a serialized JSON body to the path with these segments and returns the raw response body, which avoids allocations per item.
    /// The call is retried like a check, so every item must have a request id.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn post_raw(&self, path: &[&str], body: Bytes) -> Result<Bytes> {
        self.send(&self.post_bytes(path, body, Retry::Always)?).await
    }

    /// Returns the stored state of a key, without claiming it.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn lookup(&self, topic: &str, record: &RecordRef) -> Result<Lookup> {
        let call = self.post(&["v1", "topics", topic, "records", "lookup"], record, Retry::Always)?;
        let found: Lookup = response_check::single(&record.key, self.fetch_json(call).await?)?;
        let state = found.extra.get("home").and_then(|home| home["state"].as_str()).map(str::to_owned);
        Ok(Lookup { state, ..found })
    }

    /// Deletes a key's record from Postgres and the caches of every region. [`RecordRef::reason`] is required.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn forget(&self, topic: &str, record: &RecordRef) -> Result<Forgotten> {
        let call = self.post(&["v1", "topics", topic, "records", "forget"], record, Retry::IfNotApplied)?;
        self.fetch_json(call).await
    }
}

/// Returns a copy of the batch with a request id on every item, so that the service recognizes each one in a retry.
fn with_request_ids<T: HasRequestId + Serialize>(batch: &Batch<T>) -> Batch<T> {
    Batch {
        group: batch.group.clone(),
        detail: batch.detail,
        items: batch.items.iter().map(|item| item.with_request_id().into_owned()).collect(),
    }
}
