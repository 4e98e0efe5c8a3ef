//! Calls that manage topics and report the service's health.

use reqwest::Method;
use serde_json::Value;

use super::Client;
use super::send::Retry;
use crate::{Error, PutOptions, PutTopic, Readiness, Result, TopicPolicy, TopicView, Topics};

impl Client {
    /// Sets a topic's policy in all homes; see [`PutTopic::is_everywhere`].
    ///
    /// # Errors
    /// Code `hold-omitted` if the topic has `on_failure: hold` and `policy` omits that field, or `unfinished-claims` if it would let keys
    /// run again that are in doubt or out of attempts; see [`Error`].
    pub async fn put_topic(&self, topic: &str, policy: &TopicPolicy) -> Result<PutTopic> {
        self.fetch_json(self.put(&["v1", "topics", topic], policy)?).await
    }

    /// Creates a topic, and never changes one that exists.
    ///
    /// # Errors
    /// Code `version-differs` if the topic exists; see [`Error`].
    pub async fn create_topic(&self, topic: &str, policy: &TopicPolicy) -> Result<PutTopic> {
        let mut call = self.put(&["v1", "topics", topic], policy)?;
        call.only_if_absent = true;
        self.fetch_json(call).await
    }

    /// Returns a topic's policy.
    ///
    /// # Errors
    /// Code `topic-not-found`; see [`Error`].
    pub async fn get_topic(&self, topic: &str) -> Result<TopicView> {
        self.fetch_json(self.call(Method::GET, &["v1", "topics", topic], Retry::Always)?).await
    }

    /// Returns a topic's policy and its `ETag`, for [`Self::put_topic_if_match`].
    ///
    /// # Errors
    /// Code `topic-not-found`; see [`Error`].
    pub async fn get_topic_with_etag(&self, topic: &str) -> Result<(TopicView, String)> {
        let call = self.call(Method::GET, &["v1", "topics", topic], Retry::Always)?;
        let view = serde_json::from_slice(&self.send(&call).await?).map_err(|error| Error::Decode(error.to_string()))?;
        Ok((view, call.etag.into_inner().ok_or_else(|| Error::Decode("the response has no ETag header".to_owned()))?))
    }

    /// Like [`Self::put_topic`], but only if the topic has not changed since it had this `ETag`.
    ///
    /// # Errors
    /// Code `version-differs` if it has changed; see [`Error`].
    pub async fn put_topic_if_match(&self, topic: &str, policy: &TopicPolicy, etag: &str) -> Result<PutTopic> {
        self.put_topic_with(topic, policy, &PutOptions { if_match: Some(etag.to_owned()), ..PutOptions::default() }).await
    }

    /// Like [`Self::put_topic`], with conditions.
    ///
    /// # Errors
    /// As for [`Self::put_topic`] and [`Self::put_topic_if_match`].
    pub async fn put_topic_with(&self, topic: &str, policy: &TopicPolicy, options: &PutOptions) -> Result<PutTopic> {
        let free_unfinished = (options.free_unfinished > 0).then(|| options.free_unfinished.to_string());
        let query = [
            ("dry_run", options.dry_run.then_some("true")),
            ("free_unfinished", free_unfinished.as_deref()),
            ("stop_enforcing", options.stop_enforcing.then_some("true")),
        ];
        let mut call = self.put(&["v1", "topics", topic], policy)?.query(&query);
        call.if_match.clone_from(&options.if_match);
        self.fetch_json(call).await
    }

    /// Deletes a topic.
    ///
    /// # Errors
    /// Code `topic-in-use` while it has live records; see [`Error`].
    pub async fn delete_topic(&self, topic: &str) -> Result<()> {
        let call = self.call(Method::DELETE, &["v1", "topics", topic], Retry::IfNotApplied)?;
        self.send(&call).await.map(drop)
    }

    /// Lists the topics that the caller may access.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list_topics(&self) -> Result<Topics> {
        self.fetch_json(self.call(Method::GET, &["v1", "topics"], Retry::Always)?).await
    }

    /// Returns the health of each home and storage tier (the caches and Postgres), as raw JSON.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn regions(&self) -> Result<Value> {
        self.fetch_json(self.call(Method::GET, &["v1", "regions"], Retry::Always)?).await
    }

    /// Checks that the process is alive. If the instance has an admin listener, use a client for that address.
    ///
    /// # Errors
    /// There was no response, or its status was not 2xx.
    pub async fn healthz(&self) -> Result<()> {
        self.send(&self.call(Method::GET, &["healthz"], Retry::Always)?).await.map(drop)
    }

    /// Returns the readiness of the instance at the first URL, without retries. If it has an admin listener, use a client for that address.
    ///
    /// # Errors
    /// There was no response, or its body was not JSON.
    pub async fn readyz(&self) -> Result<Readiness> {
        let (status, body) = self.send_once(&self.call(Method::GET, &["readyz"], Retry::Always)?).await?;
        let report = serde_json::from_slice(&body).map_err(|error| Error::Decode(format!("{status}: {error}")))?;
        Ok(Readiness { ready: status.is_success(), report })
    }

    /// Returns the metrics in the Prometheus text format. If the instance has an admin listener, use a client for that address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn metrics_text(&self) -> Result<String> {
        let body = self.send(&self.call(Method::GET, &["metrics"], Retry::Always)?).await?;
        String::from_utf8(body.into()).map_err(|error| Error::Decode(error.to_string()))
    }
}
