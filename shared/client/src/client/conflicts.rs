//! Calls that list and acknowledge conflicts. A conflict is a key that got `first` in two regions, so its work may have been done twice.
//! Only a topic that chooses availability over consistency can have conflicts.

use reqwest::Method;

use super::Client;
use super::send::Retry;
use crate::{Acknowledge, AcknowledgeMany, Acknowledged, AcknowledgedMany, ConflictFilter, Conflicts, Result};

impl Client {
    /// Returns a page of conflicts from all homes, newest first.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn conflicts(&self, filter: &ConflictFilter) -> Result<Conflicts> {
        let limit = filter.limit.map(|limit| limit.to_string());
        let query = [
            ("topic", filter.topic.as_deref()),
            ("region", filter.region.as_deref()),
            ("since", filter.since.as_deref()),
            ("open", filter.open.then_some("true")),
            ("limit", limit.as_deref()),
            ("cursor", filter.cursor.as_deref()),
        ];
        self.fetch_json(self.call(Method::GET, &["v1", "conflicts"], Retry::Always)?.query(&query)).await
    }

    /// Marks a conflict as handled. `conflict` is its id.
    ///
    /// # Errors
    /// Code `record-not-found` if there is no such conflict; see [`Error`](crate::Error).
    pub async fn acknowledge(&self, conflict: &str, request: &Acknowledge) -> Result<Acknowledged> {
        self.fetch_json(self.post(&["v1", "conflicts", conflict, "acknowledge"], request, Retry::Always)?).await
    }

    /// Acknowledges conflicts by id or by topic.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn acknowledge_many(&self, request: &AcknowledgeMany) -> Result<AcknowledgedMany> {
        self.fetch_json(self.post(&["v1", "conflicts", "acknowledge"], request, Retry::Always)?).await
    }
}
