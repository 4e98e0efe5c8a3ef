//! Events of state machines, and entities.

use std::collections::BTreeMap;

use dedup_core::{EventVerdict, Machine};
use dedup_store::{Changes, EventAnswer, TimedId};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::answer::PreviousBody;
use super::questions::{Detail, Moment, Text};
use super::time_text;

/// Something that happened to an entity.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EventItem<'a> {
    /// `<region>:<rest>`, as a key; names the home.
    #[serde(borrow)]
    #[schema(value_type = String, example = "eu:order-1")]
    pub entity: Text<'a>,
    /// What happened, as the machine calls it.
    #[serde(borrow)]
    #[schema(value_type = String, example = "pay")]
    pub event: Text<'a>,
    /// Names this event of this entity, 1–256 bytes: the message's id, as a rule. It is applied once. Without one only its `request_id` is remembered.
    #[serde(borrow)]
    #[schema(value_type = Option<String>, example = "pay-77")]
    pub event_id: Option<Text<'a>>,
    /// Random id of this attempt: repeat the very same call with it after a lost reply. Made by the service if absent.
    #[serde(borrow)]
    #[schema(value_type = Option<String>)]
    pub request_id: Option<Text<'a>>,
    /// When it happened, by its producer. Needed, with `event_id`, where the machine goes by `event_time`; there at most a day ahead of the home's time.
    pub occurred_at: Option<Moment>,
    /// Apply it only if this is the entity's version; 0: there is no such entity yet.
    pub expected_version: Option<u64>,
    /// Claims the work after the event: `applied` comes with a `claim_token`.
    #[schema(example = 30000)]
    pub lease_ms: Option<u64>,
    /// Who claims it, at most 128 bytes.
    #[serde(borrow)]
    #[schema(value_type = Option<String>)]
    pub owner: Option<Text<'a>>,
}

/// Many events of one machine.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EventBatch<'a> {
    /// For items without one.
    #[serde(borrow)]
    #[schema(value_type = Option<String>)]
    pub owner: Option<Text<'a>>,
    /// For items without one.
    pub lease_ms: Option<u64>,
    /// `full` (default), `verdict`, or `token`: the verdict, and of claimed work its token and fence.
    #[serde(default)]
    pub detail: Detail,
    /// At most 1,000. Parsed one by one: a bad item is that item's problem. Those of one entity are applied in their order.
    #[serde(borrow)]
    #[schema(value_type = Vec<EventItem>)]
    pub items: &'a RawValue,
}

/// What became of an event. Members that do not apply are absent.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct EventBody<'a> {
    /// `applied`, `duplicate`, `in_progress`, `mismatch`, `rejected`, `conflict`, `skipped` or `stale`.
    #[schema(example = "applied")]
    pub verdict: &'static str,
    /// The same request was told so before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replayed: Option<bool>,
    /// Where the answer was found: `local`, `hot`, `warm`, `cold`.
    pub tier: &'static str,
    /// Home of the entity.
    pub home_region: &'a str,
    /// Instance that answers.
    pub served_by: &'a str,
    /// The entity.
    pub entity: &'a str,
    /// The event.
    pub event: &'a str,
    /// Request id, the caller's or made by the service: repeat the call with it if this reply is lost.
    pub request_id: String,
    /// The state in which the event met the entity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<&'a str>,
    /// The state it led to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<&'a str>,
    /// The entity's version by this event; where it was not taken in, its version now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i64>,
    /// The entity's state now, where the event did not decide it; null: there is no such entity.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub state: Option<Option<&'a str>>,
    /// When the event was taken in, home time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// What the machine wants to be done about this event in this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compensate: Option<&'a str>,
    /// By event time: later events were known before, and what this one changes for them follows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub late: Option<bool>,
    /// Later events that were applied and do not hold any more: undo what followed from them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overturned: Option<Vec<EventName<'a>>>,
    /// Later events that were skipped and hold now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub now_applied: Option<Vec<EventName<'a>>>,
    /// Later events that meet another state now, and hold, or were skipped, as before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed: Option<Vec<EventName<'a>>>,
    /// Completes, releases or extends the work after the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim_token: Option<String>,
    /// Of the claim: rises with every change of owner; sorts as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<String>,
    /// 1, or one more after a release or lapse.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<i32>,
    /// Who is at the work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<&'a str>,
    /// End of the lease, home time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_expires_at: Option<String>,
    /// What is left of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms_left: Option<i64>,
    /// The attempt before this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<PreviousBody>,
    /// When to ask again, at the latest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<i64>,
}

/// An event by its names.
#[derive(Debug, Serialize, ToSchema)]
pub struct EventName<'a> {
    /// Its id.
    pub event_id: &'a str,
    /// What happened.
    pub event: &'a str,
    /// What the machine wants to be done about it in the state that it meets now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compensate: Option<&'a str>,
}

impl<'a> EventName<'a> {
    fn all(ids: &'a [TimedId]) -> Vec<Self> {
        let name = |id: &'a TimedId| Self { event_id: &id.event_id, event: &id.event, compensate: id.compensate.as_deref() };
        ids.iter().map(name).collect()
    }
}

/// What the answer needs besides the facts.
pub struct EventAsked<'a> {
    pub entity: &'a str,
    pub event: &'a str,
    pub request_id: String,
    pub home: &'a str,
    pub served_by: &'a str,
    pub machine: &'a Machine,
}

impl<'a> EventBody<'a> {
    /// Shapes an answer; the claim token, which needs the secret, is put in by the caller.
    pub fn new(answer: &'a EventAnswer, asked: EventAsked<'a>) -> Self {
        let (verdict, effect) = (answer.verdict, answer.effect.as_ref());
        let taken = matches!(verdict, EventVerdict::Applied | EventVerdict::Skipped);
        let mut body = Self {
            verdict: verdict.as_str(),
            replayed: taken.then_some(answer.replayed),
            tier: answer.tier.as_str(),
            home_region: asked.home,
            served_by: asked.served_by,
            entity: asked.entity,
            event: asked.event,
            request_id: asked.request_id,
            from: effect.map(|effect| effect.from.as_str()),
            to: effect.and_then(|effect| effect.to.as_deref()),
            version: effect.map(|effect| effect.version).or(answer.version),
            at: effect.and_then(|effect| time_text(effect.at_ms)),
            owner: answer.owner.as_deref(),
            previous: answer.previous.as_deref().map(PreviousBody::new),
            ..Self::default()
        };
        if matches!(verdict, EventVerdict::Rejected | EventVerdict::Conflict | EventVerdict::Stale) {
            body.state = Some(answer.state.as_deref());
        } else if verdict == EventVerdict::Skipped || answer.changes.is_some() {
            // (A cache knows what the event did, and not what its entity is.)
            body.state = answer.state.as_deref().map(Some);
        }
        if matches!(verdict, EventVerdict::Applied | EventVerdict::Rejected | EventVerdict::Skipped) {
            let met_in = body.from.or(answer.state.as_deref());
            let defined = || asked.machine.compensation(met_in?, asked.event);
            body.compensate = answer.compensate.as_deref().or_else(defined).filter(|word| !word.is_empty());
        }
        if let Some(Changes { overturned, now_applied, changed }) = answer.changes.as_deref() {
            body.late = Some(true);
            body.overturned = Some(EventName::all(overturned));
            body.now_applied = Some(EventName::all(now_applied));
            body.changed = Some(EventName::all(changed));
        }
        if let Some(record) = answer.record.as_ref().filter(|record| !record.one_shot)
            && matches!(verdict, EventVerdict::Applied | EventVerdict::InProgress)
        {
            let left = (record.ends_ms - answer.at_ms).max(0);
            body.fence = Some(record.fence.to_string());
            body.attempt = Some(record.attempt);
            body.lease_expires_at = time_text(record.ends_ms);
            body.lease_ms_left = Some(left);
            body.retry_after_ms = (verdict == EventVerdict::InProgress).then(|| left.clamp(1, 1000));
        }
        body
    }
}

/// One event's answer.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub enum EventBatchItem<'a> {
    /// Everything a single call would say.
    Full(Box<EventBody<'a>>),
    /// With `detail: verdict` or `token`.
    Verdict {
        /// The verdict.
        verdict: &'static str,
        /// With `detail: token`, of an event whose work was claimed.
        #[serde(skip_serializing_if = "Option::is_none")]
        claim_token: Option<String>,
        /// Likewise.
        #[serde(skip_serializing_if = "Option::is_none")]
        fence: Option<String>,
    },
    /// No verdict: the item is not valid, or cannot be decided now.
    Problem {
        /// As of a single call.
        #[schema(value_type = Object)]
        problem: Value,
    },
}

/// Answers of a batch, in request order.
#[derive(Debug, Serialize, ToSchema)]
pub struct EventBatchBody<'a> {
    /// One per item.
    pub results: Vec<EventBatchItem<'a>>,
    /// How many of which verdict; `undecided` and `invalid` beside them.
    pub counts: BTreeMap<&'static str, usize>,
}

/// Which entity to read.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EntityRequest {
    /// The entity.
    #[schema(example = "eu:order-1")]
    pub entity: String,
}

/// An entity.
#[derive(Debug, Serialize, ToSchema)]
pub struct EntityBody {
    /// Its name.
    pub entity: String,
    /// Its home.
    pub home_region: String,
    /// Its state; null: there is no such entity.
    pub state: Option<String>,
    /// Events taken in.
    pub version: i64,
    /// Nothing leads out of its state.
    #[serde(rename = "final")]
    pub is_final: bool,
    /// When the last event was taken in, home time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<String>,
    /// Its latest events in the order that counts: of their arrival, or of when they happened.
    pub events: Vec<PastEventBody>,
}

/// An event of an entity.
#[derive(Debug, Serialize, ToSchema)]
pub struct PastEventBody {
    /// What happened.
    pub event: String,
    /// Its id, if it had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_id: Option<String>,
    /// The entity's version by it.
    pub version: i64,
    /// The state in which it stands.
    pub from: String,
    /// Where it leads; null: it is not allowed there, and was skipped.
    pub to: Option<String>,
    /// When it was taken in, home time.
    pub at: Option<String>,
    /// When it happened, if that was told.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub occurred_at: Option<String>,
}
