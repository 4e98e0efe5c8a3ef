//! Folding: equal (group, key) in one request. The lowest index asks, the others are its duplicates; but the request that was granted the key before is told
//! so wherever it stands.

use std::collections::HashMap;

use dedup_core::{Judgement, Keys, Question, TopicPolicy, Verdict, Window, judge};
use dedup_store::{Answer, Query, Refusal};
use foldhash::fast::RandomState;

/// For each question the lower one with the same (group, key), if any.
pub fn leaders(queries: &[&Query<'_>]) -> Vec<Option<usize>> {
    let mut first: HashMap<(&str, &str), usize, RandomState> = HashMap::with_capacity_and_hasher(queries.len(), RandomState::default());
    queries
        .iter()
        .enumerate()
        .map(|(i, q)| {
            let leader = *first.entry((q.group.as_str(), q.key.as_str())).or_insert(i);
            (leader != i).then_some(leader)
        })
        .collect()
}

/// Those that may be told something else than their leader: it was too old to be first, while they are not, or the key was granted to their very request
/// before. Each first one of them asks for itself, and leads those behind it.
pub fn own_askers(
    leaders: &mut [Option<usize>],
    answers: &[Option<Result<Answer, Refusal>>],
    queries: &[&Query<'_>],
    policy: &TopicPolicy,
) -> Vec<usize> {
    let mut asking: Vec<(usize, usize)> = Vec::new();
    for i in 0..leaders.len() {
        let Some(leader) = leaders[i] else { continue };
        if let Some((_, new)) = asking.iter().find(|(old, _)| *old == leader) {
            leaders[i] = Some(*new);
        } else if let Some(Ok(answer)) = &answers[leader]
            && (answer.verdict == Verdict::OutsideWindow && first_until_ms(queries[i], policy) > answer.at_ms
                || was_granted(queries[i], queries[leader], answer))
        {
            leaders[i] = None;
            asking.push((leader, i));
        }
    }
    asking.into_iter().map(|(_, i)| i).collect()
}

/// Whether the record that the leader met is the grant of this request, which is not the leader's.
fn was_granted(query: &Query<'_>, leader: &Query<'_>, met: &Answer) -> bool {
    let request = query.question().request;
    met.verdict != Verdict::First && request.is_some() && request == met.record.request && request != leader.question().request
}

/// Before when a question could be first by the age of its message.
fn first_until_ms(query: &Query<'_>, policy: &TopicPolicy) -> i64 {
    match (query.sent_at_ms, query.window.unwrap_or(policy.window)) {
        (Some(sent), Window::Ms(ms)) => sent.saturating_add(ms),
        _ => i64::MAX,
    }
}

/// The answer of a question that was folded into `leader`'s.
pub fn follow(leader: &Answer, query: &Query<'_>, policy: &TopicPolicy) -> Answer {
    if leader.verdict == Verdict::OutsideWindow {
        // (Of an issued key its expiry bounds all of them.)
        let own = first_until_ms(query, policy);
        let until = if policy.policies.keys == Keys::Any { Some(own) } else { leader.first_until_ms.map(|until| until.min(own)) };
        return Answer { first_until_ms: until, ..leader.clone() };
    }
    // As somebody else's question over the record that the leader left.
    let question = Question { claim: query.claim, request: None, fingerprint: query.fingerprint, rules: policy.rules() };
    let judgement = judge(&leader.record, &question, leader.at_ms);
    let verdict = match judgement {
        Judgement::Mismatch => Verdict::Mismatch,
        Judgement::Duplicate => Verdict::Duplicate,
        Judgement::InProgress => Verdict::InProgress,
        Judgement::InDoubt => Verdict::InDoubt,
        Judgement::Exhausted => Verdict::Exhausted,
        // The record's time ran out in this very moment; in this request it is the leader's all the same.
        _ if query.claim => Verdict::InProgress,
        _ => Verdict::Duplicate,
    };
    Answer {
        verdict,
        replayed: false,
        previous: leader.previous.clone().filter(|_| matches!(judgement, Judgement::InDoubt | Judgement::Exhausted)),
        fingerprint_checked: leader.record.fingerprint.is_some() && query.fingerprint.is_some(),
        ..leader.clone()
    }
}
