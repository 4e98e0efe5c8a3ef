//! Calls for operators: open claims, resolving and forgetting keys, the audit log and statistics.

use reqwest::Method;
use serde_json::Value;

use super::Client;
use super::send::Retry;
use crate::{
    Audit, AuditFilter, ClaimFilter, FindKey, ForceReleased, ForgetAll, ForgetJob, ForgottenAll, FoundKey, Job, JobStarted, OpenClaims,
    RecordRef, Resolve, ResolveBatch, Resolved, ResolvedBatch, Result, RunReport, Runs,
};

impl Client {
    /// Returns a page of uncompleted claims from all homes.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn open_claims(&self, filter: &ClaimFilter) -> Result<OpenClaims> {
        let limit = filter.limit.map(|limit| limit.to_string());
        let query = [
            ("topic", filter.topic.as_deref()),
            ("state", filter.state.as_deref()),
            ("group", filter.group.as_deref()),
            ("note", filter.note.as_deref()),
            ("limit", limit.as_deref()),
            ("cursor", filter.cursor.as_deref()),
        ];
        self.fetch_json(self.call(Method::GET, &["v1", "claims"], Retry::Always)?.query(&query)).await
    }

    /// Releases an open claim regardless of its owner. Under `on_failure: hold`, the key is then in doubt. [`RecordRef::reason`] is required.
    ///
    /// # Errors
    /// Code `record-not-found` if the key has no open claim; see [`Error`](crate::Error).
    pub async fn force_release(&self, topic: &str, record: &RecordRef) -> Result<ForceReleased> {
        let call = self.post(&["v1", "topics", topic, "records", "force-release"], record, Retry::IfNotApplied)?;
        self.fetch_json(call).await
    }

    /// Resolves an uncompleted key, such as one that is in doubt or exhausted (out of attempts): marks it as done or allows a retry.
    ///
    /// # Errors
    /// Code `record-not-found` if there is nothing to resolve; see [`Error`](crate::Error).
    pub async fn resolve(&self, topic: &str, request: &Resolve) -> Result<Resolved> {
        self.fetch_json(self.post(&["v1", "topics", topic, "records", "resolve"], request, Retry::IfNotApplied)?).await
    }

    /// Resolves those of the keys that are still in doubt or exhausted, and leaves the others unchanged.
    ///
    /// # Errors
    /// Code `batch-too-large`; see [`Error`](crate::Error). A key that fails has its problem in the result.
    pub async fn resolve_batch(&self, topic: &str, batch: &ResolveBatch) -> Result<ResolvedBatch> {
        let retry = if batch.dry_run { Retry::Always } else { Retry::IfNotApplied };
        self.fetch_json(self.post(&["v1", "topics", topic, "records", "resolve", "batch"], batch, retry)?).await
    }

    /// Returns the topics and groups that have a record of a key.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn find_key(&self, search: &FindKey) -> Result<FoundKey> {
        self.fetch_json(self.post(&["v1", "records", "find"], search, Retry::Always)?).await
    }

    /// Forgets all keys of a topic or of one of its groups, in every home and in the caches of every region.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn forget_all(&self, topic: &str, request: &ForgetAll) -> Result<ForgottenAll> {
        self.fetch_json(self.post(&["v1", "topics", topic, "records", "forget-all"], request, Retry::IfNotApplied)?).await
    }

    /// Starts a job that forgets the keys first seen in a time range. The call is idempotent if `job_id` is set.
    ///
    /// # Errors
    /// Code `keys-not-kept` unless the topic has `keep_key: always`; see [`Error`](crate::Error).
    pub async fn start_forget_job(&self, topic: &str, request: &ForgetJob) -> Result<JobStarted> {
        let retry = if request.job_id.is_some() { Retry::Always } else { Retry::IfNotApplied };
        self.fetch_json(self.post(&["v1", "topics", topic, "forget-jobs"], request, retry)?).await
    }

    /// Returns the progress of a job.
    ///
    /// # Errors
    /// Code `job-not-found`; see [`Error`](crate::Error).
    pub async fn job(&self, id: &str) -> Result<Job> {
        self.fetch_json(self.call(Method::GET, &["v1", "jobs", id], Retry::Always)?).await
    }

    /// Reports the state of a run of `dedup filter`, and returns the unfinished runs of its topic and group.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn report_run(&self, topic: &str, report: &RunReport) -> Result<Runs> {
        self.fetch_json(self.post(&["v1", "topics", topic, "filter-runs"], report, Retry::Always)?).await
    }

    /// Returns a page of the audit log, newest first. `cursor` is the [`Audit::next_cursor`] of the previous page.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn audit(&self, topic: Option<&str>, cursor: Option<&str>) -> Result<Audit> {
        self.audit_with(&AuditFilter { topic: topic.map(str::to_owned), cursor: cursor.map(str::to_owned), ..AuditFilter::default() }).await
    }

    /// Like [`Client::audit`], with more filters.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn audit_with(&self, filter: &AuditFilter) -> Result<Audit> {
        let limit = filter.limit.map(|limit| limit.to_string());
        let query = [("topic", &filter.topic), ("record", &filter.record), ("limit", &limit), ("cursor", &filter.cursor)];
        let query = query.map(|(name, value)| (name, value.as_deref()));
        self.fetch_json(self.call(Method::GET, &["v1", "audit"], Retry::Always)?.query(&query)).await
    }

    /// Returns every home's segments (Postgres partitions of recent keys) and archives (compacted older keys), as raw JSON.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn segments(&self) -> Result<Value> {
        self.fetch_json(self.call(Method::GET, &["v1", "segments"], Retry::Always)?).await
    }

    /// Returns the counts and duplicate rates of this instance since it started, as raw JSON.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn stats(&self) -> Result<Value> {
        self.fetch_json(self.call(Method::GET, &["v1", "stats"], Retry::Always)?).await
    }

    /// Returns the counts and duplicate rates of all regions for a period such as `15m` or `24h`.
    ///
    /// # Errors
    /// See [`Error`](crate::Error).
    pub async fn deployment_stats(&self, period: &str, topic: Option<&str>) -> Result<Value> {
        let query = [("period", Some(period)), ("topic", topic)];
        self.fetch_json(self.call(Method::GET, &["v1", "stats"], Retry::Always)?.query(&query)).await
    }
}
