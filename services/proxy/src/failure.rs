//! The ways in which a backend request can end without a response.

use std::error::Error;
use std::time::Duration;

use dedup_client::idempotency::{self, Reason};
use dedup_store::chain;
use hyper_util::client::legacy;

use crate::outcome::{BACKEND_LOST, BACKEND_SILENT, BACKEND_UNREACHABLE};

const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
#[error("the request body was cut short")]
pub struct BrokenOff;

#[derive(Debug, thiserror::Error)]
pub enum Failed {
    /// Nothing was sent.
    #[error("{0}")]
    Unreachable(String),
    /// The connection ended after the request may have been sent.
    #[error("{0}")]
    Lost(String),
    #[error("the backend timed out")]
    Silent,
    #[error("the request body was cut short")]
    Broken,
}

impl Failed {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Unreachable(_) => BACKEND_UNREACHABLE,
            Self::Lost(_) => BACKEND_LOST,
            Self::Silent => BACKEND_SILENT,
            Self::Broken => Reason::BROKEN_BODY,
        }
    }
}

fn is_broken_off(error: &(dyn Error + 'static)) -> bool {
    error.is::<BrokenOff>() || error.source().is_some_and(is_broken_off)
}

impl From<legacy::Error> for Failed {
    fn from(error: legacy::Error) -> Self {
        if is_broken_off(&error) {
            Self::Broken
        } else if error.is_connect() {
            Self::Unreachable(chain(&error))
        } else {
            Self::Lost(chain(&error))
        }
    }
}

impl From<Failed> for idempotency::Reply {
    fn from(failed: Failed) -> Self {
        let reason = failed.reason();
        if !matches!(failed, Failed::Broken) {
            tracing::warn!(error = %failed, code = reason.code, "no response from the backend");
        }
        match failed {
            Failed::Broken => Self::problem(reason, "the backend received part of the body"),
            Failed::Unreachable(_) => Self::problem(reason, "nothing was sent to the backend").after(RETRY_AFTER),
            Failed::Lost(_) | Failed::Silent => Self::problem(reason, "the request may or may not have taken effect"),
        }
    }
}
