//! The decision on a check or claim. Each verdict is a variant, so the compiler reports any that the caller does not handle.

use std::time::Duration;

use crate::{Advice, Answer, Verdict, broker};

/// The result of a check or claim: either the key was granted, or the reason why it was not.
///
/// ```no_run
/// # async fn handle(client: dedup_client::Client) -> Result<(), dedup_client::Error> {
/// use dedup_client::{CheckRequest, Decision, Refusal};
///
/// match client.check("emails", &CheckRequest::new("eu:mail-7")).await? {
///     Decision::First(_) => { /* send it */ }
///     Decision::Refused(Refusal::Duplicate(_)) => { /* it was sent */ }
///     Decision::Refused(other) => { /* follow other.advice() */ }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq)]
#[must_use = "do the work only if the decision is `First`"]
pub enum Decision<F = Box<Answer>> {
    /// The key was granted, so do the work. For a claim, this contains a [`Grant`].
    First(F),
    /// The key was not granted, so do not do the work.
    Refused(Refusal),
}

impl<F: AsRef<Answer>> Decision<F> {
    /// Returns the service's full response.
    #[must_use]
    pub fn answer(&self) -> &Answer {
        match self {
            Self::First(first) => first.as_ref(),
            Self::Refused(rejection) => rejection.answer(),
        }
    }
}

/// A granted claim. Do the work, then complete or release the claim with its token.
#[derive(Clone, Debug, PartialEq)]
pub struct Grant {
    /// The token that completes, releases or extends the claim.
    pub claim_token: String,
    /// The service's full response.
    pub answer: Box<Answer>,
}

impl Grant {
    /// Returns the fencing token, which increases with each new owner and sorts as text. Make your stores reject an older one.
    #[must_use]
    pub fn fence(&self) -> Option<&str> {
        self.answer.fence.as_deref()
    }
}

impl AsRef<Answer> for Grant {
    fn as_ref(&self) -> &Answer {
        &self.answer
    }
}

/// The reason why a key was not granted.
#[derive(Clone, Debug, PartialEq)]
#[must_use = "check this to decide whether to acknowledge the message"]
pub enum Refusal {
    /// The key is already completed. [`Answer::result`] contains the stored result, if there is one.
    Duplicate(Box<Answer>),
    /// Another worker holds the claim. Do not acknowledge the message: if that worker crashes, its redelivery retries the work.
    InProgress(Box<Answer>),
    /// The key is stored with a different fingerprint (the caller's hash of the payload).
    Mismatch(Box<Answer>),
    /// An earlier attempt may or may not have had an effect, and the topic holds the key until it is verified or resolved.
    InDoubt(Box<Answer>),
    /// The key has used all attempts that the topic's `max_attempts` allows.
    Exhausted(Box<Answer>),
    /// The message is older than the window, so its key may have been processed and expired.
    OutsideWindow(Box<Answer>),
    /// A verdict that this client version does not know, or a granted claim without a token. Treat it as in progress.
    Other(Box<Answer>),
}

impl Refusal {
    fn new(response: Box<Answer>) -> Self {
        match response.verdict {
            Verdict::Duplicate => Self::Duplicate(response),
            Verdict::InProgress => Self::InProgress(response),
            Verdict::Mismatch => Self::Mismatch(response),
            Verdict::InDoubt => Self::InDoubt(response),
            Verdict::Exhausted => Self::Exhausted(response),
            Verdict::OutsideWindow => Self::OutsideWindow(response),
            Verdict::First | Verdict::Other(_) => Self::Other(response),
        }
    }

    /// Returns the service's full response.
    #[must_use]
    pub fn answer(&self) -> &Answer {
        match self {
            Self::Duplicate(response)
            | Self::InProgress(response)
            | Self::Mismatch(response)
            | Self::InDoubt(response)
            | Self::Exhausted(response)
            | Self::OutsideWindow(response)
            | Self::Other(response) => response,
        }
    }

    /// Returns what to do with the message.
    pub fn advice(&self) -> Advice {
        broker::for_rejection(self)
    }

    /// Returns how long to wait before a retry: the service's `retry_after_ms`, but at most 1 s.
    #[must_use]
    pub fn retry_after(&self) -> Duration {
        // For a key in doubt, the service returns the time until it may be verified, but an operator can resolve it much sooner.
        self.answer().retry_after_ms.map_or(broker::DEFAULT_RETRY_DELAY, Duration::from_millis).min(broker::DEFAULT_RETRY_DELAY)
    }
}

/// Converts the response to a check, such as a batch item.
impl From<Answer> for Decision {
    fn from(response: Answer) -> Self {
        let response = Box::new(response);
        if response.is_first() { Self::First(response) } else { Self::Refused(Refusal::new(response)) }
    }
}

/// Converts the response to a claim, such as a batch item.
impl From<Answer> for Decision<Grant> {
    fn from(response: Answer) -> Self {
        match response.claim_token.clone() {
            Some(claim_token) if response.is_first() => Self::First(Grant { claim_token, answer: Box::new(response) }),
            _ => Self::Refused(Refusal::new(Box::new(response))),
        }
    }
}
