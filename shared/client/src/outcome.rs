//! What a handler's error says about its effect.

use std::any::TypeId;
use std::error::Error;
use std::io::{self, ErrorKind};

/// What a handler's error means, for [`Client::process_once_classified`](crate::Client::process_once_classified).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// The handler certainly had no effect, so the next delivery runs it again.
    NoEffect,
    /// It may have had an effect. The key is released, and the topic's `on_failure` decides.
    Failed,
    /// Its work may still be running. The lease expires, and the topic's `on_failure` decides.
    Unknown,
}

/// Whether this error, or one of its causes, is a timeout or a connection that was lost after the request was sent.
/// A failure to connect is not. Pass this to [`Client::process_once_with`](crate::Client::process_once_with).
///
/// It recognizes the errors of reqwest, hyper, tokio's timeouts and `std::io`.
#[must_use]
pub fn is_unknown_outcome(error: &(dyn Error + 'static)) -> bool {
    // The outermost error that is conclusive decides: a reset during the TLS handshake is still a failure to connect.
    std::iter::successors(Some(error), |error| cause(*error)).find_map(classify).unwrap_or(false)
}

/// Applies [`is_unknown_outcome`] to the common error types. Any other type hides its causes, and yields false.
pub(crate) fn has_unknown_outcome<E>(error: &E) -> bool {
    as_error(error).is_some_and(is_unknown_outcome)
}

/// `Any` would be the safe way to do this, but it needs `E: 'static`, and handlers may return borrowed errors.
#[expect(unsafe_code, reason = "a downcast from a type that need not be 'static")]
fn as_error<E>(error: &E) -> Option<&(dyn Error + 'static)> {
    fn downcast<T: 'static, E>(error: &E) -> Option<&T> {
        // SAFETY: `E` is `T`, apart from lifetimes. Of the types below, only the boxes have one, the bound of their `dyn Error`.
        // The reference does not outlive `error`, and is downcast only to types without lifetimes.
        (typeid::of::<E>() == TypeId::of::<T>()).then(|| unsafe { &*std::ptr::from_ref(error).cast::<T>() })
    }
    downcast::<anyhow::Error, E>(error)
        .map(AsRef::<dyn Error>::as_ref)
        .or_else(|| downcast::<Box<dyn Error>, E>(error).map(AsRef::as_ref))
        .or_else(|| downcast::<Box<dyn Error + Send + Sync>, E>(error).map(|error| &**error as _))
        .or_else(|| downcast::<io::Error, E>(error).map(|error| error as _))
        .or_else(|| downcast::<reqwest::Error, E>(error).map(|error| error as _))
        .or_else(|| downcast::<hyper::Error, E>(error).map(|error| error as _))
        .or_else(|| downcast::<tokio::time::error::Elapsed, E>(error).map(|error| error as _))
}

/// `io::Error::source` skips the error that it wraps.
fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as _),
        None => error.source(),
    }
}

fn classify(error: &(dyn Error + 'static)) -> Option<bool> {
    if let Some(error) = error.downcast_ref::<reqwest::Error>() {
        return if error.is_connect() {
            Some(false)
        } else {
            (error.is_timeout() || error.is_request() || error.is_body()).then_some(true)
        };
    }
    if let Some(error) = error.downcast_ref::<hyper::Error>() {
        return (error.is_incomplete_message() || error.is_timeout()).then_some(true);
    }
    let is_lost = error.downcast_ref::<io::Error>().is_some_and(|error| {
        matches!(
            error.kind(),
            ErrorKind::TimedOut
                | ErrorKind::ConnectionReset
                | ErrorKind::ConnectionAborted
                | ErrorKind::BrokenPipe
                | ErrorKind::UnexpectedEof
        )
    });
    // An `#[error(transparent)]` wrapper hides a `reqwest::Error`, and the type of its cause is private.
    let is_hidden_timeout = error.source().is_none() && error.to_string() == "operation timed out";
    (is_lost || is_hidden_timeout || error.is::<tokio::time::error::Elapsed>()).then_some(true)
}
