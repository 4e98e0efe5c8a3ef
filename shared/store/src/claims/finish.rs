//! Completes, releases and extends claims. A claim's fence is a number that identifies its grant, so that an outdated owner is rejected.
//!
//! A token has `decided_in` if a fallback home granted the claim in place of the key's own home (`provisional.rs`).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use dedup_core::{ClaimToken, HomeId, InboxReceipt, Outcome, Record, ReleaseKind, StoredResult, VerificationResult};
use futures_util::future::join_all;

use super::Claims;
use super::finish_call::FinishRequest;
use super::verify::Verifier;
use crate::batch::item::Wait;
use crate::postgres::ReadPosition;
use crate::rejection::Rejection;
use crate::tools::grouping::{group_positions, in_item_order};
use crate::tools::trace::Traced;

/// The lease of an extension that specifies none, if the topic is unknown.
const DEFAULT_LEASE_MS: i64 = 30_000;

/// An operation on a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FinishOp {
    /// Marks the key as done.
    Complete {
        /// Whether the work succeeded.
        outcome: Outcome,
        /// The result that duplicates receive.
        result: Option<Arc<StoredResult>>,
        /// [`StoredResult::hash`] of the whole result, even if its body is too large to keep.
        result_hash: Option<uuid::Uuid>,
        /// The receipt from the consumer's inbox table, which duplicates receive.
        inbox_receipt: Option<InboxReceipt>,
    },
    /// Ends the claim without completing the key.
    Release {
        /// Whether the work failed, had no effect or never started.
        kind: ReleaseKind,
        /// A note for the next owner.
        note: Option<String>,
    },
    /// Extends the lease.
    Extend {
        /// Counted from now. The default is the topic's lease.
        lease_ms: Option<i64>,
        /// A note for the next owner.
        note: Option<String>,
        /// A verification (`verify.rs`) found that the work did not happen. This ends it, and starts the next attempt under the same token.
        not_happened: bool,
    },
    /// Starts to verify a key in doubt. Only [`Claims::verify`] sends this.
    StartVerification(Arc<Verifier>),
}

/// The outcome of a [`FinishOp`].
#[derive(Debug, Clone)]
pub enum FinishOutcome {
    /// The operation succeeded.
    Applied {
        /// The record afterwards.
        record: Arc<Record>,
        /// Whether an identical call had already succeeded.
        replayed: bool,
        /// The home's time.
        at_ms: i64,
        /// The point in the home's history at which the record was read.
        read_position: ReadPosition,
        /// Whether the result has its own expiry (`keep_results_ms`). `record` lacks that time, so it must not be cached.
        result_expires: bool,
        /// Set if the operation ended a verification, or replaced one whose lease had expired.
        verified: Option<VerificationResult>,
    },
    /// The claim was completed with another outcome or result.
    AlreadyCompleted {
        /// The current record.
        record: Arc<Record>,
    },
    /// The fence is not the current one, and nothing changed.
    LeaseLost {
        /// The current record, if any.
        record: Option<Arc<Record>>,
        /// Whether an operator forgot the key.
        forgotten: bool,
        /// The id of the conflict, if a fallback home made the grant and another grant of the key won.
        conflict: Option<i64>,
    },
}

type Results = Vec<Result<FinishOutcome, Rejection>>;

impl Claims {
    /// Applies the operations, and returns the results in order. Those for the same key run one after another.
    pub async fn finish(&self, operations: Vec<(ClaimToken, FinishOp)>, deadline: Instant) -> Results {
        if operations.iter().all(|(token, _)| token.decided_in.is_none()) {
            return self.finish_with_successors(operations, deadline).await;
        }
        // A token from a fallback home may be redirected to the key's home, where a later operation could overtake it. Each round therefore
        // has one operation per key.
        let mut seen = HashMap::new();
        let rounds = group_positions(operations.iter().map(|(token, _)| *seen.entry(token.digest).and_modify(|n| *n += 1).or_insert(0)));
        let mut results = Vec::with_capacity(rounds.len());
        for (_, items) in &rounds {
            results.push(Box::pin(self.finish_provisional(items.iter().map(|item| operations[*item].clone()).collect(), deadline)).await);
        }
        in_item_order(&rounds, results)
    }

    /// Sends each operation to the home that granted its claim.
    pub(super) async fn finish_by_home(&self, operations: &[(ClaimToken, FinishOp)], deadline: Instant) -> Results {
        let groups = group_positions(operations.iter().map(|(token, _)| token.decided_in.unwrap_or(token.home)));
        in_item_order(&groups, join_all(groups.iter().map(|(home, items)| self.finish_in_home(*home, operations, items, deadline))).await)
    }

    async fn finish_in_home(&self, id: HomeId, operations: &[(ClaimToken, FinishOp)], items: &[usize], deadline: Instant) -> Results {
        let home = self.tiers.homes.get(id);
        let request = |item: &usize| {
            let (token, mut op) = operations[*item].clone();
            if let FinishOp::Extend { lease_ms, .. } = &mut op {
                lease_ms.get_or_insert_with(|| home.topics.get(&token.topic).map_or(DEFAULT_LEASE_MS, |copy| copy.policy.lease_ms));
            }
            FinishRequest { token, op }
        };
        let mut span = Traced::tier("home", &home.spec.name, items.len());
        let results = self.queues(id).finish.submit(items.iter().map(request).collect(), Wait::new(deadline, operations.len())).await;
        span.record_results(results.iter().flatten().count());
        drop(span);
        let records = items.iter().map(|item| &operations[*item].0).zip(&results).filter_map(|(token, result)| match result {
            // A fallback home's record is not cached, because the key's own home may still keep another grant.
            Ok(FinishOutcome::Applied { record, read_position, result_expires: false, .. }) if token.decided_in.is_none() => {
                Some((token.digest, record, *read_position))
            }
            _ => None,
        });
        self.tiers.cache_records(home, records);
        results
    }
}
