//! Finishes claims that `dedup reshard` has copied to other homes.

use std::time::Instant;

use dedup_core::{ClaimToken, HomeId};

use super::Claims;
use crate::claims::finish::{FinishOp, FinishOutcome};
use crate::rejection::Rejection;

type Finished = Result<FinishOutcome, Rejection>;

impl Claims {
    /// Finishes claims in the homes of their tokens, and in the homes to which `dedup reshard` has since copied them.
    /// A token does not contain its key, so all of those homes are called.
    pub(super) async fn finish_with_successors(&self, mut operations: Vec<(ClaimToken, FinishOp)>, deadline: Instant) -> Vec<Finished> {
        let mut results = self.finish_by_home(&operations, deadline).await;
        // The position in `results` of each element of `operations`.
        let mut result_indexes: Vec<usize> = (0..operations.len()).collect();
        let mut forwarded = self.forwarded(&operations, &results);
        while !forwarded.is_empty() {
            result_indexes = forwarded.iter().map(|(at, _)| result_indexes[*at]).collect();
            operations = forwarded
                .iter()
                .map(|(at, home)| (ClaimToken { home: *home, ..operations[*at].0.clone() }, operations[*at].1.clone()))
                .collect();
            let found = self.finish_by_home(&operations, deadline).await;
            forwarded = self.forwarded(&operations, &found);
            for (index, result) in result_indexes.iter().zip(found) {
                // The first home may have applied the operation, so a failure here leaves the outcome unknown.
                let result = result.map_err(|_| Rejection::unknown());
                if precedence(&result) > precedence(&results[*index]) {
                    results[*index] = result;
                }
            }
        }
        results
    }

    /// Returns the index of each operation that must also go to another home, with that home.
    ///
    /// If the operation was applied before a reshard, the copy already includes it. `incarnation` tells which came first: it is a number
    /// that rises with each reshard, and the home returns it with the result.
    fn forwarded(&self, operations: &[(ClaimToken, FinishOp)], results: &[Finished]) -> Vec<(usize, HomeId)> {
        let mut forwarded = Vec::new();
        for (at, ((token, _), result)) in operations.iter().zip(results).enumerate() {
            let incarnation = match result {
                // A fence (fencing token) shows which reshards followed its claim, but only in the home that issued it. This one is from a
                // home that stood in for the key's own.
                _ if token.decided_in.is_some() => continue,
                Ok(FinishOutcome::Applied { read_position, .. }) => Some(read_position.incarnation),
                Ok(_) => None,
                Err(_) => continue,
            };
            forwarded.extend(self.tiers.homes.successors(token.home, token.fence, incarnation).into_iter().map(|home| (at, home)));
        }
        forwarded
    }
}

/// Ranks the responses for the copies of one claim; the caller gets the highest. A lost lease with a record ranks high, because only the
/// key's own home can have given the key to another owner. One without a record ranks low, because it may come from any other home.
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
