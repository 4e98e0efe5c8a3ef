//! Applies an operator's decision (done, or retry) to many held keys at once. A key is held if it is in doubt or has no attempt left.

use std::time::Instant;

use dedup_core::{Consistency, Digest, Fence, Group, HomeId, Key, Topic};
use futures_util::future::join_all;
use tokio_postgres::Row;

use super::Admin;
use super::types::{OpenState, Resolution};
use crate::home::Home;
use crate::postgres::calls::{Params, from_row};
use crate::rejection::{Applied, Rejection, RejectionKind};
use crate::topics::retry::home_topic;

/// Identifies a record.
#[derive(Debug, Clone)]
pub enum RecordName<'a> {
    /// By its group and key.
    Key(Group<'a>, Key<'a>),
    /// By the id that a claim list shows, which works even if only the hash (digest) of the key is stored.
    Id(Digest),
}

/// A request to resolve a list of keys. Keys that are no longer held stay unchanged.
#[derive(Debug)]
pub struct ResolveHeld<'a> {
    /// The topic of all keys.
    pub topic: &'a Topic,
    /// Each record, with the fence that it must still have, if any.
    pub records: &'a [(RecordName<'a>, Option<Fence>)],
    /// The decision for all keys. It must not include a result to store.
    pub resolution: &'a Resolution,
    /// Whether to only report what would happen.
    pub dry_run: bool,
    /// The caller, for the audit log.
    pub actor: &'a str,
    /// The reason, for the audit log.
    pub reason: &'a str,
}

/// Whether a key was resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeldStatus {
    /// It was in doubt or exhausted, so it is resolved unless the request was a dry run.
    Held,
    /// An earlier request has resolved the attempt with the given fence in this way.
    Replayed,
    /// A later attempt than the one with the given fence is held, or the resolution needs a fence and none was given.
    Changed,
    /// A consumer is verifying it.
    Verifying,
    /// It has another state.
    NotHeld,
}

/// What happened to one key.
#[derive(Debug, Clone)]
pub struct HeldResult {
    /// Whether it was resolved.
    pub status: HeldStatus,
    /// Its state before the request, as a lookup or a claim list names it.
    pub state: String,
    /// The group, if its name is stored with the record.
    pub group: Option<String>,
    /// The key, unless only its hash is stored.
    pub key: Option<String>,
    /// Homes that may also have a record of the key, but did not resolve it.
    pub incomplete: Vec<HomeId>,
}

type HomeResult = Result<HeldResult, Rejection>;

impl Admin {
    /// Returns a result for each record, in order. Every home that may have a record is called once.
    pub async fn resolve_held(&self, request: &ResolveHeld<'_>, deadline: Instant) -> Vec<HomeResult> {
        let homes = &self.tiers.homes;
        let holders: Vec<Vec<HomeId>> = homes.iter().map(|home| self.fallbacks.possible_holders(home, request.topic)).collect();
        let in_home = homes.iter().map(async |home| {
            // Any home may have granted the key in place of an unreachable one, and this instance learns of that only with a delay.
            let may_be_fallback =
                home.topics.get(request.topic).is_some_and(|copy| copy.policy.policies.consistency != Consistency::Strong);
            let may_have = |item: &usize| match &request.records[*item].0 {
                RecordName::Key(_, key) => {
                    may_be_fallback || key.home() == home.id || holders[usize::from(key.home().0)].contains(&home.id)
                }
                RecordName::Id(_) => true,
            };
            let items: Vec<usize> = (0..request.records.len()).filter(may_have).collect();
            let results = self.resolve_in_home(home, request, &items, deadline).await;
            let results = results.unwrap_or_else(|rejection| vec![Err(rejection); items.len()]);
            (home.id, items.into_iter().zip(results))
        });
        let mut by_item = vec![Vec::new(); request.records.len()];
        for (home, results) in join_all(in_home).await {
            results.for_each(|(item, result)| by_item[item].push((home, result)));
        }
        by_item.into_iter().map(combine).collect()
    }

    async fn resolve_in_home(
        &self,
        home: &Home,
        request: &ResolveHeld<'_>,
        items: &[usize],
        deadline: Instant,
    ) -> Result<Vec<HomeResult>, Rejection> {
        if items.is_empty() {
            return Ok(Vec::new());
        }
        // A digest depends on the topic's generation, which rises when the whole topic is forgotten.
        home.topics.refresh(Instant::now()).await;
        let policy = home_topic(&self.tiers.homes, home, request.topic).await?;
        let digest = |name: &RecordName<'_>| match name {
            RecordName::Key(group, key) => policy.scope(&self.tiers.secret, group).digest(key).0,
            RecordName::Id(digest) => digest.0,
        };
        let records = items.iter().map(|item| &request.records[*item]);
        let (digests, fences): (Vec<_>, Vec<_>) = records.map(|(name, fence)| (digest(name), fence.map(|fence| fence.0))).unzip();
        let sql = "SELECT * FROM dedup.resolve_held_v1($1, $2, $3, $4, $5, $6, $7, $8, $9) ORDER BY item /* dedup: resolve */";
        let ResolveHeld { topic, resolution, dry_run, actor, reason, .. } = request;
        let params: Params<'_> = &[&topic.as_str(), &digests, &fences, &resolution.as_str(), dry_run, actor, reason];
        let mut results = home.query(deadline, sql, params, read_result).await?;

        // `dedup reshard` may have copied a claim to other homes. A record that is named by id is resolved in every home. One that is named
        // by key is not, so its copies are removed here.
        let has_ended_here = |at: &usize| {
            let is_own = matches!(&request.records[items[*at]].0, RecordName::Key(_, key) if key.home() == home.id);
            let has_ended = |result: &HeldResult| {
                result.status == HeldStatus::Held || !matches!(OpenState::parse(&result.state), Some(state) if state.is_blocking())
            };
            is_own && !dry_run && results[*at].as_ref().is_ok_and(has_ended)
        };
        let ended: Vec<usize> = (0..results.len()).filter(has_ended_here).collect();
        if !ended.is_empty() {
            let incomplete = self.remove_claim_copies(home.id, &ended.iter().map(|at| digests[*at]).collect::<Vec<_>>(), deadline).await;
            for at in ended {
                results[at].iter_mut().for_each(|result| result.incomplete.clone_from(&incomplete));
            }
        }
        Ok(results)
    }
}

fn read_result(row: &Row) -> Result<HomeResult, tokio_postgres::Error> {
    let status = match row.try_get("status")? {
        "held" => HeldStatus::Held,
        "replayed" => HeldStatus::Replayed,
        "changed" => HeldStatus::Changed,
        "verifying" => HeldStatus::Verifying,
        "not_held" => HeldStatus::NotHeld,
        _ => return Ok(Err(Rejection::not_applied(RejectionKind::KeyBusy))),
    };
    Ok(Ok(from_row!(row, HeldResult { state, key; status, group: row.try_get("grp")?, incomplete: Vec::new() })))
}

/// Combines the results of the homes for one key. It counts as not held only if all of them have responded.
fn combine(results: Vec<(HomeId, HomeResult)>) -> HomeResult {
    let missing = |(home, result): &(HomeId, HomeResult)| result.as_ref().map_or_else(|_| vec![*home], |result| result.incomplete.clone());
    let incomplete = results.iter().flat_map(missing).collect();
    let precedence = |result: &HomeResult| match result {
        Ok(HeldResult { status: HeldStatus::Held, .. }) => 0,
        Err(Rejection { applied: Applied::Unknown, .. }) => 1,
        Err(_) => 2,
        Ok(HeldResult { status: HeldStatus::Replayed, .. }) => 3,
        Ok(HeldResult { status: HeldStatus::Changed | HeldStatus::Verifying, .. }) => 4,
        Ok(result) if result.state != "absent" => 5,
        Ok(_) => 6,
    };
    let result = results.into_iter().map(|(_, result)| result).min_by_key(precedence).expect("every key has a home")?;
    Ok(HeldResult { incomplete, ..result })
}
