//! Requests for the same key get the verdicts that they would get one after another.
//!
//! One request is sent to the home. A later one is judged against the record that it left, and is sent
//! itself only if that record does not determine its response.

use std::collections::HashMap;
use std::time::Instant;

use dedup_core::{RequestTerms, TopicPolicy, Verdict};

use super::Claims;
use super::first_until::time_limits;
use crate::claims::decision::Decision;
use crate::claims::request::Request;
use crate::rejection::Rejection;

/// The result of one item of a batch.
#[derive(Debug, Clone)]
pub struct BatchResult {
    /// The verdict, or the reason why there is none.
    pub decision: Result<Decision, Rejection>,
    /// The earlier item with the same key whose result this one was derived from.
    pub derived_from: Option<usize>,
}

impl Decision {
    /// Returns the response to the next request for the same key, or `None` if only the home can give it.
    pub fn for_next_request(&self, next: &RequestTerms) -> Option<Self> {
        let mut decision = Self::unchanged(self.digest, &self.record, next, self.at_ms, self.tier, self.read_position)?;
        match decision.verdict {
            // A mismatch carries neither the owner nor the previous attempt.
            Verdict::InProgress | Verdict::InDoubt | Verdict::Exhausted if self.verdict == Verdict::Mismatch => return None,
            // A retried grant reports the attempt before it, which the home has stored.
            Verdict::First if self.record.attempt > 1 => return None,
            Verdict::InProgress => decision.owner.clone_from(&self.owner),
            Verdict::InDoubt | Verdict::Exhausted => decision.previous.clone_from(&self.previous),
            _ => {}
        }
        decision.decided_in = self.decided_in;
        Some(decision)
    }
}

impl Claims {
    /// Decides a batch of one topic, which may contain equal keys. The results are in request order.
    pub async fn decide_batch(&self, policy: &TopicPolicy, requests: &[&Request<'_>], deadline: Instant) -> Vec<BatchResult> {
        let mut results: Vec<Option<BatchResult>> = vec![None; requests.len()];
        let mut last_sent: HashMap<(&str, &str), usize, foldhash::fast::RandomState> = HashMap::default();
        last_sent.reserve(requests.len());
        let mut pending: Vec<usize> = (0..requests.len()).collect();
        // Each round sends at most one request per key. The others stay pending, and the next round derives or sends them.
        while !pending.is_empty() {
            let mut to_send = Vec::with_capacity(pending.len());
            pending.retain(|&item| {
                let request = requests[item];
                let sent = last_sent.entry((request.group.as_str(), request.key.as_str())).or_insert(item);
                if *sent != item {
                    let Some(earlier) = &results[*sent] else { return true };
                    if let Some(decision) = self.derive(policy, (requests[*sent], &earlier.decision), request) {
                        results[item] = Some(BatchResult { decision, derived_from: Some(*sent) });
                        return false;
                    }
                }
                *sent = item;
                to_send.push(item);
                false
            });
            let sent: Vec<&Request<'_>> = to_send.iter().map(|item| requests[*item]).collect();
            for (item, decision) in to_send.into_iter().zip(self.decide(policy, &sent, deadline).await) {
                results[item] = Some(BatchResult { decision, derived_from: None });
            }
        }
        results.into_iter().map(|result| result.expect("each item was sent or derived")).collect()
    }

    /// Returns the result of `request` if it follows from that of an earlier item with the same key.
    fn derive(
        &self,
        policy: &TopicPolicy,
        (earlier, result): (&Request<'_>, &Result<Decision, Rejection>),
        request: &Request<'_>,
    ) -> Option<Result<Decision, Rejection>> {
        let decision = match result {
            Ok(decision) => decision,
            Err(rejection) => return Some(Err(*rejection)),
        };
        // The earlier message was too old to be `first`, and left no record. This one gets the same verdict only if it is too old as well.
        if decision.verdict == Verdict::OutsideWindow {
            let first_until_ms = time_limits(policy, &self.tiers.secret, request).ok()?.first_until_ms;
            return (first_until_ms? <= decision.at_ms).then(|| Ok(Decision { first_until_ms, ..decision.clone() }));
        }
        // A request id that already got `first` in this batch is not a retry: the caller would do the work twice.
        let granted = earlier.terms().request.filter(|_| decision.verdict == Verdict::First);
        let request_hash = request.terms().request.filter(|request_hash| Some(*request_hash) != granted);
        let terms = RequestTerms { request: request_hash, rules: policy.rules(), ..request.terms() };
        let mut derived = decision.for_next_request(&terms).filter(|derived| derived.verdict != Verdict::First)?;
        if decision.verdict == Verdict::First && !decision.replayed && derived.verdict == Verdict::InProgress {
            derived.owner = earlier.owner.as_deref().map(Box::from);
        }
        Some(Ok(derived))
    }
}
