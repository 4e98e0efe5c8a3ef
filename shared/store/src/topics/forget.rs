//! All keys of a topic or group are forgotten: each home raises the generation that its digests are made with.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dedup_core::{Topic, TopicPolicy};
use futures_util::future::join_all;
use uuid::Uuid;

use super::calls::{call_await_closed, call_close_topic, call_open_topic, call_raise_generation};
use super::{AWAY, BUSY, Topics, closed_wait_ms};
use crate::home::Home;
use crate::rejection::{Applied, Rejection};
use crate::tools::watched;
use crate::topics::types::{ForgotAll, GROUPS_MAX, TopicsError};

/// A topic that is closed to be forgotten opens again after so long, whatever became of whoever closed it.
const FORGET_CLOSES: Duration = Duration::from_secs(5);
/// Between two tries to raise a generation: claims of the topic go on meanwhile.
const RAISE_PAUSE: Duration = Duration::from_secs(1);
/// With less time left, another attempt would time out instead of reporting the open transaction.
const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(500);

impl Topics {
    /// Forgets all keys of a topic, or of one of its groups (`None`: all of them), in all homes that can be reached; the others follow as soon
    /// as they can.
    pub async fn forget_all(
        &self,
        topic: &Topic,
        group: Option<&str>,
        actor: &str,
        reason: &str,
        deadline: Instant,
    ) -> Result<ForgotAll, TopicsError> {
        let fresh = self.refresh().await;
        let mut policy = self.newest(topic).filter(|r| !r.deleted).ok_or(TopicsError::NotFound)?.policy;
        let generation = match group {
            None => {
                policy.generation += 1;
                policy.generation
            }
            Some(group) => {
                if policy.groups.len() >= GROUPS_MAX && !policy.groups.contains_key(group) {
                    return Err(TopicsError::TooManyGroups);
                }
                let generation = policy.groups.entry(group.to_owned()).or_default();
                *generation += 1;
                *generation
            }
        };
        let (policy, group) = (&policy, group.unwrap_or_default());
        let raised = join_all(self.homes.iter().zip(fresh).map(|(home, fresh)| async move {
            // A home whose copy could not be read may have this generation already, and would forget nothing: it is left to the repair.
            if fresh { raise(home, policy, actor, group, reason, deadline).await } else { Err(AWAY) }
        }))
        .await;
        if raised.iter().all(Result::is_err) {
            let why: Vec<Rejection> = raised.into_iter().filter_map(Result::err).collect();
            let unknown = why.iter().find(|refusal| refusal.applied == Applied::Unknown);
            return Err(unknown.or(why.first()).copied().unwrap_or(AWAY).into());
        }
        let names = self.homes.iter().map(|h| h.spec.name.clone());
        Ok(ForgotAll { generation, homes: names.zip(raised.into_iter().map(Result::ok)).collect() })
    }
}

/// Raises the generations in one home; its position in the forget log.
pub async fn raise(
    home: &Arc<Home>,
    policy: &TopicPolicy,
    actor: &str,
    group: &str,
    reason: &str,
    deadline: Instant,
) -> Result<i64, Rejection> {
    loop {
        if home.topics.get(&policy.topic).is_none_or(|c| c.row.deleted) {
            return Err(AWAY);
        }
        // The attempt can outlive the request. If it ended with a request that times out or
        // disconnects, the topic would stay closed to all callers for `FORGET_CLOSES`.
        let attempt = watched::spawn_call("forget-all", {
            let (home, policy) = (Arc::clone(home), policy.clone());
            let [actor, group, reason] = [actor, group, reason].map(str::to_owned);
            async move { try_raise(&home, &policy, &actor, &group, &reason, deadline).await }
        });
        let Ok(Ok(Some(raised))) = tokio::time::timeout_at(deadline.into(), attempt).await else {
            return Err(Rejection::unknown());
        };
        match raised? {
            Some(pos) => {
                home.topics.refresh(Instant::now()).await;
                return Ok(pos);
            }
            None if Instant::now() + RAISE_PAUSE + ATTEMPT_TIME_MIN < deadline => tokio::time::sleep(RAISE_PAUSE).await,
            None => return Err(BUSY),
        }
    }
}

/// Closes the topic, raises its generations and reopens it. Returns `None` if an open transaction or
/// another change of the topic prevents that.
async fn try_raise(
    home: &Home,
    policy: &TopicPolicy,
    actor: &str,
    group: &str,
    reason: &str,
    deadline: Instant,
) -> Result<Option<i64>, Rejection> {
    let (topic, closing) = (&policy.topic, Uuid::new_v4());
    home.direct(deadline.max(Instant::now() + FORGET_CLOSES), async |client, who| {
        let ms = i32::try_from(FORGET_CLOSES.as_millis()).unwrap_or(i32::MAX);
        if call_close_topic(client, topic, closing, false, ms).await?.is_none() {
            return Ok(None);
        }
        if call_await_closed(client, topic, closing, closed_wait_ms(deadline)).await?.is_none() {
            call_open_topic(client, topic, closing, false).await?;
            return Ok(None);
        }
        call_raise_generation(client, who, policy, closing, actor, group, reason).await
    })
    .await
}
