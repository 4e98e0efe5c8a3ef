//! Jobs that forget by time range.

use std::sync::Arc;
use std::time::Instant;

use deadpool_postgres::Client;
use dedup_core::Topic;
use futures_util::future::join_all;
use tokio_postgres::Row;
use uuid::Uuid;

use super::Admin;
use super::types::{JobSpec, JobStarted, JobView};
use crate::Rejection;
use crate::home::Home;
use crate::postgres::calls::unreadable;
use crate::postgres::{CallError, Identity, classify};

/// Each home's name and result.
type ByHome<T> = Vec<(String, Result<T, Rejection>)>;

impl Admin {
    /// Begins a job in every home.
    pub async fn start_job(&self, job: &JobSpec, actor: &str, reason: &str, deadline: Instant) -> ByHome<JobStarted> {
        self.in_every_home(deadline, async |client, who| call_start_job(client, who, job, actor, reason).await).await
    }

    /// Reads a job in every home. It is `None` in a home that has no such job.
    pub async fn job(&self, id: Uuid, deadline: Instant) -> ByHome<Option<JobView>> {
        self.in_every_home(deadline, async |client, who| call_job(client, who, id).await).await
    }

    async fn in_every_home<T>(
        &self,
        deadline: Instant,
        call: impl AsyncFn(&Client, &Identity) -> Result<Option<T>, CallError>,
    ) -> ByHome<T> {
        let one = async |home: &Arc<Home>| {
            (home.spec.name.clone(), home.direct(deadline, &call).await.and_then(|found| home.or_wrong_server(found)))
        };
        join_all(self.tiers.homes.iter().map(one)).await
    }
}

/// Begins a job, or finds it begun; `None`: another home answered.
async fn call_start_job(
    client: &Client,
    who: &Identity,
    job: &JobSpec,
    actor: &str,
    reason: &str,
) -> Result<Option<JobStarted>, CallError> {
    let row = client
        .query_one(
            "SELECT dedup.start_job_v1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10) /* dedup: start job */",
            &[
                &who.home_id,
                &who.secret_id,
                &job.id,
                &job.topic.as_str(),
                &job.group,
                &job.from_ms,
                &job.to_ms,
                &job.dry_run,
                &actor,
                &reason,
            ],
        )
        .await
        .map_err(classify)?;
    Ok(match row.get(0) {
        "ok" => Some(JobStarted::Queued),
        "no-topic" => Some(JobStarted::NoTopic),
        "keys-not-kept" => Some(JobStarted::KeysNotKept),
        "job-differs" => Some(JobStarted::Differs),
        _ => None,
    })
}

/// A job; the outer `None`: another home answered, the inner one: there is no such job.
async fn call_job(client: &Client, who: &Identity, id: Uuid) -> Result<Option<Option<JobView>>, CallError> {
    let row = client
        .query_one("SELECT * FROM dedup.job_v1($1, $2, $3) /* dedup: job */", &[&who.home_id, &who.secret_id, &id])
        .await
        .map_err(classify)?;
    read_job(&row, id).map_err(unreadable)
}

fn read_job(row: &Row, id: Uuid) -> Result<Option<Option<JobView>>, tokio_postgres::Error> {
    if row.try_get::<_, &str>("status")? != "ok" {
        return Ok(None);
    }
    let Some(Ok(topic)) = row.try_get::<_, Option<&str>>("topic")?.map(Topic::parse) else { return Ok(Some(None)) };
    Ok(Some(Some(JobView {
        spec: JobSpec {
            id,
            topic,
            group: row.try_get("grp")?,
            from_ms: row.try_get("from_ms")?,
            to_ms: row.try_get("to_ms")?,
            dry_run: row.try_get("dry_run")?,
        },
        state: row.try_get("state")?,
        looked: row.try_get("looked")?,
        matched: row.try_get("matched")?,
        created_ms: row.try_get("created_ms")?,
        changed_ms: row.try_get("changed_ms")?,
    })))
}
