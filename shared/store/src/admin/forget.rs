//! Forgets keys in all homes and caches, and reports which regions have followed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use dedup_core::{Digest, Fence, HomeId, Key, Topic};
use futures_util::future::join_all;
use tokio_postgres::Row;

use super::Admin;
use super::types::{AdminAction, Forgotten, ForgottenAll, Spread};
use crate::home::Home;
use crate::home::link::Lane;
use crate::postgres::calls::{Params, all, from_row};
use crate::rejection::{Applied, Rejection, RejectionKind};
use crate::tools::timeouts::longer_in_tests;
use crate::topics::retry::home_topic;
use crate::topics::types::TopicsError;

/// How long a forget waits for fallback homes in other regions, and for homes with copies from a move.
const OTHER_REGIONS_WAIT: Duration = Duration::from_millis(500);
const COPIES_WAIT: Duration = Duration::from_millis(300);
const DELIVERY_POLL: Duration = Duration::from_millis(30);
const SPREAD_POLL_MIN: Duration = Duration::from_millis(5);
const SPREAD_POLL_MAX: Duration = Duration::from_millis(40);
/// How long a forget waits for all instances to apply it. Connected ones take milliseconds.
const SPREAD_WAIT: Duration = Duration::from_millis(300);

/// Round trips for an instance to be notified, read the log and report, and for this one to see the report.
const SPREAD_ROUND_TRIPS: u32 = 8;

/// An instance's last report to a home.
#[derive(Debug, Clone)]
struct FeedRow {
    region: String,
    instance: String,
    /// It has reported within 10 s.
    live: bool,
    /// It has applied the forget.
    passed: bool,
}

/// The result of forgetting a key in fallback homes.
struct ForgottenElsewhere {
    /// One of them had a record.
    removed: bool,
    /// The forget may have committed in one of them.
    begun: bool,
}

impl Admin {
    fn spread_wait(&self) -> Duration {
        longer_in_tests(SPREAD_WAIT) + self.tiers.homes.longest_round_trip() * SPREAD_ROUND_TRIPS
    }

    /// Forgets a key in its home and in every cache of every instance, and waits briefly for the instances.
    pub async fn forget(&self, key: &Key<'_>, action: &AdminAction<'_>, deadline: Instant) -> Result<Forgotten, Rejection> {
        let elsewhere = self.forget_in_journal(key, action, deadline).await?;
        let home = self.tiers.homes.get(key.home());
        let at_home = async {
            let digest = self.digest_of(home, key, action, deadline).await?;
            Ok((digest, forget_at_home(home, digest, action, deadline).await?))
        };
        // If a fallback home has forgotten the key, a failure here leaves the forget partly applied.
        let (digest, (removed, pos)) =
            at_home.await.map_err(|refusal: Rejection| if elsewhere.begun { Rejection::unknown() } else { refusal })?;
        self.tiers.local.forget(&digest);
        self.forget_copies(key.home(), digest, action, deadline).await;
        let rows = await_spread(home, pos, self.spread_wait(), deadline).await;
        let regions = self.tiers.homes.table().iter().map(|(_, home)| home.region.clone());
        Ok(Forgotten { removed: removed || elsewhere.removed, regions: spread(regions, rows.as_deref()) })
    }

    /// Forgets all keys of a topic or of one of its groups, in all homes and caches, and waits briefly for the instances.
    pub async fn forget_all(
        &self,
        topic: &Topic,
        group: Option<&str>,
        actor: &str,
        reason: &str,
        deadline: Instant,
    ) -> Result<ForgottenAll, TopicsError> {
        let done = self.topics.forget_all(topic, group, actor, reason, deadline).await?;
        let raised = done.homes.iter().zip(self.tiers.homes.iter()).filter_map(|((_, pos), home)| Some((home, (*pos)?)));
        let rows = join_all(raised.map(|(home, pos)| await_spread(home, pos, self.spread_wait(), deadline))).await;
        let mut regions: Vec<Spread> = Vec::new();
        for rows in rows {
            let names = self.tiers.homes.table().iter().map(|(_, home)| home.region.clone());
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

    /// Forgets a key in fallback homes, before its own home does. Fails with `KeyBusy` while its grant is being delivered.
    /// Other regions follow the forget log anyway, and are called only to learn whether they had a record.
    async fn forget_in_journal(&self, key: &Key<'_>, action: &AdminAction<'_>, deadline: Instant) -> Result<ForgottenElsewhere, Rejection> {
        let (AdminAction { topic, group, .. }, key_home) = (*action, self.tiers.homes.get(key.home()));
        let own = self.fallbacks.active(key_home, topic).map(|fallback| fallback.home.id);
        let holders = self.fallbacks.possible_holders(key_home, topic);
        let forget = async |id: &HomeId| {
            let home = self.tiers.homes.get(*id);
            let Ok(policy) = home_topic(&self.tiers.homes, home, topic).await else { return Ok(false) };
            let digest = policy.scope(&self.tiers.secret, group).digest(key);
            let within = if own == Some(*id) { deadline } else { deadline.min(Instant::now() + home.link.timeout(OTHER_REGIONS_WAIT, 2)) };
            forget_foreign_key(home, digest, action, within).await
        };
        let results = join_all(holders.iter().map(forget)).await;
        let removed = results.contains(&Ok(true));
        let begun = removed || results.iter().any(|result| matches!(result, Err(Rejection { applied: Applied::Unknown, .. })));
        match holders.iter().zip(results).find(|(id, _)| own == Some(**id)) {
            Some((_, Err(rejection))) => Err(if begun { Rejection::unknown() } else { rejection }),
            _ => Ok(ForgottenElsewhere { removed, begun }),
        }
    }

    /// Removes the copies of a forgotten record that `dedup reshard` left in other homes. They decide nothing
    /// while the key's own home is up, so an unreachable home does not fail the forget.
    async fn forget_copies(&self, own: HomeId, digest: Digest, action: &AdminAction<'_>, deadline: Instant) {
        let homes = &self.tiers.homes;
        let moves = homes.iter().map(|source| [homes.successors(source.id, Fence(0), None), vec![source.id]].concat());
        let holders: BTreeSet<HomeId> = moves.filter(|involved| involved.contains(&own)).flatten().filter(|id| *id != own).collect();
        let deadline = deadline.min(Instant::now() + longer_in_tests(COPIES_WAIT));
        join_all(holders.iter().map(|id| forget_foreign_key(homes.get(*id), digest, action, deadline))).await;
    }
}

/// Returns whether the key had a live record, and the position in the forget log.
async fn forget_at_home(home: &Home, digest: Digest, action: &AdminAction<'_>, deadline: Instant) -> Result<(bool, i64), Rejection> {
    let sql = "SELECT removed, pos FROM dedup.forget_v1($1, $2, $3, $4, $5, $6, $7) /* dedup: forget */";
    let (topic, group) = (action.topic.as_str(), action.group.as_str());
    let params: Params<'_> = &[&digest.0, &action.actor, &topic, &group, &action.reason];
    let read = |row: &Row| Ok(Option::zip(row.try_get(0)?, row.try_get(1)?));
    let (removed, pos) = home.query_one(Lane::Operators, deadline, sql, params, read).await?;
    // This instance applies its own forget at once, and the others when they read the log.
    home.forgets.note(pos, digest, home.server.clock.bound_ms().unwrap_or_default());
    home.health.heartbeat_now.notify_one();
    Ok((removed, pos))
}

/// Forgets a key of another home, after waiting for any delivery of its grant. Returns whether it had a record.
async fn forget_foreign_key(home: &Home, digest: Digest, action: &AdminAction<'_>, deadline: Instant) -> Result<bool, Rejection> {
    let sql = "SELECT dedup.journal_forget_v1($1, $2, $3, $4, $5, $6, $7) /* dedup: forget in journal */";
    let (topic, group) = (action.topic.as_str(), action.group.as_str());
    let params: Params<'_> = &[&digest.0, &action.actor, &topic, &group, &action.reason];
    let read = |row: &Row| Ok(Some(row.try_get::<_, String>(0)?).filter(|status| status != "wrong-home"));
    loop {
        match home.query_one(Lane::Operators, deadline, sql, params, read).await?.as_str() {
            "busy" if Instant::now() + DELIVERY_POLL < deadline => tokio::time::sleep(DELIVERY_POLL).await,
            "busy" => return Err(Rejection::not_applied(RejectionKind::KeyBusy)),
            status => return Ok(status == "removed"),
        }
    }
}

/// Waits until every live instance has read the forget log up to `pos`, for at most `wait`. Returns
/// the last known state of the instances.
async fn await_spread(home: &Home, pos: i64, wait: Duration, deadline: Instant) -> Option<Vec<FeedRow>> {
    let sql = "SELECT region, instance, live, passed FROM dedup.feeds_v1($1) /* dedup: feeds */";
    let read = |row: &Row| Ok(from_row!(row, FeedRow { region, instance, live, passed }));
    let until = deadline.min(Instant::now() + wait);
    // A call that times out closes the operators' connection, so start one only if it has time to finish.
    let call_time = home.link.network_time(2);
    let (mut pause, mut last) = (SPREAD_POLL_MIN, None);
    while Instant::now() + call_time < until {
        let Ok(rows) = home.direct(until, async |client, _| all(client, sql, &[&pos], read).await).await else { break };
        let waiting = rows.iter().any(|row| row.live && !row.passed);
        last = Some(rows);
        if !waiting || Instant::now() + pause >= until {
            break;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(SPREAD_POLL_MAX);
    }
    last
}

/// Returns each region's progress. A region without instances has no cache, so it is done. One whose instances are all
/// disconnected may still serve the key, so it is pending.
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
