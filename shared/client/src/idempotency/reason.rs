//! The error codes that `dedup proxy` and the `Idempotency-Key` middlewares return to an application's HTTP clients.

/// The reason why a request gets an error response (RFC 9457) instead of the application's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Reason {
    /// The stable error code to match on.
    pub code: &'static str,
    /// HTTP status.
    pub status: u16,
    /// A short, human-readable summary.
    pub title: &'static str,
}

macro_rules! reasons {
    ($($name:ident = $code:literal, $status:literal, $title:literal;)+) => {
        impl Reason {
            /// All reasons that this module defines. An integration may define more.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            $(
                #[doc = $title]
                pub const $name: Self = Self { code: $code, status: $status, title: $title };
            )+
        }
    };
}

reasons! {
    KEY_MISSING = "key-missing", 400, "Idempotency-Key is missing";
    KEY_INVALID = "key-invalid", 400, "Idempotency-Key is not valid";
    CALLER_MISSING = "caller-missing", 400, "The request does not identify its caller";
    BROKEN_BODY = "broken-body", 400, "The request body is incomplete";
    ENCODING_NOT_ACCEPTED = "encoding-not-accepted", 406, "The stored response has an encoding that the request does not accept";
    IN_PROGRESS = "in-progress", 409, "A request is outstanding for this Idempotency-Key";
    IN_DOUBT = "in-doubt", 409, "The outcome of the first request is unknown";
    ANSWER_NOT_KEPT = "answer-not-kept", 410, "The request was already processed, but its response is not stored";
    BODY_TOO_LARGE = "body-too-large", 413, "The request body is too large";
    KEY_REUSED = "key-reused", 422, "Idempotency-Key is already used";
    EXHAUSTED = "exhausted", 422, "Idempotency-Key cannot be used any more";
    INTERNAL = "internal", 500, "Internal error";
    SERVICE_AWAY = "service-away", 503, "The request could not be processed; retry later";
}

impl Reason {
    /// Replaces a title that names `Idempotency-Key`, which webhook deliveries do not have.
    pub(super) fn webhook_title(self) -> &'static str {
        match self {
            Self::KEY_MISSING => "The delivery id is missing",
            Self::KEY_INVALID => "The delivery id is not valid",
            Self::IN_PROGRESS => "A request is outstanding for this delivery id",
            Self::KEY_REUSED => "The delivery id is already used",
            Self::EXHAUSTED => "The delivery id cannot be used any more",
            _ => self.title,
        }
    }
}
