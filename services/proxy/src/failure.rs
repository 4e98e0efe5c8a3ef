//! The ways in which a backend request can end without a response.

use std::error::Error;
use std::sync::LazyLock;
use std::time::Duration;

use dedup_client::idempotency::{self, Reason};
use dedup_store::{LogLimit, chain};
use hyper_util::client::legacy;

use crate::outcome::{BACKEND_LOST, BACKEND_SILENT, BACKEND_UNREACHABLE};

static FAILURE_LOG: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
#[error("the request body was cut short")]
pub struct TruncatedBodyError;

#[derive(Debug, thiserror::Error)]
pub enum BackendError {
    /// The connection could not be opened, so nothing was sent.
    #[error("{0}")]
    Unreachable(String),
    /// The connection ended after the request may have been sent.
    #[error("{0}")]
    Lost(String),
    #[error("the backend timed out")]
    TimedOut,
    #[error("the request body was cut short")]
    TruncatedBody,
}

impl BackendError {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Unreachable(_) => BACKEND_UNREACHABLE,
            Self::Lost(_) => BACKEND_LOST,
            Self::TimedOut => BACKEND_SILENT,
            Self::TruncatedBody => Reason::BROKEN_BODY,
        }
    }
}

fn is_truncated_body(error: &(dyn Error + 'static)) -> bool {
    error.is::<TruncatedBodyError>() || error.source().is_some_and(is_truncated_body)
}

impl From<legacy::Error> for BackendError {
    fn from(error: legacy::Error) -> Self {
        if is_truncated_body(&error) {
            Self::TruncatedBody
        } else if error.is_connect() {
            Self::Unreachable(chain(&error))
        } else {
            Self::Lost(chain(&error))
        }
    }
}

impl From<BackendError> for idempotency::Reply {
    fn from(error: BackendError) -> Self {
        let reason = error.reason();
        if !matches!(error, BackendError::TruncatedBody)
            && let Some(suppressed) = FAILURE_LOG.admit()
        {
            tracing::warn!(suppressed, error = %error, code = reason.code, "no response from the backend");
        }
        match error {
            BackendError::TruncatedBody => Self::problem(reason, "the backend received part of the body"),
            BackendError::Unreachable(_) => Self::problem(reason, "nothing was sent to the backend").after(RETRY_AFTER),
            BackendError::Lost(_) | BackendError::TimedOut => Self::problem(reason, "the request may or may not have taken effect"),
        }
    }
}
