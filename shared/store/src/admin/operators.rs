//! What operators do about a key in all tiers, and ask of one home after the other.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use dedup_core::{Digest, HomeId, Key, Topic};
use futures_util::future::join_all;
use uuid::Uuid;

use crate::Store;
use crate::admin::types::{
    AdminAction, AuditEntry, Ended, EndedAnywhere, Forgotten, ForgottenAll, JobSpec, JobStarted, JobView, OpenAt, OpenPage, OpenState,
    Resolution, Spread,
};
use crate::home::Home;
use crate::longer_in_tests;
use crate::machines::calls::call_event_claim;
use crate::postgres::FeedRow;
use crate::topics::retry::home_topic;
use crate::{Rejection, TopicsError};

/// Longest a forget waits for the instances of all regions to hear of it: they do in milliseconds while they are connected.
const SPREAD_WAIT: Duration = Duration::from_millis(300);

/// Round trips for an instance to be notified, read the log and report, and for this one to see the report.
const SPREAD_ROUND_TRIPS: u32 = 8;

impl Store {
    fn spread_wait(&self) -> Duration {
        longer_in_tests(SPREAD_WAIT) + self.inner.homes.longest_round_trip() * SPREAD_ROUND_TRIPS
    }

    /// Forgets a key in its home and in every cache of every instance, and waits a moment for these.
    pub async fn forget(&self, key: &Key<'_>, action: &AdminAction<'_>, deadline: Instant) -> Result<Forgotten, Rejection> {
        let elsewhere = self.forget_in_journal(key, action, deadline).await?;
        let home = self.inner.homes.get(key.home());
        let at_home = async {
            let digest = self.digest_of(home, key, action, deadline).await?;
            Ok((digest, home.forget(digest, action, deadline).await?))
        };
        // (Where it is forgotten elsewhere and its home refuses, half of it has happened.)
        let (digest, (removed, pos)) =
            at_home.await.map_err(|refusal: Rejection| if elsewhere.begun { Rejection::unknown() } else { refusal })?;
        self.inner.local.forget(&digest);
        self.forget_copies(key.home(), digest, action, deadline).await;
        let rows = home.await_spread(pos, self.spread_wait(), deadline).await;
        let regions = self.table().iter().map(|(_, home)| home.region.clone());
        Ok(Forgotten { removed: removed || elsewhere.removed, regions: spread(regions, rows.as_deref()) })
    }

    /// Forgets all keys of a topic or of one of its groups, in all homes and caches, and waits a moment for these.
    pub async fn forget_all(
        &self,
        topic: &Topic,
        group: Option<&str>,
        actor: &str,
        reason: &str,
        deadline: Instant,
    ) -> Result<ForgottenAll, TopicsError> {
        let done = self.topics().forget_all(topic, group, actor, reason, deadline).await?;
        let raised = done.homes.iter().zip(self.inner.homes.iter()).filter_map(|((_, pos), home)| Some((home, (*pos)?)));
        let rows = join_all(raised.map(|(home, pos)| home.await_spread(pos, self.spread_wait(), deadline))).await;
        let mut regions: Vec<Spread> = Vec::new();
        for rows in rows {
            let names = self.table().iter().map(|(_, home)| home.region.clone());
            for one in spread(names, rows.as_deref()) {
                match regions.iter_mut().find(|other| other.region == one.region) {
                    None => regions.push(one),
                    Some(other) => {
                        other.done &= one.done;
                        other.unheard.extend(one.unheard);
                        other.unheard.sort();
                        other.unheard.dedup();
                    }
                }
            }
        }
        let homes = done.homes.into_iter().map(|(name, pos)| (name, pos.is_some())).collect();
        Ok(ForgottenAll { generation: done.generation, homes, regions })
    }

    /// Begins a job in every home.
    pub async fn start_job(
        &self,
        job: &JobSpec,
        actor: &str,
        reason: &str,
        deadline: Instant,
    ) -> Vec<(String, Result<JobStarted, Rejection>)> {
        join_all(
            self.inner.homes.iter().map(|home| async move { (home.spec.name.clone(), home.start_job(job, actor, reason, deadline).await) }),
        )
        .await
    }

    /// A job in every home; `None`: the home has none of this id.
    pub async fn job(&self, id: Uuid, deadline: Instant) -> Vec<(String, Result<Option<JobView>, Rejection>)> {
        join_all(self.inner.homes.iter().map(|home| async move { (home.spec.name.clone(), home.job(id, deadline).await) })).await
    }

    /// Ends an open claim of whoever holds it, wherever it was granted: the next claim anywhere is `first`.
    pub async fn force_release(&self, key: &Key<'_>, action: &AdminAction<'_>, deadline: Instant) -> Result<EndedAnywhere, Rejection> {
        self.wherever_open(key, action, deadline, async |home, digest| home.force_release(digest, action, deadline).await).await
    }

    /// Says what became of work that nobody can or may end any more, wherever it was granted.
    pub async fn resolve(
        &self,
        key: &Key<'_>,
        how: &Resolution,
        action: &AdminAction<'_>,
        deadline: Instant,
    ) -> Result<EndedAnywhere, Rejection> {
        self.wherever_open(key, action, deadline, async |home, digest| home.resolve(digest, how, action, deadline).await).await
    }

    /// The key's own home is asked, and all that may have decided in its place.
    async fn wherever_open(
        &self,
        key: &Key<'_>,
        action: &AdminAction<'_>,
        deadline: Instant,
        end: impl AsyncFn(&Home, Digest) -> Result<Ended, Rejection>,
    ) -> Result<EndedAnywhere, Rejection> {
        let mut asked = vec![key.home()];
        asked.extend(self.others_that_may_know(key.home(), action.topic));
        let one = async |id: &HomeId| {
            let home = self.inner.homes.get(*id);
            end(home, self.digest_of(home, key, action, deadline).await?).await
        };
        let answers = join_all(asked.iter().map(one)).await;
        let incomplete = asked.iter().zip(&answers).filter(|(_, answer)| answer.is_err()).map(|(id, _)| *id).collect();
        let found = |wanted: fn(&Ended) -> bool| answers.iter().position(|answer| answer.as_ref().is_ok_and(wanted));
        // Without a claim to end, the key's home has the say, unless it knows of nothing.
        let at = found(|ended| matches!(ended, Ended::Ended { .. }))
            .or_else(|| answers[0].is_err().then_some(0))
            .or_else(|| found(|ended| !matches!(ended, Ended::NotOpen { state } if state == "absent")));
        let at = at.unwrap_or_default();
        let ended = answers.into_iter().nth(at).unwrap_or_else(|| Err(Rejection::unknown()))?;
        Ok(EndedAnywhere { ended, decided_in: (at > 0).then_some(asked[at]), incomplete })
    }

    async fn digest_of(&self, home: &Home, key: &Key<'_>, action: &AdminAction<'_>, deadline: Instant) -> Result<Digest, Rejection> {
        // A key that is forgotten must be named by the topic's generation of now.
        home.topics_as_of(Instant::now()).await;
        let policy = home_topic(home, action.topic).await?;
        // The listed key of an event's claim does not determine its digest, so the home looks it up.
        if action.topic.machine().is_some() {
            let find = async |client: &_, _: &_| call_event_claim(client, action.topic.as_str(), key.as_str()).await;
            if let Some(digest) = home.direct(deadline, find).await? {
                return Ok(digest);
            }
        }
        Ok(policy.scope(&self.inner.secret, action.group).digest(key))
    }

    /// Open claims of one home; see [`OpenPage`].
    pub async fn open_claims(
        &self,
        home: HomeId,
        topics: &[Topic],
        states: &[OpenState],
        after: OpenAt,
        limit: i32,
        deadline: Instant,
    ) -> Result<OpenPage, Rejection> {
        let names: Vec<&str> = topics.iter().map(Topic::as_str).collect();
        self.inner.homes.get(home).open_claims(&names, states, after, limit, deadline).await
    }

    /// Deeds of one home before an id, newest first.
    pub async fn audit(
        &self,
        home: HomeId,
        topics: Option<&[String]>,
        before: i64,
        limit: i32,
        deadline: Instant,
    ) -> Result<Vec<AuditEntry>, Rejection> {
        self.inner.homes.get(home).audit(topics, before, limit, deadline).await
    }
}

/// What the rows of a home's readers mean for each region. A region whose processes all ended in good order (or that never had one
/// connected to this home) has no cache that could answer: done. One whose processes are all unheard may have: pending.
fn spread(regions: impl Iterator<Item = String>, rows: Option<&[FeedRow]>) -> Vec<Spread> {
    let mut by_region: BTreeMap<String, Vec<&FeedRow>> = regions.map(|name| (name, Vec::new())).collect();
    for row in rows.unwrap_or_default() {
        // A killed instance of a removed region leaves its row behind.
        if row.live || by_region.contains_key(&row.region) {
            by_region.entry(row.region.clone()).or_default().push(row);
        }
    }
    let one = |(region, mine): (String, Vec<&FeedRow>)| {
        let live = || mine.iter().filter(|row| row.live);
        let done = rows.is_some() && (mine.is_empty() || live().next().is_some()) && live().all(|row| row.passed);
        let lost = mine.iter().filter(|row| !row.live && !row.passed);
        // A restarted process has the name of the one before it.
        let lost = lost.filter(|row| live().all(|other| other.instance != row.instance));
        let mut unheard: Vec<String> = lost.map(|row| row.instance.clone()).collect();
        unheard.sort();
        unheard.dedup();
        Spread { region, done, unheard }
    };
    by_region.into_iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn states(rows: Option<&[FeedRow]>) -> Vec<(bool, Vec<String>)> {
        spread(["ap", "eu"].map(String::from).into_iter(), rows).into_iter().map(|s| (s.done, s.unheard)).collect()
    }

    #[test]
    fn done_is_said_only_of_what_is_known() {
        let row = |region: &str, instance: &str, live, passed| FeedRow { region: region.into(), instance: instance.into(), live, passed };
        assert_eq!(states(None), [(false, vec![]), (false, vec![])], "nothing is known");
        assert_eq!(states(Some(&[])), [(true, vec![]), (true, vec![])], "nobody was ever connected, or all ended in good order");
        let rows = [row("ap", "ap-1", false, false), row("eu", "eu-1", true, true), row("eu", "eu-2", true, false)];
        assert_eq!(states(Some(&rows)), [(false, vec!["ap-1".to_owned()]), (false, vec![])]);
        let rows = [
            row("ap", "ap-1", false, false),
            row("ap", "ap-1", true, true),
            row("eu", "eu-1", true, true),
            row("eu", "eu-2", false, false),
        ];
        assert_eq!(states(Some(&rows)), [(true, vec![]), (true, vec!["eu-2".to_owned()])]);
    }
}
