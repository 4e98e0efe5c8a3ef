//! Requests for the same key get the verdicts that they would get one after another.
//!
//! One request is sent to the home. A later one is judged against the record that it left, and is sent
//! itself only if its verdict would change that record.

use std::collections::HashMap;
use std::time::Instant;

use dedup_core::{Question, TopicPolicy, Verdict, judge};

use crate::ladder::first_until::bounds;
use crate::tiers::cached::answer_of;
use crate::{Answer, Ladder, Query, Refusal};

/// The result of one item of a batch.
#[derive(Debug, Clone)]
pub struct BatchResult {
    /// The verdict, or the reason why there is none.
    pub answer: Result<Answer, Refusal>,
    /// The earlier item with the same key whose result this one was derived from.
    pub derived_from: Option<usize>,
}

impl Answer {
    /// Returns the response to the next request for the same key, or `None` if only the home can give it.
    pub fn for_next_request(&self, next: &Question) -> Option<Self> {
        let judgement = judge(&self.record, next, self.at_ms);
        let mut answer = answer_of(judgement, &self.record, next, self.at_ms, self.tier, self.basis, self.digest)?;
        match answer.verdict {
            // A mismatch carries neither the owner nor the previous attempt.
            Verdict::InProgress | Verdict::InDoubt | Verdict::Exhausted if self.verdict == Verdict::Mismatch => return None,
            Verdict::InProgress => answer.owner.clone_from(&self.owner),
            Verdict::InDoubt | Verdict::Exhausted => answer.previous.clone_from(&self.previous),
            _ => {}
        }
        answer.decided_in = self.decided_in;
        Some(answer)
    }
}

impl Ladder {
    /// Decides a batch of one topic, which may contain equal keys. The results are in request order.
    pub async fn decide_batch(&self, policy: &TopicPolicy, queries: &[&Query<'_>], deadline: Instant) -> Vec<BatchResult> {
        let mut results: Vec<Option<BatchResult>> = vec![None; queries.len()];
        let mut last_sent: HashMap<(&str, &str), usize, foldhash::fast::RandomState> = HashMap::default();
        last_sent.reserve(queries.len());
        let mut pending: Vec<usize> = (0..queries.len()).collect();
        while !pending.is_empty() {
            let mut to_send = Vec::with_capacity(pending.len());
            pending.retain(|&item| {
                let query = queries[item];
                let sent = last_sent.entry((query.group.as_str(), query.key.as_str())).or_insert(item);
                if *sent != item {
                    let Some(earlier) = &results[*sent] else { return true };
                    if let Some(answer) = self.derive(policy, (queries[*sent], &earlier.answer), query) {
                        results[item] = Some(BatchResult { answer, derived_from: Some(*sent) });
                        return false;
                    }
                }
                *sent = item;
                to_send.push(item);
                false
            });
            let sent: Vec<&Query<'_>> = to_send.iter().map(|item| queries[*item]).collect();
            for (item, answer) in to_send.into_iter().zip(self.ask(&policy.topic, &sent, deadline).await) {
                results[item] = Some(BatchResult { answer, derived_from: None });
            }
        }
        results.into_iter().map(|result| result.expect("each item was sent or derived")).collect()
    }

    /// Returns the result of `query` if it follows from that of an earlier item with the same key.
    fn derive(
        &self,
        policy: &TopicPolicy,
        (earlier, result): (&Query<'_>, &Result<Answer, Refusal>),
        query: &Query<'_>,
    ) -> Option<Result<Answer, Refusal>> {
        let answer = match result {
            Ok(answer) => answer,
            Err(refusal) => return Some(Err(*refusal)),
        };
        if answer.verdict == Verdict::OutsideWindow {
            let first_until_ms = bounds(self.homes().get(query.key.home()), policy, self.secret(), query).ok()?.first_until_ms;
            return (first_until_ms? <= answer.at_ms).then(|| Ok(Answer { first_until_ms, ..answer.clone() }));
        }
        // A request id that repeats within a batch is not a retry: the caller would do the work twice.
        let request = query.question().request.filter(|request| Some(*request) != earlier.question().request);
        let question = Question { request, rules: policy.rules(), ..query.question() };
        let mut derived = answer.for_next_request(&question).filter(|derived| derived.verdict != Verdict::First)?;
        if answer.verdict == Verdict::First && !answer.replayed && derived.verdict == Verdict::InProgress {
            derived.owner = earlier.owner.as_deref().map(Box::from);
        }
        Some(Ok(derived))
    }
}
