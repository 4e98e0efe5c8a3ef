//! Events of state machines as work of a batcher: of one entity at a time, so that each event meets the state that the one before left.

use dedup_core::{Digest, Order, Topic};

use super::work::{Reply, Work};
use crate::model::events::{EntityEvents, EventAnswer};
use crate::model::filters::FilterSet;
use crate::postgres::{Applied, CallError, Called, Identity, call_apply, prepare_apply};
use crate::{RefusalKind, StoreMetrics};

/// Events.
pub struct Apply;

impl Work for Apply {
    type Ask = EntityEvents;
    /// Of each event.
    type Answer = Vec<Result<EventAnswer, RefusalKind>>;

    const NAME: &'static str = "events";
    const TOGETHER: bool = true;

    fn digest(ask: &EntityEvents) -> Digest {
        ask.entity
    }

    fn topic(ask: &EntityEvents) -> &Topic {
        &ask.topic.topic
    }

    fn request(ask: &EntityEvents) -> i64 {
        ask.events.iter().fold(0, |all, event| all.rotate_left(7) ^ event.request.get())
    }

    fn kind(_: &EntityEvents) -> u32 {
        0
    }

    fn size(ask: &EntityEvents) -> usize {
        let per_event = match ask.topic.policies.machine.as_deref() {
            // A late event folds the history again.
            Some(machine) if machine.order == Order::EventTime => 8 + usize::try_from(machine.history).unwrap_or_default() / 8,
            // These cannot share a statement.
            _ if ask.events.len() > 1 => 4,
            _ => 1,
        };
        ask.events.len() * per_event
    }

    async fn prepare(client: &deadpool_postgres::Client) -> Result<(), CallError> {
        prepare_apply(client).await
    }

    async fn call(
        client: &deadpool_postgres::Client,
        who: &Identity,
        not_after_ms: i64,
        asks: &[&EntityEvents],
        filters: &FilterSet,
    ) -> Result<Called<Vec<Reply<Self::Answer>>>, CallError> {
        let called = call_apply(client, who, not_after_ms, asks, filters).await?;
        let reply = |events: Vec<Applied>| {
            let answers = events.into_iter().map(|event| match event {
                Applied::Answer(answer) => Some(Ok(*answer)),
                Applied::Refused(kind) => Some(Err(kind)),
                Applied::Busy => None,
            });
            answers.collect::<Option<Vec<_>>>().map_or(Reply::Busy, Reply::Answer)
        };
        Ok(called.map(|asks| asks.into_iter().map(reply).collect()))
    }

    fn follow(_: &Self::Answer, _: &EntityEvents) -> Option<Self::Answer> {
        None
    }

    /// (What an earlier attempt did is told by the record of its event.)
    fn is_void(_: &Self::Answer) -> bool {
        false
    }

    fn is_open(_: &Self::Answer) -> bool {
        false
    }

    fn count(answers: &Self::Answer, metrics: &StoreMetrics) {
        let lapsed = |answer: &&EventAnswer| answer.previous.as_ref().is_some_and(|previous| previous.ended == "lapsed");
        answers.iter().flatten().filter(lapsed).for_each(|_| metrics.takeover());
    }
}
