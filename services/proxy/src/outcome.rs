//! Request outcomes, which label the metrics, and the proxy's own error codes.

use dedup_client::idempotency::Reason;

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// Passed through, because it had no idempotency key or its HTTP method is not deduplicated.
    Plain,
    /// The backend responded, and the dedup service recorded the claim as completed.
    Done,
    /// The backend's response released the key, so a retry is forwarded too.
    Released,
    /// The backend responded to a webhook with 502 or 504, so the work may still be running behind a gateway.
    Unknown,
    /// The backend responded, but the dedup service rejected the completion or did not confirm it in time.
    Unrecorded,
    /// The service gave no verdict, and the request was forwarded anyway.
    Passed,
    /// The stored response was replayed.
    Replayed,
    /// The proxy rejected the request, or got no response from the backend.
    Rejected(Reason),
}

const fn reason(code: &'static str, status: u16, title: &'static str) -> Reason {
    Reason { code, status, title }
}

pub const BAD_TARGET: Reason = reason("bad-target", 400, "The request path cannot be forwarded");
pub const SLOW_BODY: Reason = reason("slow-body", 408, "Timed out reading the request body");
/// Nothing was sent to the backend.
pub const BACKEND_UNREACHABLE: Reason = reason("backend-unreachable", 502, "The backend cannot be reached");
/// The request may have reached the backend.
pub const BACKEND_LOST: Reason = reason("backend-lost", 502, "The connection to the backend was lost");
pub const BACKEND_SILENT: Reason = reason("backend-silent", 504, "The backend did not respond in time");
pub const OVERLOADED: Reason = reason("overloaded", 503, "Too many requests are in progress");

/// The error codes that the proxy adds to those that it shares with the client library's HTTP middlewares.
const PROXY_REASONS: [Reason; 6] = [BAD_TARGET, SLOW_BODY, BACKEND_UNREACHABLE, BACKEND_LOST, BACKEND_SILENT, OVERLOADED];

impl Outcome {
    /// Returns every possible outcome.
    pub fn all() -> impl Iterator<Item = Self> {
        let reasons = Reason::ALL.iter().copied().chain(PROXY_REASONS).map(Self::Rejected);
        [Self::Plain, Self::Done, Self::Released, Self::Unknown, Self::Unrecorded, Self::Passed, Self::Replayed].into_iter().chain(reasons)
    }

    /// Returns the value of the `outcome` label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Done => "done",
            Self::Released => "released",
            Self::Unknown => "unknown",
            Self::Unrecorded => "unrecorded",
            Self::Passed => "passed",
            Self::Replayed => "replayed",
            Self::Rejected(reason) => reason.code,
        }
    }
}
