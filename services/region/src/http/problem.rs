//! Problems (RFC 9457): callers' mistakes and "cannot decide". The one place that picks an HTTP status or a code.

use actix_web::http::StatusCode;
use actix_web::http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use actix_web::{HttpResponse, HttpResponseBuilder, ResponseError};
use dedup_store::{Applied, Rejection, RejectionKind};
use serde_json::{Map, Value, json};

macro_rules! codes {
    ($($(#[$doc:meta])* $variant:ident = $code:literal, $status:literal, $title:literal;)+) => {
        /// Every problem the service can answer with.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Code { $($(#[$doc])* $variant),+ }

        impl Code {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];
            /// The word: `code` and the end of `type`.
            pub fn as_str(self) -> &'static str { match self { $(Self::$variant => $code),+ } }
            /// The HTTP status.
            pub fn status(self) -> u16 { match self { $(Self::$variant => $status),+ } }
            /// One line for people.
            pub fn title(self) -> &'static str { match self { $(Self::$variant => $title),+ } }
        }
    };
}

codes! {
    /// Not JSON, not UTF-8, too deep, a repeated member.
    MalformedRequest = "malformed-request", 400, "Malformed request";
    /// A field is missing, unknown, of the wrong type or out of range.
    InvalidField = "invalid-field", 400, "Invalid field";
    /// No or wrong bearer token.
    Unauthenticated = "unauthenticated", 401, "Authentication required";
    /// The topic is not granted, or does not exist.
    TopicNotPermitted = "topic-not-permitted", 403, "Topic access denied";
    /// The role does not include this call.
    RoleNotPermitted = "role-not-permitted", 403, "Insufficient role";
    /// `Host` or `Origin` of a stranger, and no callers are configured.
    ForeignHost = "foreign-host", 403, "Host or origin not allowed";
    /// No such path.
    NotFound = "not-found", 404, "Not found";
    /// No such topic.
    TopicNotFound = "topic-not-found", 404, "Topic not found";
    /// No such machine.
    MachineNotFound = "machine-not-found", 404, "State machine not found";
    /// No such record, or not in the state the call needs.
    RecordNotFound = "record-not-found", 404, "Record not found";
    /// The consumer group has never used the topic.
    GroupNotFound = "group-not-found", 404, "Consumer group not found";
    /// No home has such a job.
    JobNotFound = "job-not-found", 404, "Job not found";
    /// The path exists, the method does not.
    MethodNotAllowed = "method-not-allowed", 405, "Method not allowed";
    /// The body came too slowly.
    RequestTimeout = "request-timeout", 408, "Request timeout";
    /// The fence is not the current one.
    LeaseLost = "lease-lost", 409, "Lease lost";
    /// Completed before with another outcome or result.
    AlreadyCompleted = "already-completed", 409, "Claim already completed with a different outcome or result";
    /// Records of the topic may still live.
    TopicInUse = "topic-in-use", 409, "Topic in use";
    /// An update omits a topic's hold policy.
    HoldOmitted = "hold-omitted", 409, "Update would remove the hold policy";
    /// An operator's action names a fence that the key no longer has.
    FenceDiffers = "fence-differs", 409, "Key has changed";
    /// An operator's action would free work that is running or held.
    UnfinishedClaims = "unfinished-claims", 409, "Action would free unfinished claims";
    /// Entities are where the change leaves none, or live at all.
    MachineInUse = "machine-in-use", 409, "State machine in use";
    /// Keys would be other keys.
    RegionFixed = "region-fixed", 409, "Topic region cannot be changed";
    /// Its records cannot be told from those of other topics.
    KeysNotKept = "keys-not-kept", 409, "Topic does not store key text";
    /// It takes any key.
    KeysNotIssued = "keys-not-issued", 409, "Topic does not issue keys";
    /// A job of this id forgets other records.
    JobDiffers = "job-differs", 409, "Job id already used with different parameters";
    /// `If-Match` names another version.
    VersionDiffers = "version-differs", 412, "Version mismatch";
    /// Too many items.
    BatchTooLarge = "batch-too-large", 413, "Batch too large";
    /// Too many bytes.
    PayloadTooLarge = "payload-too-large", 413, "Request body too large";
    /// Not JSON by its own word.
    UnsupportedMediaType = "unsupported-media-type", 415, "Unsupported media type";
    /// No home owns the prefix.
    UnknownRegion = "unknown-region", 422, "Unknown region prefix";
    /// The topic takes issued keys only.
    TokenUnknown = "token-unknown", 422, "Key not issued for this topic";
    /// The window is out of range.
    InvalidWindow = "invalid-window", 422, "Window out of range";
    /// The caller asks more than it may.
    QuotaExceeded = "quota-exceeded", 429, "Quota exceeded";
    /// A fault of the service.
    Internal = "internal", 500, "Internal server error";
    /// The queue of the home is full.
    Overloaded = "overloaded", 503, "Service overloaded";
    /// Somebody's open transaction holds the key.
    KeyBusy = "key-busy", 503, "Key locked by an open transaction";
    /// The keys that callers' tokens are verified with cannot be fetched.
    IssuerUnavailable = "issuer-unavailable", 503, "Token issuer unavailable";
    /// The home cannot be reached.
    HomeUnavailable = "home-unavailable", 503, "Home region unreachable";
    /// The home answered with an error.
    StoreUnavailable = "store-unavailable", 503, "Home region database error";
    /// The outcome is not known.
    ClaimOutcomeUnknown = "claim-outcome-unknown", 503, "Request outcome unknown";
}

/// One problem, with what helps to mend it.
#[derive(Debug, Clone)]
pub struct Problem {
    /// What.
    pub code: Code,
    /// What exactly, for people.
    pub detail: String,
    /// More members of the JSON object.
    pub more: Map<String, Value>,
}

impl Problem {
    /// A problem with an explanation.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self { code, detail: detail.into(), more: Map::new() }
    }

    /// A field that is not valid; `pointer` is a JSON pointer into the body (or the item, in a batch).
    pub fn field(pointer: &str, detail: impl std::fmt::Display) -> Self {
        let name = pointer.trim_start_matches('/');
        Self::new(Code::InvalidField, format!("{name} {detail}")).with("pointer", pointer)
    }

    /// A number out of range.
    pub fn range(pointer: &str, min: i64, max: i64) -> Self {
        Self::field(pointer, format_args!("must be between {min} and {max}")).with("min", min).with("max", max)
    }

    /// The same mistake in another field, by its name.
    pub fn at(mut self, pointer: &str) -> Self {
        let name = |pointer: &str| pointer.trim_start_matches('/').to_owned();
        let was = self.more.get("pointer").and_then(Value::as_str).map(name).unwrap_or_default();
        if let Some(rest) = self.detail.strip_prefix(&was) {
            self.detail = name(pointer) + rest;
        }
        self.with("pointer", pointer)
    }

    /// Of a topic or machine that is missing where one is needed: how to create it.
    pub fn create_first(mut self, name: &str) -> Self {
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

    /// Adds a member.
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.more.insert(name.to_owned(), value.into());
        self
    }

    /// Converts a rejection from the store. With `claim-outcome-unknown` the request may have been applied; otherwise it was not.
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

    /// The JSON object.
    pub fn to_json(&self) -> Value {
        let mut object = json!({
            "type": format!("/problems/{}", self.code.as_str()),
            "code": self.code.as_str(),
            "title": self.code.title(),
            "status": self.code.status(),
            "detail": self.detail,
        });
        if let Value::Object(members) = &mut object {
            members.extend(self.more.clone());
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
        if let Some(allow) = self.more.get("allow").and_then(Value::as_str) {
            response.insert_header((ALLOW, allow));
        }
        if let Some(ms) = self.more.get("retry_after_ms").and_then(Value::as_u64) {
            response.insert_header((RETRY_AFTER, ms.div_ceil(1000).to_string()));
        }
        if self.code == Code::QuotaExceeded {
            let member = |name: &str| self.more.get(name).map(ToString::to_string).unwrap_or_default();
            let seconds = self.more.get("retry_after_ms").and_then(Value::as_u64).unwrap_or(0).div_ceil(1000);
            response.insert_header(("ratelimit-policy", format!("{};q={};w=1", member("quota"), member("max"))));
            response.insert_header(("ratelimit", format!("{};r={};t={seconds}", member("quota"), member("left"))));
        }
        response.body(self.to_json().to_string())
    }
}
