//! What operators ask of one home: open claims, forced releases, the audit, and how far a forget has spread.

use std::time::{Duration, Instant};

use dedup_core::Digest;
use uuid::Uuid;

use crate::admin::types::{AdminAction, AuditEntry, Ended, JobSpec, JobStarted, JobView, OpenAt, OpenPage, OpenState, Resolution};
use crate::home::Home;
use crate::postgres::{
    FeedRow, OpenQuery, call_audit, call_feeds, call_force_release, call_forget, call_job, call_open_claims, call_resolve, call_start_job,
};
use crate::{Rejection, RejectionKind};

/// Texts one call looks at, at most: a few milliseconds of the home's time, so that claims on the same line do not notice.
const SCAN_A_CALL: i32 = 1000;
/// Pauses between two looks at how far a forget has spread.
const SPREAD_PAUSE_MIN: Duration = Duration::from_millis(5);
const SPREAD_PAUSE_MAX: Duration = Duration::from_millis(40);

impl Home {
    pub(crate) fn other_home(&self) -> Rejection {
        self.mark_wrong_server("wrong-home");
        Rejection::not_applied(RejectionKind::HomeUnavailable)
    }

    /// Up to `limit` open claims of the topics after a place. The page may hold fewer, even none, and yet have a next one.
    pub async fn open_claims(
        &self,
        topics: &[&str],
        states: &[OpenState],
        after: OpenAt,
        limit: i32,
        deadline: Instant,
    ) -> Result<OpenPage, Rejection> {
        let query = OpenQuery { topics, states, after, limit, scan: SCAN_A_CALL };
        let page = self.direct(deadline, async |client, who| call_open_claims(client, who, &query).await).await?;
        page.ok_or_else(|| self.other_home())
    }

    /// Ends an open claim of whoever holds it. No cache holds open claims, so it is free everywhere when this returns.
    pub async fn force_release(&self, digest: Digest, action: &AdminAction<'_>, deadline: Instant) -> Result<Ended, Rejection> {
        let done = self.direct(deadline, async |client, who| call_force_release(client, who, digest, action).await).await?;
        done.ok_or_else(|| self.other_home())
    }

    /// Says what became of a record that is not done.
    pub async fn resolve(&self, digest: Digest, how: &Resolution, action: &AdminAction<'_>, deadline: Instant) -> Result<Ended, Rejection> {
        let done = self.direct(deadline, async |client, who| call_resolve(client, who, digest, how, action).await).await?;
        done.ok_or_else(|| self.other_home())
    }

    /// Deeds before an id, newest first.
    pub async fn audit(&self, topics: Option<&[String]>, before: i64, limit: i32, deadline: Instant) -> Result<Vec<AuditEntry>, Rejection> {
        self.direct(deadline, async |client, who| call_audit(client, who, topics, before, limit).await).await
    }

    /// Forgets one record in the home; its log carries it to every cache. Answers whether there was a live one, and the log's position.
    pub async fn forget(&self, digest: Digest, action: &AdminAction<'_>, deadline: Instant) -> Result<(bool, i64), Rejection> {
        let AdminAction { actor, reason, topic, group } = *action;
        let call = async |client: &_, who: &_| call_forget(client, who, digest, actor, topic.as_str(), group.as_str(), reason).await;
        let (removed, pos) = self.direct(deadline, call).await?.ok_or_else(|| self.other_home())?;
        // This instance hears its own forget at once; the others through their feeds.
        self.forgets.note(pos, digest, self.clock.bound_ms().unwrap_or_default());
        self.heartbeat_now.notify_one();
        Ok((removed, pos))
    }

    /// Begins a job of the home's janitor, or finds it begun.
    pub async fn start_job(&self, job: &JobSpec, actor: &str, reason: &str, deadline: Instant) -> Result<JobStarted, Rejection> {
        let started = self.direct(deadline, async |client, who| call_start_job(client, who, job, actor, reason).await).await?;
        started.ok_or_else(|| self.other_home())
    }

    /// A job; `None`: the home has none of this id.
    pub async fn job(&self, id: Uuid, deadline: Instant) -> Result<Option<JobView>, Rejection> {
        let found = self.direct(deadline, async |client, who| call_job(client, who, id).await).await?;
        found.ok_or_else(|| self.other_home())
    }

    /// Waits until every live instance has read the forget log up to `pos`, for at most `wait`. Returns
    /// the last known state of the instances.
    pub async fn await_spread(&self, pos: i64, wait: Duration, deadline: Instant) -> Option<Vec<FeedRow>> {
        let until = deadline.min(Instant::now() + wait);
        // A call that times out closes the operators' connection, so start one only if it has time to finish.
        let call_time = self.network_time(2);
        let mut pause = SPREAD_PAUSE_MIN;
        let mut last = None;
        while Instant::now() + call_time < until {
            let Ok(rows) = self.direct(until, async |client, _| call_feeds(client, pos).await).await else { break };
            let waiting = rows.iter().any(|row| row.live && !row.passed);
            last = Some(rows);
            if !waiting || Instant::now() + pause >= until {
                break;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(SPREAD_PAUSE_MAX);
        }
        last
    }
}
