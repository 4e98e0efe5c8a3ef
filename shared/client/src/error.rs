//! What a call can end with instead of an answer.

use std::time::Duration;

use crate::{Advice, Applied, Problem, broker};

/// Shorthand for results of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// What a call can end with instead of an answer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No reply arrived (refused, cut, too slow). Whether the call was applied is unknown; ask again with the same request id.
    #[error("no response from the service")]
    Http(#[from] reqwest::Error),
    /// The service replied that it cannot or will not do this.
    #[error("the service returned {}: {}", .0.status, .0.code)]
    Problem(Box<Problem>),
    /// A reply arrived that cannot be understood.
    #[error("invalid response: {0}")]
    Decode(String),
    /// The call cannot be made with these arguments; nothing was sent.
    #[error("invalid argument: {0}")]
    Argument(String),
}

impl Error {
    /// The problem, if the service sent one.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Problem(problem) => Some(problem),
            _ => None,
        }
    }

    /// The problem's code (`lease-lost`, `home-unavailable`, …), if the service sent one.
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        self.problem().map(|problem| problem.code.as_str())
    }

    /// Whether the service, or a gateway in front of it, rejected the bearer token with 401.
    #[must_use]
    pub fn is_unauthenticated(&self) -> bool {
        self.problem().is_some_and(|problem| problem.status == 401)
    }

    /// Whether the call may have changed something all the same. Ask again with the same request id to know.
    #[must_use]
    pub fn may_be_applied(&self) -> bool {
        match self {
            Self::Http(error) => !error.is_connect(),
            Self::Problem(problem) => match problem.applied {
                Some(Applied::No) => false,
                Some(Applied::Unknown) => true,
                _ => problem.status >= 500,
            },
            Self::Decode(_) => true,
            Self::Argument(_) => false,
        }
    }

    /// What to tell the broker of the message that the call was about.
    pub fn advice(&self) -> Advice {
        broker::of_error(self)
    }

    /// When to ask again, if the service said so.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        self.problem()?.retry_after_ms.map(Duration::from_millis)
    }
}
