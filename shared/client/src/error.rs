//! The errors of a call.

use std::time::Duration;

use crate::{Advice, Applied, Problem, broker};

/// Shorthand for results of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The error of a failed call.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A connection failure or timeout. The call may have been applied; retry with the same request id.
    #[error("no response from the service")]
    Http(#[from] reqwest::Error),
    /// The service, or a proxy in front of it, returned an error status.
    #[error("the service returned {}: {}", .0.status, .0.code)]
    Problem(Box<Problem>),
    /// The response could not be decoded or does not match the request.
    #[error("invalid response: {0}")]
    Decode(String),
    /// An argument is invalid. No request was sent.
    #[error("invalid argument: {0}")]
    Argument(String),
}

impl Error {
    /// Returns the problem details, if the response had an error status.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Problem(problem) => Some(problem),
            _ => None,
        }
    }

    /// Returns the problem's code, such as `lease-lost` or `home-unavailable`, if the response had an error status.
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        self.problem().map(|problem| problem.code.as_str())
    }

    /// Whether the service, or a gateway in front of it, rejected the bearer token with 401.
    #[must_use]
    pub fn is_unauthenticated(&self) -> bool {
        self.problem().is_some_and(|problem| problem.status == 401)
    }

    /// Whether the error status came from a proxy in front of the service. Even a 404 can then be temporary, as during a deploy.
    #[must_use]
    pub fn is_from_gateway(&self) -> bool {
        self.code() == Some("")
    }

    /// Whether the call may have taken effect despite the error. Retry with the same request id to find out.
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

    /// Returns what to do with the message whose call failed.
    pub fn advice(&self) -> Advice {
        broker::for_error(self)
    }

    /// Returns how long to wait before a retry, if the response specified it.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        self.problem()?.retry_after_ms.map(Duration::from_millis)
    }
}
