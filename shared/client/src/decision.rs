//! What the service decided of a question: a variant for each verdict, so that the compiler names the one that was forgotten.

use std::time::Duration;

use crate::{Advice, Answer, Verdict, broker};

/// The answer to a question: the work is yours, or why it is not.
///
/// ```no_run
/// # async fn handle(client: dedup_client::Client) -> Result<(), dedup_client::Error> {
/// use dedup_client::{CheckRequest, Decision, Refusal};
///
/// match client.check("emails", &CheckRequest::new("eu:mail-7")).await? {
///     Decision::First(_) => { /* send it */ }
///     Decision::Refused(Refusal::Duplicate(_)) => { /* it was sent */ }
///     Decision::Refused(other) => { /* what to tell the broker is in other.advice() */ }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq)]
#[must_use = "do the work only if the decision is `First`"]
pub enum Decision<F = Box<Answer>> {
    /// Nobody handled the key: it is yours. A claim gives a [`Grant`].
    First(F),
    /// It is not yours.
    Refused(Refusal),
}

impl<F: AsRef<Answer>> Decision<F> {
    /// All that was said.
    #[must_use]
    pub fn answer(&self) -> &Answer {
        match self {
            Self::First(first) => first.as_ref(),
            Self::Refused(refusal) => refusal.answer(),
        }
    }
}

/// A claim that was granted: work, then complete or release it by its token.
#[derive(Clone, Debug, PartialEq)]
pub struct Grant {
    /// Completes, releases or extends the claim.
    pub claim_token: String,
    /// Everything else that was said.
    pub answer: Box<Answer>,
}

impl Grant {
    /// Rises with every change of owner and sorts as text: let other stores refuse an older one.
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

/// Why the work is not yours.
#[derive(Clone, Debug, PartialEq)]
#[must_use = "check this to decide whether to acknowledge the message"]
pub enum Refusal {
    /// It was done; [`Answer::result`] is what it ended with, if that was kept.
    Duplicate(Box<Answer>),
    /// Somebody is at it. If they die, this message is the one that redoes the work: never acknowledge it.
    InProgress(Box<Answer>),
    /// The same key came with another payload.
    Mismatch(Box<Answer>),
    /// Its owner died at work, and the topic wants a person to say what became of it.
    InDoubt(Box<Answer>),
    /// It failed as often as the topic allows.
    Exhausted(Box<Answer>),
    /// The message is so old that it may have been handled and forgotten.
    OutsideWindow(Box<Answer>),
    /// A word that this version does not know, or a claim without its token. Treat it as in progress.
    Other(Box<Answer>),
}

impl Refusal {
    fn new(answer: Box<Answer>) -> Self {
        match answer.verdict {
            Verdict::Duplicate => Self::Duplicate(answer),
            Verdict::InProgress => Self::InProgress(answer),
            Verdict::Mismatch => Self::Mismatch(answer),
            Verdict::InDoubt => Self::InDoubt(answer),
            Verdict::Exhausted => Self::Exhausted(answer),
            Verdict::OutsideWindow => Self::OutsideWindow(answer),
            Verdict::First | Verdict::Other(_) => Self::Other(answer),
        }
    }

    /// All that was said.
    #[must_use]
    pub fn answer(&self) -> &Answer {
        match self {
            Self::Duplicate(answer)
            | Self::InProgress(answer)
            | Self::Mismatch(answer)
            | Self::InDoubt(answer)
            | Self::Exhausted(answer)
            | Self::OutsideWindow(answer)
            | Self::Other(answer) => answer,
        }
    }

    /// What to tell the broker.
    pub fn advice(&self) -> Advice {
        broker::of_refusal(self)
    }

    /// When to ask again, if the message is held.
    #[must_use]
    pub fn retry_after(&self) -> Duration {
        self.answer().retry_after_ms.map_or(broker::HOLD, Duration::from_millis)
    }
}

/// As a check was answered, in a batch too.
impl From<Answer> for Decision {
    fn from(answer: Answer) -> Self {
        let answer = Box::new(answer);
        if answer.is_first() { Self::First(answer) } else { Self::Refused(Refusal::new(answer)) }
    }
}

/// As a claim was answered, in a batch too.
impl From<Answer> for Decision<Grant> {
    fn from(answer: Answer) -> Self {
        match answer.claim_token.clone() {
            Some(claim_token) if answer.is_first() => Self::First(Grant { claim_token, answer: Box::new(answer) }),
            _ => Self::Refused(Refusal::new(Box::new(answer))),
        }
    }
}
