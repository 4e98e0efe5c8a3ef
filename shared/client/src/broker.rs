//! Maps every verdict and error to advice for the message broker.

use std::time::Duration;

use crate::{End, Error, EventAnswer, EventVerdict, Problem, Processed, Refusal};

/// The delay before a message is redelivered or a request is retried, if the service suggests none.
pub(crate) const DEFAULT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// What a consumer should do with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "pass this advice to the broker"]
pub enum Advice {
    /// The message is processed. Acknowledge it or commit its offset.
    Ack,
    /// Have the message redelivered after this delay: requeue it or pause the partition. Do not acknowledge it or commit its offset.
    Hold(Duration),
    /// A retry cannot help. Move the message to a dead-letter queue, raise an alert, then acknowledge it.
    DeadLetter,
    /// The consumer's code, token or configuration is wrong. Stop consuming and raise an alert, without acknowledging the message.
    Stop,
}

/// Returns the advice for any result of [`process_once`](crate::Client::process_once), including an error.
impl<E> From<&Result<Processed<E>, Error>> for Advice {
    fn from(result: &Result<Processed<E>, Error>) -> Self {
        match result {
            Ok(Processed::Done(End::Succeeded(_))) => Self::Ack,
            Ok(Processed::Done(End::Failed(_))) => Self::DeadLetter,
            Ok(Processed::Released(_) | Processed::Lost) => Self::Hold(DEFAULT_RETRY_DELAY),
            Ok(Processed::Refused(rejection)) => rejection.advice(),
            Err(error) => error.advice(),
        }
    }
}

pub(crate) fn for_rejection(rejection: &Refusal) -> Advice {
    match rejection {
        // The worker that recorded the failure may have crashed before it dead-lettered the message. A second copy in the dead-letter queue
        // is harmless.
        Refusal::Duplicate(response) if response.outcome == Some(crate::Outcome::Failed) => Advice::DeadLetter,
        Refusal::Duplicate(_) => Advice::Ack,
        Refusal::Mismatch(_) | Refusal::OutsideWindow(_) | Refusal::Exhausted(_) => Advice::DeadLetter,
        // Never acknowledge a message unless its work is known to be done.
        Refusal::InProgress(_) | Refusal::InDoubt(_) | Refusal::Other(_) => Advice::Hold(rejection.retry_after()),
    }
}

pub(crate) fn for_event(response: &EventAnswer) -> Advice {
    match response.verdict {
        EventVerdict::Applied | EventVerdict::Duplicate | EventVerdict::Skipped => Advice::Ack,
        EventVerdict::Mismatch | EventVerdict::Stale => Advice::DeadLetter,
        // A state machine may reject an event only because it arrived before an earlier one. After a version conflict, the consumer must
        // reread the state.
        EventVerdict::InProgress | EventVerdict::Rejected | EventVerdict::Conflict | EventVerdict::Other(_) => {
            Advice::Hold(response.retry_after_ms.map_or(DEFAULT_RETRY_DELAY, Duration::from_millis))
        }
    }
}

pub(crate) fn for_error(error: &Error) -> Advice {
    match error {
        Error::Problem(problem) => for_problem(problem),
        Error::Http(_) | Error::Decode(_) => Advice::Hold(DEFAULT_RETRY_DELAY),
        Error::Argument(_) => Advice::Stop,
    }
}

fn for_problem(problem: &Problem) -> Advice {
    match problem.code.as_str() {
        "already-completed" => Advice::Ack,
        "lease-lost" => Advice::Hold(DEFAULT_RETRY_DELAY),
        "unknown-region" | "token-unknown" => Advice::DeadLetter,
        "invalid-field" if matches!(problem.pointer.as_deref(), Some("/key" | "/fingerprint" | "/sent_at")) => Advice::DeadLetter,
        _ if problem.may_retry() => Advice::Hold(problem.retry_after_ms.map_or(DEFAULT_RETRY_DELAY, Duration::from_millis)),
        _ => Advice::Stop,
    }
}
