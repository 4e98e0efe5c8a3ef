//! Error responses (RFC 9457) for invalid requests, and for those that got no verdict. Only this module maps errors to HTTP statuses.
//! `problem_pages.rs` explains each code at more length.

use std::borrow::Cow;

use actix_web::http::StatusCode;
use actix_web::http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use actix_web::{HttpResponse, HttpResponseBuilder, ResponseError};
use dedup_store::{Applied, Rejection, RejectionKind};
use serde_json::{Map, Value, json};

macro_rules! codes {
    ($($(#[$doc:meta])* $variant:ident = $code:literal, $status:literal, $title:literal;)+) => {
        /// Every problem code that the service can return.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Code { $($(#[$doc])* $variant),+ }

        impl Code {
            /// All codes.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];
            /// Returns the value of `code`, which is also the last segment of `type`.
            pub fn as_str(self) -> &'static str { match self { $(Self::$variant => $code),+ } }
            /// Returns the HTTP status.
            pub fn status(self) -> u16 { match self { $(Self::$variant => $status),+ } }
            /// Returns a one-line summary for people.
            pub fn title(self) -> &'static str { match self { $(Self::$variant => $title),+ } }
        }
    };
}

codes! {
    /// The body is not JSON or UTF-8, is nested too deeply, or has a duplicate field.
    MalformedRequest = "malformed-request", 400, "Malformed request";
    /// A field is missing, unknown, of the wrong type or out of range.
    InvalidField = "invalid-field", 400, "Invalid field";
    /// The bearer token is missing or invalid.
    Unauthenticated = "unauthenticated", 401, "Authentication required";
    /// The caller may not use the topic, or it does not exist.
    TopicNotPermitted = "topic-not-permitted", 403, "Topic access denied";
    /// The caller's role does not allow this request.
    RoleNotPermitted = "role-not-permitted", 403, "Insufficient role";
    /// Authentication is off, and the `Host` or `Origin` header is not an allowed one.
    ForeignHost = "foreign-host", 403, "Host or origin not allowed";
    /// The path does not exist.
    NotFound = "not-found", 404, "Not found";
    /// The topic does not exist.
    TopicNotFound = "topic-not-found", 404, "Topic not found";
    /// The state machine does not exist.
    MachineNotFound = "machine-not-found", 404, "State machine not found";
    /// The record does not exist, or is not in the state that the request needs.
    RecordNotFound = "record-not-found", 404, "Record not found";
    /// The consumer group has never used the topic.
    GroupNotFound = "group-not-found", 404, "Consumer group not found";
    /// No home has a forget job with this id.
    JobNotFound = "job-not-found", 404, "Job not found";
    /// The path does not support this method.
    MethodNotAllowed = "method-not-allowed", 405, "Method not allowed";
    /// The body did not arrive in time.
    RequestTimeout = "request-timeout", 408, "Request timeout";
    /// The claim token no longer holds the claim, for example because another consumer has taken over.
    LeaseLost = "lease-lost", 409, "Lease lost";
    /// The claim was already completed with a different outcome or result.
    AlreadyCompleted = "already-completed", 409, "Claim already completed with a different outcome or result";
    /// The topic may still have unexpired records.
    TopicInUse = "topic-in-use", 409, "Topic in use";
    /// An update omits `on_failure`, and would thereby remove the topic's `hold` policy.
    HoldOmitted = "hold-omitted", 409, "Update would remove the hold policy";
    /// An operator's action names a fence (the fencing token of one grant) that the key no longer has.
    FenceDiffers = "fence-differs", 409, "Key has changed";
    /// An operator's action on a held or running key names no fence.
    FenceRequired = "fence-required", 409, "Action needs the attempt's fence";
    /// An update would put a topic with `on_failure: hold` into observe mode.
    HoldEnforced = "hold-enforced", 409, "Update would stop enforcing the hold policy";
    /// An operator's action would let work run again that is in progress, in doubt or exhausted (out of attempts).
    UnfinishedClaims = "unfinished-claims", 409, "Action would free unfinished claims";
    /// Existing entities or events prevent the update or deletion of a state machine.
    MachineInUse = "machine-in-use", 409, "State machine in use";
    /// An update changes a topic's region, which would change how its keys are stored.
    RegionFixed = "region-fixed", 409, "Topic region cannot be changed";
    /// The topic stores only digests, so its records cannot be distinguished from those of other topics.
    KeysNotKept = "keys-not-kept", 409, "Topic does not store key text";
    /// The topic accepts any key, so it issues none.
    KeysNotIssued = "keys-not-issued", 409, "Topic does not issue keys";
    /// A job with this id exists with different parameters.
    JobDiffers = "job-differs", 409, "Job id already used with different parameters";
    /// `If-Match` names another version.
    VersionDiffers = "version-differs", 412, "Version mismatch";
    /// The batch has too many items.
    BatchTooLarge = "batch-too-large", 413, "Batch too large";
    /// The body is too large.
    PayloadTooLarge = "payload-too-large", 413, "Request body too large";
    /// The headers do not declare uncompressed UTF-8 JSON.
    UnsupportedMediaType = "unsupported-media-type", 415, "Unsupported media type";
    /// No home owns the key's region prefix.
    UnknownRegion = "unknown-region", 422, "Unknown region prefix";
    /// The topic accepts only keys that the service has issued for it, and this key is not one.
    TokenUnknown = "token-unknown", 422, "Key not issued for this topic";
    /// The window (how long a key is retained) is out of range.
    InvalidWindow = "invalid-window", 422, "Window out of range";
    /// The caller has exceeded its quota.
    QuotaExceeded = "quota-exceeded", 429, "Quota exceeded";
    /// The service has failed internally.
    Internal = "internal", 500, "Internal server error";
    /// A queue or buffer is full, or the deadline expired in a queue.
    Overloaded = "overloaded", 503, "Service overloaded";
    /// An open transaction has locked the key.
    KeyBusy = "key-busy", 503, "Key locked by an open transaction";
    /// The keys that verify bearer tokens cannot be fetched from their issuer.
    IssuerUnavailable = "issuer-unavailable", 503, "Token issuer unavailable";
    /// The home cannot be reached.
    HomeUnavailable = "home-unavailable", 503, "Home region unreachable";
    /// The home's database returned an error.
    StoreUnavailable = "store-unavailable", 503, "Home region database error";
    /// The request may or may not have been applied.
    ClaimOutcomeUnknown = "claim-outcome-unknown", 503, "Request outcome unknown";
}

/// The limit on the characters of a problem's texts, which may quote the request.
const TEXT_CHARS_MAX: usize = 1000;

/// Replaces the middle of a text that has more than `chars_max` characters with an ellipsis.
pub fn excerpt(text: &str, chars_max: usize) -> Cow<'_, str> {
    let offsets = || text.char_indices().map(|(offset, _)| offset);
    match (offsets().nth(chars_max / 2), offsets().nth_back(chars_max / 2)) {
        (Some(head_end), Some(tail_start)) if head_end < tail_start => format!("{}…{}", &text[..head_end], &text[tail_start..]).into(),
        _ => text.into(),
    }
}

/// An error response, with details that help the caller fix the error.
#[derive(Debug, Clone)]
pub struct Problem {
    /// The kind of error.
    pub code: Code,
    /// An explanation for people.
    pub detail: String,
    /// Additional fields of the JSON object.
    pub extensions: Map<String, Value>,
}

impl Problem {
    /// Creates a problem without additional fields.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self { code, detail: excerpt(&detail.into(), TEXT_CHARS_MAX).into_owned(), extensions: Map::new() }
    }

    /// Returns the problem for an invalid field. `pointer` is a JSON pointer into the body, or into the item of a batch.
    pub fn field(pointer: &str, detail: impl std::fmt::Display) -> Self {
        let name = pointer.trim_start_matches('/');
        Self::new(Code::InvalidField, format!("{name} {detail}")).with("pointer", pointer)
    }

    /// Returns the problem for a number that is out of range.
    pub fn range(pointer: &str, min: i64, max: i64) -> Self {
        Self::field(pointer, format_args!("must be between {min} and {max}")).with("min", min).with("max", max)
    }

    /// Attributes the problem to another field, by replacing the pointer and the field name in `detail`.
    pub fn at(mut self, pointer: &str) -> Self {
        let name = |pointer: &str| pointer.trim_start_matches('/').to_owned();
        let old_name = self.extensions.get("pointer").and_then(Value::as_str).map(name).unwrap_or_default();
        if let Some(rest) = self.detail.strip_prefix(&old_name) {
            self.detail = name(pointer) + rest;
        }
        self.with("pointer", pointer)
    }

    /// If the problem is a missing topic or machine, adds an example request that creates it.
    pub fn with_create_hint(mut self, name: &str) -> Self {
        let put = match self.code {
            Code::TopicNotFound => format!("PUT /v1/topics/{name} {{\"window_ms\":86400000}}"),
            Code::MachineNotFound => format!(
                "PUT /v1/machines/{name} {{\"initial\":\"new\",\"final\":[\"done\"],\"transitions\":{{\"new\":{{\"finish\":\"done\"}}}},\"window_ms\":86400000}}"
            ),
            _ => return self,
        };
        self.detail = format!("{}; create it first: {put}", self.detail);
        self.with("put", put)
    }

    /// Adds a field to the JSON object.
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        let value = match value.into() {
            Value::String(text) => excerpt(&text, TEXT_CHARS_MAX).into(),
            other => other,
        };
        self.extensions.insert(name.to_owned(), value);
        self
    }

    /// Converts the store's error for a request without a verdict. With `claim-outcome-unknown`, the request may have been applied.
    pub fn from_rejection(rejection: Rejection) -> Self {
        let (code, detail, retry_after_ms) = match rejection.kind {
            RejectionKind::Overloaded => {
                (Code::Overloaded, "the queue for the home region is full, or the deadline expired while the request was queued", 200)
            }
            RejectionKind::KeyBusy => (
                Code::KeyBusy,
                "an open transaction has locked this key or entity, or its topic or state machine is being changed; retry shortly",
                100,
            ),
            RejectionKind::HomeUnavailable | RejectionKind::NotHere => {
                (Code::HomeUnavailable, "the key's home region is unreachable or suspended; retry when it has recovered", 500)
            }
            RejectionKind::StoreUnavailable => {
                (Code::StoreUnavailable, "the home region's database returned an error; see the service log", 1000)
            }
            RejectionKind::OutcomeUnknown => (
                Code::ClaimOutcomeUnknown,
                "the database's response was lost; retry the same request, with the same request_id if any",
                200,
            ),
            RejectionKind::TopicUnknown => (Code::TopicNotFound, "the topic or state machine does not exist in the home region", 1000),
            RejectionKind::KeyNotIssued => {
                let detail = "the topic accepts only issued keys, and this key was not issued for it or is no longer valid";
                return Self::new(Code::TokenUnknown, detail).with("pointer", "/key");
            }
            RejectionKind::EventUnknown => return Self::field("/event", "is not defined in the state machine"),
            RejectionKind::EventAhead => return Self::field("/occurred_at", "is more than a day ahead of the home region's clock"),
        };
        let problem = Self::new(code, detail);
        if code == Code::TopicNotFound {
            return problem;
        }
        let retry = if rejection.applied == Applied::Unknown { "same_request_id" } else { "any" };
        problem.with("applied", rejection.applied.as_str()).with("retry", retry).with("retry_after_ms", retry_after_ms)
    }

    /// Returns the response body.
    pub fn to_json(&self) -> Value {
        let mut object = json!({
            "type": format!("/problems/{}", self.code.as_str()),
            "code": self.code.as_str(),
            "title": self.code.title(),
            "status": self.code.status(),
            "detail": self.detail,
        });
        if let Value::Object(members) = &mut object {
            members.extend(self.extensions.clone());
        }
        object
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.code.as_str(), self.detail)
    }
}

impl ResponseError for Problem {
    fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(self.code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    fn error_response(&self) -> HttpResponse {
        let mut response = HttpResponseBuilder::new(self.status_code());
        response.insert_header((CONTENT_TYPE, "application/problem+json"));
        if self.code == Code::Unauthenticated {
            response.insert_header((WWW_AUTHENTICATE, "Bearer"));
        }
        if let Some(allow) = self.extensions.get("allow").and_then(Value::as_str) {
            response.insert_header((ALLOW, allow));
        }
        if let Some(ms) = self.extensions.get("retry_after_ms").and_then(Value::as_u64) {
            response.insert_header((RETRY_AFTER, ms.div_ceil(1000).to_string()));
        }
        if self.code == Code::QuotaExceeded {
            let member = |name: &str| self.extensions.get(name).map(ToString::to_string).unwrap_or_default();
            let seconds = self.extensions.get("retry_after_ms").and_then(Value::as_u64).unwrap_or(0).div_ceil(1000);
            response.insert_header(("ratelimit-policy", format!("{};q={};w=1", member("quota"), member("max"))));
            response.insert_header(("ratelimit", format!("{};r={};t={seconds}", member("quota"), member("left"))));
        }
        response.body(self.to_json().to_string())
    }
}
