//! Finds records whose home does not follow from the request: copies made by `dedup reshard`, and claims of events.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use dedup_core::{ClaimToken, Digest, HomeId, Key, TopicPolicy};
use futures_util::future::join_all;

use crate::Store;
use crate::longer_in_tests;
use crate::machines::calls::call_event_claim;
use crate::{AdminAction, FinishOp, FinishOutcome, Rejection};

/// How long a forget waits for the homes with copies.
const COPIES_WAIT: Duration = Duration::from_millis(300);

type Finished = Result<FinishOutcome, Rejection>;

impl Store {
    /// Finishes claims in the homes of their tokens, and in the homes to which `dedup reshard` has since copied them.
    /// A token does not contain its key, so all of those homes are called.
    pub(crate) async fn finish_with_successors(&self, mut operations: Vec<(ClaimToken, FinishOp)>, deadline: Instant) -> Vec<Finished> {
        let mut results = self.finish_by_home(&operations, deadline).await;
        // The position in `results` of each element of `operations`.
        let mut origins: Vec<usize> = (0..operations.len()).collect();
        let mut forwarded = self.forwarded(&operations, &results);
        while !forwarded.is_empty() {
            origins = forwarded.iter().map(|(at, _)| origins[*at]).collect();
            operations = forwarded
                .iter()
                .map(|(at, home)| (ClaimToken { home: *home, ..operations[*at].0.clone() }, operations[*at].1.clone()))
                .collect();
            let found = self.finish_by_home(&operations, deadline).await;
            forwarded = self.forwarded(&operations, &found);
            for (origin, result) in origins.iter().zip(found) {
                // Another copy may have changed already.
                let result = result.map_err(|_| Rejection::unknown());
                if precedence(&result) > precedence(&results[*origin]) {
                    results[*origin] = result;
                }
            }
        }
        results
    }

    /// Returns the position of each operation that must also go to another home, with that home.
    fn forwarded(&self, operations: &[(ClaimToken, FinishOp)], results: &[Finished]) -> Vec<(usize, HomeId)> {
        let mut forwarded = Vec::new();
        for (at, ((token, _), result)) in operations.iter().zip(results).enumerate() {
            let incarnation = match result {
                // Its fence is that of the fallback home.
                _ if token.decided_in.is_some() => continue,
                Ok(FinishOutcome::Applied { read_position, .. }) => Some(read_position.incarnation),
                Ok(_) => None,
                Err(_) => continue,
            };
            forwarded.extend(self.inner.homes.get(token.home).successors(token.fence, incarnation).into_iter().map(|home| (at, home)));
        }
        forwarded
    }

    /// Removes the copies of a forgotten record that `dedup reshard` left in other homes. They decide nothing
    /// while the key's own home is up, so an unreachable home does not fail the forget.
    pub(crate) async fn forget_copies(&self, own: HomeId, digest: Digest, action: &AdminAction<'_>, deadline: Instant) {
        let homes = &self.inner.homes;
        let holders: BTreeSet<HomeId> = homes.iter().flat_map(|home| home.copy_holders(own)).filter(|id| *id != own).collect();
        let deadline = deadline.min(Instant::now() + longer_in_tests(COPIES_WAIT));
        join_all(holders.iter().map(|id| homes.get(*id).forget_for_another(digest, action, deadline))).await;
    }

    /// Returns the key in the shard that holds its claim. The claim of an event is listed as `entity#event_id`,
    /// but lies in its entity's shard.
    ///
    /// # Errors
    /// No shard has the claim, and one of them is unavailable.
    pub async fn locate_claim<'k>(&self, policy: &TopicPolicy, key: Key<'k>, deadline: Instant) -> Result<Key<'k>, Rejection> {
        let prefix = policy.policies.pinned_region.as_deref().or_else(|| key.as_str().split(':').next()).unwrap_or_default();
        let shards = self.table().homes_of(prefix).unwrap_or_default();
        if policy.topic.machine().is_none() || shards.len() < 2 {
            return Ok(key);
        }
        let find = async |id: &HomeId| {
            let call = async |client: &_, _: &_| call_event_claim(client, policy.topic.as_str(), key.as_str()).await;
            self.inner.homes.get(*id).direct(deadline, call).await
        };
        let found = join_all(shards.iter().map(find)).await;
        match found.iter().position(|digest| matches!(digest, Ok(Some(_)))) {
            Some(at) => Ok(key.in_home(shards[at])),
            None => found.into_iter().find_map(Result::err).map_or(Ok(key), Err),
        }
    }
}

/// Ranks the responses for the copies of one claim. Only the key's own shard can have given the key to
/// another owner, and a shard that knows the key is not its own has no record.
fn precedence(result: &Finished) -> u8 {
    match result {
        Ok(FinishOutcome::LeaseLost { record: None, forgotten: false, .. }) => 0,
        Ok(FinishOutcome::LeaseLost { record: None, .. }) => 1,
        Ok(FinishOutcome::Applied { .. }) => 2,
        Ok(FinishOutcome::AlreadyCompleted { .. }) => 3,
        Ok(FinishOutcome::LeaseLost { .. }) => 4,
        Err(_) => 5,
    }
}
