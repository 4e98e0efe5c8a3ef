//! The two kinds of questions that share a batcher's rules: decisions, and ends of claims.

use std::sync::Arc;

use dedup_core::{Digest, Judgement, Record, Tier, Topic, Verdict, judge};

use crate::model::filters::FilterSet;
use crate::postgres::{CallError, Called, Decided, Ended, Identity, call_decide, call_finish, prepare_decide, prepare_finish};
use crate::tiers::cached::answer_of;
use crate::{Answer, Ask, Basis, Finish, FinishAnswer, FinishOp, RefusalKind, StoreMetrics, sabotage};

/// What became of one question of a call.
pub enum Reply<A> {
    /// Answered.
    Answer(A),
    /// Held by somebody's open transaction: certainly nothing was changed.
    Busy,
    /// No verdict, and nothing was changed.
    Refused(RefusalKind),
}

/// A kind of question.
pub trait Work: Send + Sync + 'static {
    type Ask: Send + Sync + 'static;
    type Answer: Send + 'static;

    /// What a trace calls it.
    const NAME: &'static str;
    /// Whether questions of one digest may share a call: the home answers them in turn.
    const TOGETHER: bool = false;

    fn digest(ask: &Self::Ask) -> Digest;
    fn topic(ask: &Self::Ask) -> &Topic;
    /// What repetitions of one request have in common; of different requests it differs.
    fn request(ask: &Self::Ask) -> i64;
    /// Only questions of one kind share a call.
    fn kind(ask: &Self::Ask) -> u32;
    /// The most work that it brings into its call, in units of one new key.
    fn size(_: &Self::Ask) -> usize {
        1
    }
    /// Makes the connection know the statement; the first time only this is a round trip.
    fn prepare(client: &deadpool_postgres::Client) -> impl Future<Output = Result<(), CallError>> + Send;
    /// One round trip for questions sorted by digest; each has another, unless they go together.
    fn call(
        client: &deadpool_postgres::Client,
        who: &Identity,
        not_after_ms: i64,
        asks: &[&Self::Ask],
        filters: &FilterSet,
    ) -> impl Future<Output = Result<Called<Vec<Reply<Self::Answer>>>, CallError>> + Send;
    /// The answer to a question that waited behind an equal one: its own, from the facts, or `None` if it must ask itself.
    fn follow(leader: &Self::Answer, ask: &Self::Ask) -> Option<Self::Answer>;
    /// Whether it says that the call changed nothing.
    fn is_void(answer: &Self::Answer) -> bool;
    /// Whether the next look may well find the same: somebody is at work on the key.
    fn is_open(answer: &Self::Answer) -> bool;
    fn count(answer: &Self::Answer, metrics: &StoreMetrics);
}

/// Checks and claims.
pub struct Decide;

impl Work for Decide {
    type Ask = Ask;
    type Answer = Answer;

    const NAME: &'static str = "decide";

    fn digest(ask: &Ask) -> Digest {
        ask.digest
    }

    fn topic(ask: &Ask) -> &Topic {
        &ask.topic.topic
    }

    fn request(ask: &Ask) -> i64 {
        ask.request.get()
    }

    fn kind(ask: &Ask) -> u32 {
        ask.absent.as_ref().map_or(0, |absent| u32::from(absent.id.0) + 1)
    }

    async fn prepare(client: &deadpool_postgres::Client) -> Result<(), CallError> {
        prepare_decide(client).await
    }

    async fn call(
        client: &deadpool_postgres::Client,
        who: &Identity,
        not_after_ms: i64,
        asks: &[&Ask],
        filters: &FilterSet,
    ) -> Result<Called<Vec<Reply<Answer>>>, CallError> {
        let called = call_decide(client, who, not_after_ms, asks, filters).await?;
        let basis = Basis { as_of: called.as_of, incarnation: called.incarnation };
        Ok(called.map(|mut facts| {
            let answer = |ask: &&Ask| match facts.remove(&ask.digest) {
                Some(Decided::Unreadable) => Reply::Refused(RefusalKind::StoreUnavailable),
                Some(Decided::NotHere) => Reply::Refused(RefusalKind::NotHere),
                found => found.and_then(|d| answer(d, ask, basis)).map_or(Reply::Busy, Reply::Answer),
            };
            asks.iter().map(answer).collect()
        }))
    }

    fn follow(leader: &Answer, ask: &Ask) -> Option<Answer> {
        if sabotage::is("followers-inherit") && leader.verdict == Verdict::First {
            return Some(leader.clone());
        }
        leader.for_next_request(&ask.question())
    }

    fn is_void(_: &Answer) -> bool {
        false
    }

    fn is_open(answer: &Answer) -> bool {
        answer.verdict == Verdict::InProgress
    }

    fn count(answer: &Answer, metrics: &StoreMetrics) {
        if answer.previous.as_ref().is_some_and(|p| p.ended == "lapsed") {
            metrics.takeover();
        }
    }
}

fn answer(decided: Decided, ask: &Ask, basis: Basis) -> Option<Answer> {
    let first = |record: Arc<Record>, replayed, previous, at_ms| Answer {
        verdict: Verdict::First,
        replayed,
        tier: Tier::Warm,
        fingerprint_checked: replayed && record.fingerprint.is_some() && ask.question().fingerprint.is_some(),
        record,
        previous,
        owner: None,
        at_ms,
        basis,
        digest: ask.digest,
        first_until_ms: None,
        decided_in: None,
    };
    match decided {
        Decided::Granted { record, previous, at_ms } => Some(first(record, false, previous, at_ms)),
        Decided::Renewed { record, at_ms } => Some(first(record, true, None, at_ms)),
        Decided::Found { record, owner, previous, at_ms } => {
            let question = ask.question();
            // The home judged by the same rule and found nothing to write; if the two ever disagreed, asking again is the safe reading.
            let judgement = judge(&record, &question, at_ms);
            let mut answer = answer_of(judgement, &record, &question, at_ms, Tier::Warm, basis, ask.digest)?;
            match judgement {
                Judgement::InProgress => answer.owner = owner,
                Judgement::InDoubt | Judgement::Exhausted => answer.previous = previous,
                _ => {}
            }
            Some(answer)
        }
        Decided::TooLate { at_ms } => Some(Answer {
            verdict: Verdict::OutsideWindow,
            first_until_ms: ask.first_until_ms,
            ..first(Arc::new(Record::absent()), false, None, at_ms)
        }),
        // Neither request nor fingerprint is kept there: whoever asks, it is done.
        Decided::Archived { record, at_ms } => {
            Some(Answer { verdict: Verdict::Duplicate, replayed: false, tier: Tier::Cold, ..first(record, false, None, at_ms) })
        }
        Decided::Busy | Decided::Unreadable | Decided::NotHere => None,
    }
}

/// Completions, releases and extensions.
pub struct End;

impl Work for End {
    type Ask = Finish;
    type Answer = FinishAnswer;

    const NAME: &'static str = "finish";

    fn digest(ask: &Finish) -> Digest {
        ask.token.digest
    }

    fn topic(ask: &Finish) -> &Topic {
        &ask.token.topic
    }

    fn request(ask: &Finish) -> i64 {
        // (A fence has some bits to spare: which end it is.)
        (ask.token.fence.0 << 2) | i64::from(end(ask))
    }

    fn kind(ask: &Finish) -> u32 {
        // What was granted for another home is ended in its journal.
        if ask.token.decided_in.is_some() { end(ask) | 4 } else { end(ask) }
    }

    async fn prepare(client: &deadpool_postgres::Client) -> Result<(), CallError> {
        prepare_finish(client).await
    }

    async fn call(
        client: &deadpool_postgres::Client,
        who: &Identity,
        not_after_ms: i64,
        asks: &[&Finish],
        _: &FilterSet,
    ) -> Result<Called<Vec<Reply<FinishAnswer>>>, CallError> {
        let called = call_finish(client, who, not_after_ms, asks).await?;
        let reply = |ended| match ended {
            Ended::Answer(answer) => Reply::Answer(answer),
            Ended::Busy => Reply::Busy,
            Ended::NotHere => Reply::Refused(RefusalKind::NotHere),
        };
        Ok(called.map(|answers| answers.into_iter().map(reply).collect()))
    }

    fn follow(_: &FinishAnswer, _: &Finish) -> Option<FinishAnswer> {
        None
    }

    fn is_void(answer: &FinishAnswer) -> bool {
        matches!(answer, FinishAnswer::LeaseLost { .. })
    }

    fn is_open(_: &FinishAnswer) -> bool {
        false
    }

    fn count(answer: &FinishAnswer, metrics: &StoreMetrics) {
        if matches!(answer, FinishAnswer::LeaseLost { .. }) {
            metrics.lease_lost();
        }
    }
}

/// Which of the three it is.
fn end(ask: &Finish) -> u32 {
    match ask.op {
        FinishOp::Complete { .. } => 0,
        FinishOp::Release { .. } => 1,
        FinishOp::Extend { .. } => 2,
    }
}
