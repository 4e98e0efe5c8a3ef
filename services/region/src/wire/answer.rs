//! Answers to checks and claims.

use base64::{Engine, prelude::BASE64_STANDARD};
use dedup_core::{Record, RequestId, StoredResult, Tier, Verdict};
use dedup_store::{Decision, Previous};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::time_text;

/// The verdict of a check or claim, with its details. Fields that do not apply are omitted.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct AnswerBody<'a> {
    /// `first` (the key is accepted: do the work), `duplicate` (already done), `in_progress` (claimed, not yet completed) or `mismatch`
    /// (same key, different fingerprint). Depending on the request and the topic's policy, also `outside_window` (the message is older than
    /// the window, or the issued key has expired), `exhausted` (`max_attempts` reached) or `in_doubt` (the lease expired under
    /// `on_lapse: hold`).
    #[schema(example = "first")]
    pub verdict: &'static str,
    /// True if this is a retry of a request that was already granted. The response repeats that grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replayed: Option<bool>,
    /// `exact`, or `provisional` if the region in `decided_in` decided in place of the key's home region.
    pub certainty: &'static str,
    /// The fallback home that decided in place of the key's home region. Fences from different regions are not comparable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decided_in: Option<&'a str>,
    /// Tier that had the record: `local` (process memory), `hot` (Redis), `warm` (Postgres) or `cold` (archive).
    pub tier: &'static str,
    /// Home region of the key.
    pub home_region: &'a str,
    /// Name of the instance that served the request.
    pub served_by: &'a str,
    /// The full key, including any region prefix.
    pub key: &'a str,
    /// The request id from the request, or a generated one. Retrying with it returns the same verdict.
    pub request_id: String,
    /// In a batch: index of the earlier item with the same key, which this item duplicates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub of_index: Option<usize>,
    /// Token for completing, releasing or extending this claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim_token: Option<String>,
    /// Fencing token. It increases with every change of owner and sorts as text. Pass it to stores that can reject an older one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<String>,
    /// Attempt number. Starts at 1 and increases after each release or lease expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<i32>,
    /// Owner of the claim that is in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<&'a str>,
    /// When the lease expires, by the home region's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_expires_at: Option<String>,
    /// Time left on the lease, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms_left: Option<i64>,
    /// True if the requested lease was longer than the window and was shortened to fit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_cut: Option<bool>,
    /// When the key was first seen, by the home region's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_seen_at: Option<String>,
    /// For archived keys (`tier` is `cold`): the time range in which the key was first seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_seen_between: Option<[Option<String>; 2]>,
    /// When the work was completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<String>,
    /// When the key expires. Null if it never does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Option<String>>,
    /// Outcome of the completed work: `succeeded` or `failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<&'static str>,
    /// True if the request and the stored record both have a fingerprint and the two match. Present when the verdict is based on an earlier
    /// record, such as `duplicate`, `in_progress` or `replayed: true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fingerprint_checked: Option<bool>,
    /// The result stored when the claim was completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<ResultBody>,
    /// When the stored result expires. If absent, the result is kept until the record is archived or expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result_expires_at: Option<String>,
    /// True if a result was supplied but is not returned: it was too large to store, is no longer stored, or does not fit in the batch
    /// response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result_omitted: Option<bool>,
    /// The previous attempt. For `exhausted` and `in_doubt`, the last attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<PreviousBody>,
    /// For `outside_window`: the time until which this message would have been accepted as `first`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_until: Option<String>,
    /// False if the topic has `mode: observe`, in which every request gets the verdict `first`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enforced: Option<bool>,
    /// With `mode: observe`: the verdict that `mode: enforce` would have returned, or `undecided`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub would_be: Option<&'static str>,
    /// Longest time to wait before retrying, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<i64>,
}

/// How the previous attempt ended.
#[derive(Debug, Serialize, ToSchema)]
pub struct PreviousBody {
    attempt: i32,
    /// `lapsed` (the lease expired) or `released`.
    ended: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    at: Option<String>,
}

/// A stored result. The body is in `body`, or in `body_base64` if it is not UTF-8. Both are absent if no body was stored.
#[derive(Debug, Serialize, ToSchema)]
pub struct ResultBody {
    #[serde(skip_serializing_if = "Option::is_none")]
    media_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<i16>,
    #[schema(value_type = std::collections::BTreeMap<String, String>)]
    headers: Box<RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
}

impl ResultBody {
    /// Shapes a stored result.
    pub fn new(result: &StoredResult) -> Self {
        let headers = RawValue::from_string(result.headers.clone()).or_else(|_| RawValue::from_string("{}".into()));
        let text = result.body.as_deref().map(std::str::from_utf8);
        Self {
            media_type: result.media_type.clone(),
            status: result.status,
            headers: headers.expect("an empty object is JSON"),
            body: text.and_then(Result::ok).map(str::to_owned),
            body_base64: text.filter(Result::is_err).and(result.body.as_deref()).map(|b| BASE64_STANDARD.encode(b)),
        }
    }
}

/// What the answer needs besides the facts.
pub struct Asked<'a> {
    pub claim: bool,
    pub key: &'a str,
    pub request_id: RequestId,
    pub home: &'a str,
    pub served_by: &'a str,
    pub lease_asked_ms: i64,
    /// The home that decided in place of the key's own.
    pub decided_in: Option<&'a str>,
}

/// What an observed question would have been that could not be decided.
pub const UNDECIDED: &str = "undecided";
/// The certainty of what another home than the key's own decided.
pub const PROVISIONAL: &str = "provisional";
const EXACT: &str = "exact";

impl<'a> AnswerBody<'a> {
    /// Where there is no answer: for topics that are only observed.
    pub fn undecided(asked: Asked<'a>) -> Self {
        Self {
            verdict: UNDECIDED,
            certainty: EXACT,
            tier: Tier::Warm.as_str(),
            home_region: asked.home,
            served_by: asked.served_by,
            key: asked.key,
            request_id: asked.request_id.into_string(),
            ..Self::default()
        }
    }

    /// Shapes an answer; the claim token, which needs the secret, is put in by the caller.
    pub fn new(answer: &'a Decision, asked: Asked<'a>) -> Self {
        let record = &answer.record;
        let lease_left = || (record.ends_ms - answer.at_ms).max(0);
        let mut body = Self {
            verdict: answer.verdict.as_str(),
            certainty: if asked.decided_in.is_some() { PROVISIONAL } else { EXACT },
            decided_in: asked.decided_in,
            tier: answer.tier.as_str(),
            home_region: asked.home,
            served_by: asked.served_by,
            key: asked.key,
            request_id: asked.request_id.into_string(),
            first_seen_at: time_text(record.first_seen_ms),
            ..Self::default()
        };
        // The archive keeps that it was done and how, until when it counts, and no more.
        if answer.tier == Tier::Cold {
            body.first_seen_at = None;
            body.first_seen_between = Some([time_text(record.first_seen_ms), time_text(record.ends_ms)]);
            body.expires_at = Some(time_text(record.expires_ms));
            body.outcome = Some(record.outcome.as_str());
            body.fingerprint_checked = Some(false);
            body.put_result(record);
            return body;
        }
        match answer.verdict {
            Verdict::Mismatch => return body,
            Verdict::OutsideWindow => {
                body.first_seen_at = None;
                body.first_until = answer.first_until_ms.and_then(time_text);
                return body;
            }
            _ => {}
        }
        body.fence = Some(record.fence.to_string());
        body.attempt = Some(record.attempt);
        body.expires_at = Some(time_text(record.expires_ms));
        match answer.verdict {
            Verdict::First => {
                body.replayed = Some(answer.replayed);
                body.fingerprint_checked = answer.replayed.then_some(answer.fingerprint_checked);
                if asked.claim {
                    body.lease_expires_at = time_text(record.ends_ms);
                    body.lease_ms_left = Some(lease_left());
                    body.lease_cut = record.cuts(asked.lease_asked_ms).then_some(true);
                }
                body.previous = answer.previous.as_deref().map(PreviousBody::new);
            }
            Verdict::Duplicate => {
                body.outcome = Some(record.outcome.as_str());
                body.completed_at = time_text(record.ends_ms);
                body.fingerprint_checked = Some(answer.fingerprint_checked);
                body.put_result(record);
            }
            Verdict::InProgress => {
                body.owner = answer.owner.as_deref();
                body.fingerprint_checked = Some(answer.fingerprint_checked);
                body.lease_ms_left = Some(lease_left());
                body.retry_after_ms = Some(lease_left().clamp(1, 1000));
            }
            Verdict::InDoubt | Verdict::Exhausted => {
                body.fingerprint_checked = Some(answer.fingerprint_checked);
                body.previous = answer.previous.as_deref().map(PreviousBody::new);
            }
            Verdict::Mismatch | Verdict::OutsideWindow => {}
        }
        body
    }

    /// The same where the topic is only observed: `first` for everybody. Whoever would not have been is given what its work may need of a grant, as far as it is
    /// known.
    #[must_use]
    pub fn observed(self, claimed_for_ms: Option<i64>) -> Self {
        let would_be = Some(self.verdict);
        if self.verdict == Verdict::First.as_str() {
            return Self { enforced: Some(false), would_be, ..self };
        }
        Self {
            verdict: Verdict::First.as_str(),
            replayed: Some(false),
            certainty: self.certainty,
            decided_in: self.decided_in,
            tier: self.tier,
            home_region: self.home_region,
            served_by: self.served_by,
            key: self.key,
            request_id: self.request_id,
            fence: self.fence,
            attempt: Some(self.attempt.unwrap_or(1)),
            lease_ms_left: claimed_for_ms,
            enforced: Some(false),
            would_be,
            ..Self::default()
        }
    }

    fn put_result(&mut self, record: &Record) {
        match &record.result {
            Some(result) if result.omitted => self.result_omitted = Some(true),
            Some(result) => {
                self.result = Some(ResultBody::new(result));
                self.result_expires_at = result.keep_until_ms.and_then(time_text);
            }
            None => {}
        }
    }
}

impl PreviousBody {
    pub fn new(previous: &Previous) -> Self {
        Self {
            attempt: previous.attempt,
            ended: previous.ended.clone(),
            owner: previous.owner.clone(),
            note: previous.note.clone(),
            at: time_text(previous.at_ms),
        }
    }
}

/// Number of batch items per verdict. Zero counts are omitted.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct Counts {
    /// Keys that were accepted.
    #[serde(skip_serializing_if = "is_zero")]
    pub first: usize,
    /// Keys that were already done.
    #[serde(skip_serializing_if = "is_zero")]
    pub duplicate: usize,
    /// Keys that are claimed and not yet completed.
    #[serde(skip_serializing_if = "is_zero")]
    pub in_progress: usize,
    /// Keys that are stored with a different fingerprint.
    #[serde(skip_serializing_if = "is_zero")]
    pub mismatch: usize,
    /// Messages older than the window, and issued keys that have expired.
    #[serde(skip_serializing_if = "is_zero")]
    pub outside_window: usize,
    /// Keys that have reached `max_attempts`.
    #[serde(skip_serializing_if = "is_zero")]
    pub exhausted: usize,
    /// Keys that an operator must resolve.
    #[serde(skip_serializing_if = "is_zero")]
    pub in_doubt: usize,
    /// Items that cannot be decided right now.
    #[serde(skip_serializing_if = "is_zero")]
    pub undecided: usize,
    /// Invalid items.
    #[serde(skip_serializing_if = "is_zero")]
    pub invalid: usize,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde wants a reference")]
fn is_zero(n: &usize) -> bool {
    *n == 0
}

/// The result of one batch item.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub enum BatchItem<'a> {
    /// The same response as for a single request.
    Full(Box<AnswerBody<'a>>),
    /// The short form, for `detail: verdict` or `detail: token`.
    Verdict {
        /// The verdict.
        verdict: &'static str,
        /// With `mode: observe`: the verdict that `mode: enforce` would have returned, or `undecided`.
        #[serde(skip_serializing_if = "Option::is_none")]
        would_be: Option<&'static str>,
        /// `provisional` if a fallback home decided in place of the key's home region.
        #[serde(skip_serializing_if = "Option::is_none")]
        certainty: Option<&'static str>,
        /// With `detail: token`: the token of a granted claim.
        #[serde(skip_serializing_if = "Option::is_none")]
        claim_token: Option<String>,
        /// With `detail: token`: the fence of a granted claim.
        #[serde(skip_serializing_if = "Option::is_none")]
        fence: Option<String>,
    },
    /// No verdict: the item is invalid or cannot be decided right now.
    Problem {
        /// The problem that a single request would return.
        #[schema(value_type = Object)]
        problem: Value,
    },
}

/// The response to a batch of checks or claims. Each result is a verdict or `{"problem": …}`.
#[derive(Debug, Serialize, ToSchema)]
pub struct BatchBody<'a> {
    /// One result per item, in request order.
    pub results: Vec<BatchItem<'a>>,
    /// Number of items per verdict.
    pub counts: Counts,
}
