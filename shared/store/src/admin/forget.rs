//! Forgets a key (removes its record, so that it is `first` again) in all homes and caches, and reports which regions have applied that.
//!
//! Two other kinds of home may have the key's record. One is a home to which `dedup reshard` has copied it. The other is a fallback home:
//! a region's own database, which accepts other regions' keys during an outage (`consistency: available`) or always (`eventual`). It
//! queues those in its journal, and delivers them to their homes later.
//!
//! A record is stored under its digest, a hash of the key. The key's home lists each forgotten key in its forget log, which instances
//! follow to invalidate their caches.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use dedup_core::{Consistency, Digest, Fence, HomeId, Key};
use futures_util::future::join_all;
use tokio_postgres::Row;

use super::Admin;
use super::types::{AdminAction, ForgetOutcome, Forgotten, OpenState};
use crate::home::Home;
use crate::home::link::Lane;
use crate::postgres::calls::{Params, from_row};
use crate::propagation::{await_forget, progress_by_region};
use crate::rejection::{Applied, Rejection, RejectionKind};
use crate::tools::timeouts::longer_in_tests;
use crate::topics::retry::home_topic;

/// How long a forget waits for fallback homes in other regions, and for homes with copies from a reshard.
const OTHER_REGIONS_WAIT: Duration = Duration::from_millis(500);
const COPIES_WAIT: Duration = Duration::from_millis(300);
const DELIVERY_POLL: Duration = Duration::from_millis(30);

/// A key's record in one home, before a forget.
struct Preview {
    state: String,
    fence: Option<i64>,
    /// An earlier request has already forgotten the record whose fence the operator passed.
    is_replayed: bool,
}

impl Admin {
    /// Forgets a key in its home and in every cache of every instance, and waits briefly for the instances.
    pub async fn forget(&self, key: &Key<'_>, action: &AdminAction<'_>, dry_run: bool, deadline: Instant) -> Result<Forgotten, Rejection> {
        // Without a fence, a repeated request could free an attempt that the operator has never seen.
        let guarded = AdminAction { force: action.force && action.fence.is_some(), ..*action };
        let mut forgotten = self.forget_everywhere(key, &guarded, dry_run, deadline).await?;
        if action.force && matches!(forgotten.outcome, ForgetOutcome::Unfinished(_)) {
            forgotten.outcome = ForgetOutcome::FenceRequired;
        }
        Ok(forgotten)
    }

    async fn forget_everywhere(
        &self,
        key: &Key<'_>,
        action: &AdminAction<'_>,
        dry_run: bool,
        deadline: Instant,
    ) -> Result<Forgotten, Rejection> {
        let (homes, home) = (&self.tiers.homes, self.tiers.homes.get(key.home()));
        let unchanged = |outcome| Ok(Forgotten { outcome, regions: Vec::new() });
        // A home may have just become a fallback without this instance knowing, so all homes are called if the topic allows fallbacks.
        let may_fall_back = self.topics.known(action.topic).is_some_and(|policy| policy.policies.consistency != Consistency::Strong);
        let fallbacks = match may_fall_back {
            true => homes.iter().map(|other| other.id).filter(|id| *id != home.id).collect(),
            false => self.fallbacks.possible_holders(home, action.topic),
        };
        let mut fences = BTreeMap::from([(home.id, action.fence)]);
        // Check all homes first, so that none forgets the key if another one would refuse. Each home has its own fence (fencing token) for
        // the key. If the operator's fence matches in any of them, each home is passed the fence that it has just returned.
        if dry_run || !fallbacks.is_empty() {
            let previews = self.preview_forget(key, &fallbacks, action, deadline).await?;
            let outcome = expected_outcome(&previews, action);
            if dry_run || !matches!(outcome, ForgetOutcome::Removed | ForgetOutcome::Absent) {
                return unchanged(outcome);
            }
            fences = previews.iter().map(|(id, preview)| (*id, action.fence.and(preview.fence.map(Fence)))).collect();
        }
        let action_in = |id: HomeId| AdminAction { fence: fences.get(&id).copied().flatten(), ..*action };

        let in_fallback = async |id: &HomeId| {
            let (fallback, within) = (homes.get(*id), self.fallback_deadline(key, action, *id, deadline));
            let Ok(policy) = home_topic(homes, fallback, action.topic).await else { return Ok(ForgetOutcome::Absent) };
            forget_foreign_key(fallback, policy.scope(&self.tiers.secret, action.group).digest(key), &action_in(*id), within).await
        };
        // Fallback homes go first. Otherwise one could deliver its record to the key's home after the forget, and bring the key back.
        let elsewhere = join_all(fallbacks.iter().map(in_fallback)).await;
        let is_removed_elsewhere = elsewhere.contains(&Ok(ForgetOutcome::Removed));
        // If a fallback home has forgotten the key, a failure leaves the forget partly applied.
        let has_begun =
            is_removed_elsewhere || elsewhere.iter().any(|result| matches!(result, Err(Rejection { applied: Applied::Unknown, .. })));
        let failed = |rejection| if has_begun { Rejection::unknown() } else { rejection };
        for (id, result) in fallbacks.iter().zip(elsewhere) {
            match result {
                Ok(ForgetOutcome::Removed | ForgetOutcome::Absent) => {}
                Ok(obstacle) => return unchanged(obstacle),
                Err(rejection) if self.is_own_fallback(key, action, *id) => return Err(failed(rejection)),
                // Fallback homes of other regions also learn of the forget from the forget log of the key's home.
                Err(_) => {}
            }
        }

        let digest = self.digest_of(home, key, action, deadline).await.map_err(failed)?;
        let (outcome, pos) = forget_at_home(home, digest, &action_in(home.id), deadline).await.map_err(failed)?;
        let Some(pos) = pos else { return unchanged(outcome) };
        self.tiers.local.forget(&digest);
        self.forget_copies(home.id, digest, action, deadline).await;
        let rows = await_forget(homes, home, pos, deadline).await;
        let regions = progress_by_region(homes.table().iter().map(|(_, home)| home.region.clone()), rows.as_deref());
        Ok(Forgotten { outcome: if is_removed_elsewhere { ForgetOutcome::Removed } else { outcome }, regions })
    }

    /// Reads the key in its home, and in those of its fallback homes that respond.
    async fn preview_forget(
        &self,
        key: &Key<'_>,
        fallbacks: &[HomeId],
        action: &AdminAction<'_>,
        deadline: Instant,
    ) -> Result<Vec<(HomeId, Preview)>, Rejection> {
        let sql = "SELECT * FROM dedup.preview_forget_v1($1, $2, $3, $4, $5) /* dedup: lookup */";
        let read = |row: &Row| Ok(Some(from_row!(row, Preview { state, fence, is_replayed })));
        let preview = async |id: HomeId, deadline| {
            let home = self.tiers.homes.get(id);
            let digest = self.digest_of(home, key, action, deadline).await?;
            let params: Params<'_> = &[&digest.0, &action.topic.as_str(), &action.fence.map(|fence| fence.0)];
            Ok::<_, Rejection>((id, home.query_one(Lane::Operators, deadline, sql, params, read).await?))
        };
        let elsewhere = join_all(fallbacks.iter().map(|id| preview(*id, self.fallback_deadline(key, action, *id, deadline))));
        let (own, elsewhere) = tokio::join!(preview(key.home(), deadline), elsewhere);
        Ok([own?].into_iter().chain(elsewhere.into_iter().flatten()).collect())
    }

    /// Whether `id` is the fallback home to which this instance now sends the key's requests.
    fn is_own_fallback(&self, key: &Key<'_>, action: &AdminAction<'_>, id: HomeId) -> bool {
        self.fallbacks.active(self.tiers.homes.get(key.home()), action.topic).is_some_and(|fallback| fallback.home.id == id)
    }

    fn fallback_deadline(&self, key: &Key<'_>, action: &AdminAction<'_>, id: HomeId, deadline: Instant) -> Instant {
        if self.is_own_fallback(key, action, id) {
            return deadline;
        }
        deadline.min(Instant::now() + self.tiers.homes.get(id).link.timeout(OTHER_REGIONS_WAIT, 2))
    }

    /// Removes the copies of a forgotten record that `dedup reshard` left in other homes. No request reads them
    /// while the key's own home is up, so an unreachable home does not fail the forget.
    async fn forget_copies(&self, own: HomeId, digest: Digest, action: &AdminAction<'_>, deadline: Instant) {
        let action = AdminAction { fence: None, force: true, ..*action };
        let deadline = deadline.min(Instant::now() + longer_in_tests(COPIES_WAIT));
        join_all(self.homes_with_copies(own).iter().map(|id| forget_foreign_key(self.tiers.homes.get(*id), digest, &action, deadline)))
            .await;
    }

    /// Returns the other homes of every reshard in which `own` was the source or a target.
    pub(super) fn homes_with_copies(&self, own: HomeId) -> BTreeSet<HomeId> {
        let homes = &self.tiers.homes;
        // `successors` lists the reshards since a fence was issued, and fences rise with time, so `Fence(0)` selects all.
        let moves = homes.iter().map(|source| [homes.successors(source.id, Fence(0), None), vec![source.id]].concat());
        moves.filter(|involved| involved.contains(&own)).flatten().filter(|id| *id != own).collect()
    }
}

/// Predicts the outcome from the records in all homes, by the rules of `dedup.forget_obstacle`.
fn expected_outcome(previews: &[(HomeId, Preview)], action: &AdminAction<'_>) -> ForgetOutcome {
    let previews = || previews.iter().map(|(_, preview)| preview);
    if action.fence.is_some_and(|fence| previews().all(|preview| preview.fence != Some(fence.0))) {
        return if previews().any(|preview| preview.is_replayed) { ForgetOutcome::Replayed } else { ForgetOutcome::Changed };
    }
    match previews().filter_map(|preview| OpenState::parse(&preview.state)).find(|state| state.is_blocking() && !action.force) {
        Some(state) => ForgetOutcome::Unfinished(state),
        None if previews().any(|preview| preview.fence.is_some()) => ForgetOutcome::Removed,
        None => ForgetOutcome::Absent,
    }
}

/// Parses the status of a SQL forget. Returns `None` for `busy` and `wrong-home`.
fn outcome_of(status: &str) -> Option<ForgetOutcome> {
    match status {
        "ok" => Some(ForgetOutcome::Absent),
        "removed" => Some(ForgetOutcome::Removed),
        "replayed" => Some(ForgetOutcome::Replayed),
        "changed" => Some(ForgetOutcome::Changed),
        state => OpenState::parse(state).map(ForgetOutcome::Unfinished),
    }
}

/// Returns the outcome and, if the key was forgotten, the position of its entry in the forget log.
async fn forget_at_home(
    home: &Home,
    digest: Digest,
    action: &AdminAction<'_>,
    deadline: Instant,
) -> Result<(ForgetOutcome, Option<i64>), Rejection> {
    let sql = "SELECT CASE WHEN removed THEN 'removed' ELSE status END, pos
        FROM dedup.forget_v1($1, $2, $3, $4, $5, $6, $7, $8, $9) /* dedup: forget */";
    let (topic, group, fence) = (action.topic.as_str(), action.group.as_str(), action.fence.map(|fence| fence.0));
    let params: Params<'_> = &[&digest.0, &action.actor, &topic, &group, &action.reason, &fence, &action.force];
    let read = |row: &Row| Ok(outcome_of(row.try_get(0)?).zip(Some(row.try_get(1)?)));
    let (outcome, pos) = home.query_one(Lane::Operators, deadline, sql, params, read).await?;
    // This instance applies its own forget at once. Other instances apply it when they read the log.
    if let Some(pos) = pos {
        home.forgets.note(pos, digest, home.server.clock.bound_ms().unwrap_or_default());
        home.health.heartbeat_now.notify_one();
    }
    Ok((outcome, pos))
}

/// Forgets a key that `home` does not own. It waits while `home` is delivering the key's record to the key's own home.
async fn forget_foreign_key(home: &Home, digest: Digest, action: &AdminAction<'_>, deadline: Instant) -> Result<ForgetOutcome, Rejection> {
    let sql = "SELECT dedup.journal_forget_v1($1, $2, $3, $4, $5, $6, $7, $8, $9) /* dedup: forget in journal */";
    let (topic, group, fence) = (action.topic.as_str(), action.group.as_str(), action.fence.map(|fence| fence.0));
    let params: Params<'_> = &[&digest.0, &action.actor, &topic, &group, &action.reason, &fence, &action.force];
    let read = |row: &Row| Ok(Some(row.try_get::<_, String>(0)?).filter(|status| status != "wrong-home"));
    loop {
        match outcome_of(&home.query_one(Lane::Operators, deadline, sql, params, read).await?) {
            Some(outcome) => return Ok(outcome),
            None if Instant::now() + DELIVERY_POLL < deadline => tokio::time::sleep(DELIVERY_POLL).await,
            None => return Err(Rejection::not_applied(RejectionKind::KeyBusy)),
        }
    }
}
