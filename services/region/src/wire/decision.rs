//! Response bodies of checks and claims, built from the store's decision: a verdict with the key's record (its stored state). A grant is a
//! `first` verdict.
//!
//! In a record, `expires_ms` is when the key expires, and `ends_ms` is when the lease expires or the claim was completed or released. In an
//! archived record, `ends_ms` is the end of the time range in which the key was first seen.

use base64::{Engine, prelude::BASE64_STANDARD};
use dedup_core::{Record, RequestId, StoredResult, Tier, Verdict};
use dedup_store::{Decision, Previous, Verification};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::time_text;

/// The verdict of a check or claim, with its details. Fields that do not apply are omitted.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct DecisionResponse<'a> {
    /// `first` (the key is accepted: do the work), `duplicate` (already done), `in_progress` (claimed, not yet completed) or `mismatch`
    /// (same key, different fingerprint). Depending on the request and the topic's policy, also `outside_window` (the message is older than
    /// the window, or the issued key has expired), `exhausted` (`max_attempts` reached) or `in_doubt` (the work failed or its
    /// lease expired under `on_failure: hold`).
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
    /// Token for completing, releasing or extending this claim. With `in_doubt`, it lets this request verify the key, but not do the work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim_token: Option<String>,
    /// In a granted claim: 32 hex digits that identify the topic, group and key, for an inbox table. `forget-all` changes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_id: Option<String>,
    /// With `key_id` or `inbox_receipt`: 0 until the first `forget-all` or deletion of the topic or group, and another 23-bit number
    /// after each. The numbers have no order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<i64>,
    /// In a duplicate: the `inbox_receipt` of the completion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inbox_receipt: Option<String>,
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
    /// When the key expires. Null if it never does, or while it is held.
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
    pub result: Option<ResultResponse>,
    /// When the stored result expires. If absent, the result is kept until the record is archived or expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result_expires_at: Option<String>,
    /// True if a result was supplied but is not returned: it was too large to store, is no longer stored, or does not fit in the batch
    /// response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result_omitted: Option<bool>,
    /// The previous attempt. For `exhausted` and `in_doubt`, the last attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<PreviousAttempt>,
    /// For `outside_window`: the time until which this message would have been accepted as `first`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_until: Option<String>,
    /// False if the topic has `mode: observe`, in which every request gets the verdict `first`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enforced: Option<bool>,
    /// With `mode: observe`: the verdict that `mode: enforce` would have returned, or `undecided`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub would_be: Option<&'static str>,
    /// Longest time to wait before retrying, in milliseconds. With `in_doubt`: the time until this request may verify the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<i64>,
}

/// How the previous attempt ended.
#[derive(Debug, Serialize, ToSchema)]
pub struct PreviousAttempt {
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
pub struct ResultResponse {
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

impl ResultResponse {
    /// Converts a stored result.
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

/// The inputs of a response besides the decision.
pub struct ResponseContext<'a> {
    /// False for a check.
    pub claim: bool,
    pub key: &'a str,
    pub request_id: RequestId,
    pub home: &'a str,
    pub served_by: &'a str,
    pub requested_lease_ms: i64,
    /// The fallback home that decided in place of the key's home, if any.
    pub decided_in: Option<&'a str>,
}

/// The `would_be` verdict of a request that could not be decided in observe mode.
pub const UNDECIDED: &str = "undecided";
/// The certainty of a fallback home's decision.
pub const PROVISIONAL: &str = "provisional";
const EXACT: &str = "exact";

impl<'a> DecisionResponse<'a> {
    /// Builds the response to a request that could not be decided in observe mode.
    pub fn undecided(context: ResponseContext<'a>) -> Self {
        Self {
            verdict: UNDECIDED,
            certainty: EXACT,
            tier: Tier::Warm.as_str(),
            home_region: context.home,
            served_by: context.served_by,
            key: context.key,
            request_id: context.request_id.into_string(),
            ..Self::default()
        }
    }

    /// Builds the response for a decision. The caller adds the claim token, which requires the secret.
    pub fn new(decision: &'a Decision, context: ResponseContext<'a>) -> Self {
        let record = &decision.record;
        let mut body = Self {
            verdict: decision.verdict.as_str(),
            certainty: if context.decided_in.is_some() { PROVISIONAL } else { EXACT },
            decided_in: context.decided_in,
            tier: decision.tier.as_str(),
            home_region: context.home,
            served_by: context.served_by,
            key: context.key,
            request_id: context.request_id.into_string(),
            first_seen_at: time_text(record.first_seen_ms),
            ..Self::default()
        };
        match decision.verdict {
            _ if decision.tier == Tier::Cold => body.set_archived_fields(decision),
            Verdict::Mismatch => {}
            Verdict::OutsideWindow => {
                body.first_seen_at = None;
                body.first_until = decision.first_until_ms.and_then(time_text);
            }
            _ => body.set_record_fields(decision, context.claim.then_some(context.requested_lease_ms)),
        }
        body
    }

    /// Sets the fields of an archived record. It has no fence, and only a time range for its first use. The exact time is kept only if
    /// the consumer completed the claim with an `inbox_receipt`.
    fn set_archived_fields(&mut self, decision: &Decision) {
        let record = &decision.record;
        self.first_seen_between = Some([time_text(record.first_seen_ms), time_text(record.ends_ms)]);
        self.first_seen_at.take_if(|_| record.inbox_receipt.is_none());
        if decision.verdict == Verdict::Duplicate {
            self.expires_at = Some(time_text(record.expires_ms));
            self.outcome = Some(record.outcome.as_str());
            self.inbox_receipt = record.inbox_receipt.map(|receipt| receipt.to_string());
            self.fingerprint_checked = Some(decision.fingerprint_checked);
            self.set_result(record);
        }
    }

    /// Sets the fields of a record that is not archived. `requested_lease_ms` is `None` for a check.
    fn set_record_fields(&mut self, decision: &'a Decision, requested_lease_ms: Option<i64>) {
        let record = &decision.record;
        let lease_left = || (record.ends_ms - decision.at_ms).max(0);
        self.fence = Some(record.fence.to_string());
        self.attempt = Some(record.attempt);
        self.expires_at = Some(time_text(record.expires_ms));
        match decision.verdict {
            _ if decision.has_lease() => {
                self.replayed = Some(decision.replayed);
                self.fingerprint_checked = decision.replayed.then_some(decision.fingerprint_checked);
                if let Some(lease_ms) = requested_lease_ms {
                    self.lease_expires_at = time_text(record.ends_ms);
                    self.lease_ms_left = Some(lease_left());
                    self.lease_cut = record.shortens_lease(lease_ms).then_some(true);
                }
                self.previous = decision.previous.as_deref().map(PreviousAttempt::new);
            }
            Verdict::Duplicate => {
                self.outcome = Some(record.outcome.as_str());
                self.completed_at = time_text(record.ends_ms);
                self.inbox_receipt = record.inbox_receipt.map(|receipt| receipt.to_string());
                self.fingerprint_checked = Some(decision.fingerprint_checked);
                self.set_result(record);
            }
            Verdict::InProgress => {
                self.owner = decision.owner.as_deref();
                self.fingerprint_checked = Some(decision.fingerprint_checked);
                self.lease_ms_left = Some(lease_left());
                self.retry_after_ms = Some(lease_left().clamp(1, 1000));
            }
            Verdict::InDoubt | Verdict::Exhausted => {
                self.fingerprint_checked = Some(decision.fingerprint_checked);
                self.previous = decision.previous.as_deref().map(PreviousAttempt::new);
                if let Some(Verification::DueIn(due_in_ms)) = decision.verification {
                    self.retry_after_ms = Some(due_in_ms);
                }
            }
            Verdict::First | Verdict::Mismatch | Verdict::OutsideWindow => {}
        }
    }

    /// Converts the response for observe mode, in which every verdict is `first`.
    ///
    /// Any other verdict gets the fields of a grant, where known, because the consumer may need them. `lease_ms` is `None` for a check.
    #[must_use]
    pub fn observed(self, lease_ms: Option<i64>) -> Self {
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
            lease_ms_left: lease_ms,
            enforced: Some(false),
            would_be,
            ..Self::default()
        }
    }

    fn set_result(&mut self, record: &Record) {
        match &record.result {
            Some(result) if result.omitted => self.result_omitted = Some(true),
            Some(result) => {
                self.result = Some(ResultResponse::new(result));
                self.result_expires_at = result.keep_until_ms.and_then(time_text);
            }
            None => {}
        }
    }
}

impl PreviousAttempt {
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
    /// Keys that a consumer must verify, or an operator must resolve.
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
    Full(Box<DecisionResponse<'a>>),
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
pub struct BatchResponse<'a> {
    /// One result per item, in request order.
    pub results: Vec<BatchItem<'a>>,
    /// Number of items per verdict.
    pub counts: Counts,
}
