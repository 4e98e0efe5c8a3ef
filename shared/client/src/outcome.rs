//! Classifies a handler's error by whether its work may have had an effect, or may still be running, as after a timeout.

use std::any::Any;
use std::error::Error;
use std::io::{self, ErrorKind};

use tokio::time::error::Elapsed;

/// What a handler's error means, for [`Client::process_once_classified`](crate::Client::process_once_classified).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// The handler certainly had no effect, so the next delivery runs it again.
    NoEffect,
    /// The handler may have had an effect. The key is released, and the topic's `on_failure` decides.
    Failed,
    /// The handler's work may still be running. The lease expires, and the topic's `on_failure` decides.
    Unknown,
}

/// Whether this error, or one of its causes, is a timeout. Pass this to [`Client::process_once_with`](crate::Client::process_once_with).
///
/// It recognizes the timeouts of reqwest, tokio and `std::io` by their types. An `#[error(transparent)]` wrapper hides the error that it
/// wraps, so pass the inner error.
#[must_use]
pub fn is_unknown_outcome(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| cause(*error)).any(is_timeout)
}

/// Applies [`is_unknown_outcome`] to the common error types. Any other type hides its causes, and yields false.
pub(crate) fn has_unknown_outcome(error: &dyn Any) -> bool {
    as_error(error).is_some_and(is_unknown_outcome)
}

fn as_error(error: &dyn Any) -> Option<&(dyn Error + 'static)> {
    (error.downcast_ref::<anyhow::Error>().map(AsRef::<dyn Error>::as_ref))
        .or_else(|| error.downcast_ref::<Box<dyn Error>>().map(AsRef::as_ref))
        .or_else(|| error.downcast_ref::<Box<dyn Error + Send + Sync>>().map(|error| &**error as _))
        .or_else(|| error.downcast_ref::<io::Error>().map(|error| error as _))
        .or_else(|| error.downcast_ref::<reqwest::Error>().map(|error| error as _))
        .or_else(|| error.downcast_ref::<Elapsed>().map(|error| error as _))
}

/// Like `source`, but returns the error inside an `io::Error`, which `io::Error::source` skips.
fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as _),
        None => error.source(),
    }
}

fn is_timeout(error: &(dyn Error + 'static)) -> bool {
    error.is::<Elapsed>()
        || error.downcast_ref::<reqwest::Error>().is_some_and(reqwest::Error::is_timeout)
        || error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == ErrorKind::TimedOut)
}
