//! Lists open claims, and lets an operator release or resolve them.

use std::time::Instant;

use dedup_core::{Fence, HomeId, Key, Record, State, Topic, TopicPolicy};
use futures_util::future::join_all;
use tokio_postgres::Row;
use uuid::Uuid;

use super::Admin;
use super::lookup::{lookup_in, read_verification};
use super::types::{
    AdminAction, ClaimActionOutcome, ClaimActionResult, ClaimQuery, OpenClaim, OpenClaimCursor, OpenPage, OpenState, Resolution,
};
use crate::home::link::Lane;
use crate::machines::calls::call_event_claim;
use crate::postgres::calls::{Decoded, Params, from_row, if_ok};
use crate::rejection::Rejection;
use crate::stats::COUNTED_MAX;

impl Admin {
    /// Returns up to `limit` claims of one home.
    pub async fn open_claims(
        &self,
        home: HomeId,
        query: ClaimQuery<'_>,
        after: OpenClaimCursor,
        limit: usize,
        deadline: Instant,
    ) -> Result<OpenPage, Rejection> {
        let names: Vec<&str> = query.topics.iter().map(Topic::as_str).collect();
        let states: Vec<&str> = query.states.iter().map(|state| state.as_str()).collect();
        let sql = "SELECT *, CASE state WHEN 'in_doubt' THEN dedup.active_verification_v1(digest, fence) END AS verification
                     FROM dedup.open_claims_v2($1, $2, $3, $4, $5, $6, $7, $8, $9, $10) /* dedup: open claims */";
        let (note, owner) = (query.note.map(pattern_ignoring_case), query.owner.map(pattern_ignoring_case));
        // The extra row tells whether there is a next page.
        let rows = i32::try_from(limit + 1).unwrap_or(i32::MAX);
        let params: Params<'_> = &[&names, &states, &note, &owner, &after.topic_id, &after.list_order, &rows, &query.group];
        let mut found = self.tiers.homes.get(home).query(deadline, sql, params, read_claim).await?;
        let has_more = found.len() > limit;
        found.truncate(limit);
        let next = has_more.then(|| found.last().map_or(after, |(position, _)| *position));
        Ok(OpenPage { claims: found.into_iter().filter_map(|(_, claim)| claim).collect(), next })
    }

    /// Returns the number of claims in each state that these topics have in one home.
    pub async fn count_claims(&self, home: HomeId, topics: &[Topic], deadline: Instant) -> Result<Vec<(OpenState, i64)>, Rejection> {
        let names: Vec<&str> = topics.iter().map(Topic::as_str).collect();
        let sql = "SELECT * FROM dedup.claim_counts_v1($1, $2, $3, $4) /* dedup: open claims */";
        let read = |row: &Row| Ok(OpenState::parse(row.try_get("state")?).zip(row.try_get("claims")?));
        Ok(self.tiers.homes.get(home).query(deadline, sql, &[&names, &COUNTED_MAX], read).await?.into_iter().flatten().collect())
    }

    /// Ends an open claim's lease in any home that has granted it. The next claim is `first`, unless the topic holds failed work.
    pub async fn force_release(&self, key: &Key<'_>, action: &AdminAction<'_>, deadline: Instant) -> Result<ClaimActionResult, Rejection> {
        let sql = "SELECT * FROM dedup.force_release_v1($1, $2, $3, $4, $5, $6, $7, $8, $9) /* dedup: force release */";
        self.call_possible_holders(key, &AdminAction { force: false, ..*action }, deadline, sql, &[]).await
    }

    /// Records the outcome of a claim that its owner can no longer finish, in any home that has granted it.
    pub async fn resolve(
        &self,
        key: &Key<'_>,
        decision: &Resolution,
        action: &AdminAction<'_>,
        deadline: Instant,
    ) -> Result<ClaimActionResult, Rejection> {
        let (resolution, result) = (decision.as_str(), if let Resolution::Done { result, .. } = decision { result.as_ref() } else { None });
        let (hash, result) = (result.map(|(_, hash)| *hash), result.map(|(result, _)| result));
        let (status, omitted) = (result.and_then(|r| r.status).map(i32::from), result.is_some_and(|r| r.omitted));
        let (media_type, body) = (result.and_then(|r| r.media_type.as_deref()), result.and_then(|r| r.body.as_deref()));
        let headers = result.map_or("{}", |r| r.headers.as_str());
        let sql =
            "SELECT * FROM dedup.resolve_v1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16) /* dedup: resolve */";
        self.call_possible_holders(key, action, deadline, sql, &[&resolution, &hash, &status, &omitted, &media_type, &headers, &body]).await
    }

    /// Calls the key's home, and those that may have granted it in that home's place. The SQL function takes the key's digest (hash), then
    /// `details`, then the action's fields.
    async fn call_possible_holders(
        &self,
        key: &Key<'_>,
        action: &AdminAction<'_>,
        deadline: Instant,
        sql: &str,
        details: Params<'_>,
    ) -> Result<ClaimActionResult, Rejection> {
        let mut homes = vec![key.home()];
        homes.extend(self.fallbacks.possible_holders(self.tiers.homes.get(key.home()), action.topic));
        let fences = self.fences_of_attempt(&homes, key, action, deadline).await;
        let one = async |(id, fence): (&HomeId, Option<Fence>)| {
            let home = self.tiers.homes.get(*id);
            let (digest, topic, group) =
                (self.digest_of(home, key, action, deadline).await?.0, action.topic.as_str(), action.group.as_str());
            let (fence, is_guarded) = (fence.map(|fence| fence.0), !action.force);
            let params = [&[&digest as _], details, &[&action.actor, &topic, &group, &action.reason, &fence, &is_guarded]].concat();
            home.query_one(Lane::Operators, deadline, sql, &params, |row| if_ok(row, |row| read_outcome(row, action))).await
        };
        let results = join_all(homes.iter().zip(fences).map(one)).await;
        let is_refused =
            |outcome: &ClaimActionOutcome| matches!(outcome, ClaimActionOutcome::Rejected { .. } | ClaimActionOutcome::FenceRequired);
        let is_left_open = |result: &Result<ClaimActionOutcome, _>| result.as_ref().ok().is_none_or(is_refused);
        let mut incomplete: Vec<_> = homes.iter().zip(&results).filter(|(_, result)| is_left_open(result)).map(|(id, _)| *id).collect();
        let found = |wanted: fn(&ClaimActionOutcome) -> bool| results.iter().position(|result| result.as_ref().is_ok_and(wanted));
        // If no claim was open, prefer the response of the key's home, unless that has no record.
        let at = found(|outcome| matches!(outcome, ClaimActionOutcome::Applied { .. }))
            .or_else(|| results[0].is_err().then_some(0))
            .or_else(|| found(|outcome| !matches!(outcome, ClaimActionOutcome::NotOpen { .. })))
            .or_else(|| found(|outcome| !matches!(outcome, ClaimActionOutcome::NotOpen { state } if state == "absent")));
        let at = at.unwrap_or_default();
        let outcome = results.into_iter().nth(at).unwrap_or_else(|| Err(Rejection::unknown()))?;
        if matches!(outcome, ClaimActionOutcome::Applied { .. } | ClaimActionOutcome::NotOpen { .. })
            && !self.homes_with_copies(key.home()).is_empty()
        {
            let digest = self.digest_of(self.tiers.homes.get(key.home()), key, action, deadline).await.map_err(|_| Rejection::unknown())?;
            incomplete.extend(self.remove_claim_copies(key.home(), &[digest.0], deadline).await);
        }
        Ok(ClaimActionResult { outcome, decided_in: (at > 0).then_some(homes[at]), incomplete })
    }

    /// Returns the fence to pass to each of `homes`. An attempt that a fallback home has delivered has another fence in the key's home, so
    /// a home that has the attempt which the operator named is passed its own fence for it.
    async fn fences_of_attempt(&self, homes: &[HomeId], key: &Key<'_>, action: &AdminAction<'_>, deadline: Instant) -> Vec<Option<Fence>> {
        let Some(fence) = action.fence.filter(|_| homes.len() > 1) else { return vec![action.fence; homes.len()] };
        // An unresponsive home must leave time for the action itself.
        let deadline = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
        let read = async |id: &HomeId| {
            let home = self.tiers.homes.get(*id);
            lookup_in(home, self.digest_of(home, key, action, deadline).await.ok()?, action.topic, deadline).await.ok()?.record
        };
        let records = join_all(homes.iter().map(read)).await;
        let identity = |record: &Record| (record.first_seen_ms, record.attempt);
        let named = records.iter().flatten().find(|record| record.fence == fence).map(|record| identity(record));
        let own_fence = |record: &Record| if Some(identity(record)) == named { record.fence } else { fence };
        records.iter().map(|record| Some(record.as_deref().map_or(fence, own_fence))).collect()
    }

    /// Removes the copies that `dedup reshard` left in other homes of claims that are no longer open in `own`. Those homes would list a
    /// copy forever if only the hash of its key is stored. Returns the homes that did not respond.
    pub(super) async fn remove_claim_copies(&self, own: HomeId, digests: &[Uuid], deadline: Instant) -> Vec<HomeId> {
        let sql = "SELECT dedup.remove_claim_copies_v1($1, $2, $3) /* dedup: resolve */";
        let remove = async |id: HomeId| self.tiers.homes.get(id).query(deadline, sql, &[&digests], |_| Ok(())).await.is_err().then_some(id);
        join_all(self.homes_with_copies(own).into_iter().map(remove)).await.into_iter().flatten().collect()
    }

    /// Routes the key to the shard (one of the homes that share its prefix) that holds its claim. The claim of a state machine event is
    /// listed as `entity#event_id`, but is stored in its entity's shard, so all shards are searched.
    ///
    /// # Errors
    /// No shard has the claim, and one of them is unavailable.
    pub async fn locate_claim<'k>(&self, policy: &TopicPolicy, key: Key<'k>, deadline: Instant) -> Result<Key<'k>, Rejection> {
        let prefix = policy.policies.pinned_region.as_deref().or_else(|| key.as_str().split(':').next()).unwrap_or_default();
        let shards = self.tiers.homes.table().homes_of(prefix).unwrap_or_default();
        if policy.topic.machine().is_none() || shards.len() < 2 {
            return Ok(key);
        }
        let find = async |id: &HomeId| {
            let call = async |client: &_, _: &_| call_event_claim(client, policy.topic.as_str(), key.as_str()).await;
            self.tiers.homes.get(*id).direct(deadline, call).await
        };
        let found = join_all(shards.iter().map(find)).await;
        match found.iter().position(|digest| matches!(digest, Ok(Some(_)))) {
            Some(at) => Ok(key.in_home(shards[at])),
            None => found.into_iter().find_map(Result::err).map_or(Ok(key), Err),
        }
    }
}

/// The claim is `None` if only a newer version of `dedup` knows its state.
fn read_claim(row: &Row) -> Decoded<(OpenClaimCursor, Option<OpenClaim>)> {
    let position = from_row!(row, OpenClaimCursor { topic_id, list_order });
    let (Some(state), Some((stored_state, .., attempt))) =
        (OpenState::parse(row.try_get("state")?), Record::unpack_meta(row.try_get("meta")?))
    else {
        return Ok((position, None));
    };
    let claim = from_row!(row, OpenClaim {
        digest, topic, key, owner, note, at_ms;
        state,
        attempt,
        released: stored_state == State::Released,
        group: row.try_get("grp")?,
        fence: Fence(row.try_get("fence")?),
        first_seen_ms: row.try_get("first_seen")?,
        expires_ms: row.try_get("expires")?,
        ends_ms: row.try_get("ends")?,
        verification: read_verification(row)?
    });
    Ok((position, Some(claim)))
}

/// Returns a Postgres regular expression that finds `text` in any case. In the locale `C`, Postgres itself knows the case of ASCII only.
fn pattern_ignoring_case(text: &str) -> String {
    let any_case = |letter: char| match letter {
        _ if letter.is_ascii_punctuation() => format!("\\{letter}"),
        _ => format!("(?:{letter}|{}|{})", letter.to_lowercase(), letter.to_uppercase()),
    };
    text.chars().map(any_case).collect()
}

fn read_outcome(row: &Row, action: &AdminAction<'_>) -> Decoded<ClaimActionOutcome> {
    Ok(match row.try_get("outcome")? {
        "not-open" => ClaimActionOutcome::NotOpen { state: row.try_get("state")? },
        "changed" if action.fence.is_none() => ClaimActionOutcome::FenceRequired,
        "changed" => ClaimActionOutcome::Changed,
        "refused" => ClaimActionOutcome::Rejected { is_verifying: row.try_get::<_, &str>("state")? == "verifying" },
        outcome => ClaimActionOutcome::Applied {
            attempt: row.try_get("attempt")?,
            fence: Fence(row.try_get("fence")?),
            owner: row.try_get("owner")?,
            replayed: outcome == "replayed",
        },
    })
}
