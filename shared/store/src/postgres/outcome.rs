//! Classifies Postgres errors by whether the call may have committed.

use std::borrow::Cow;

use deadpool_postgres::PoolError;
use dedup_core::FilterError;
use tokio_postgres::error::SqlState;

use super::ConnectError;

/// The cause of every timeout.
pub(crate) const TIMED_OUT: &str = "timed out waiting for Postgres";

/// The cause of a failure. It is logged once, with its sources ([`crate::tools::chain::chain`]), by the code that finally handles it.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// Connecting failed.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The pool could not provide a connection.
    #[error(transparent)]
    Pool(#[from] PoolError),
    /// A driver or server error.
    #[error(transparent)]
    Postgres(#[from] tokio_postgres::Error),
    /// The response has an unexpected shape. The call may have committed.
    #[error("failed to decode the database response")]
    Unreadable(#[source] tokio_postgres::Error),
    /// A Bloom filter is invalid.
    #[error(transparent)]
    Filter(#[from] FilterError),
    /// A problem detected by this crate.
    #[error("{0}")]
    Found(Cow<'static, str>),
}

impl From<&'static str> for Cause {
    fn from(found: &'static str) -> Self {
        Self::Found(found.into())
    }
}

impl From<String> for Cause {
    fn from(found: String) -> Self {
        Self::Found(found.into())
    }
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// Nothing reached the home.
    #[error("the home database is unreachable")]
    NotSent(#[source] Cause),
    /// The home rejected the call and changed nothing.
    #[error("the home database rejected the call (SQLSTATE {code}): {message}")]
    NotApplied {
        /// SQLSTATE.
        code: String,
        /// The server's message.
        message: String,
        /// Whether the cause is a transient conflict, so that an immediate retry may succeed.
        is_retryable: bool,
    },
    /// The server is not a primary.
    #[error("not a read-write primary")]
    WrongNode,
    /// The statement may have been committed.
    #[error("the call may or may not have committed")]
    Unknown(#[source] Cause),
}

impl CallError {
    /// Returns a short description that contains no text from the server.
    pub fn summary(&self) -> &'static str {
        match self {
            Self::NotSent(_) => "not sent",
            Self::NotApplied { .. } => "refused",
            Self::WrongNode => "not a primary",
            Self::Unknown(_) => "outcome not known",
        }
    }
}

/// Classifies an error. The outcome is unknown unless the call certainly changed nothing.
pub fn classify(error: tokio_postgres::Error) -> CallError {
    let Some(db) = error.as_db_error() else {
        return CallError::Unknown(error.into());
    };
    let code = db.code();
    let rejected = |is_retryable| CallError::NotApplied { code: code.code().to_owned(), message: db.message().to_owned(), is_retryable };
    match code {
        // The server closed the session or does not know the outcome, so the call may have committed.
        &SqlState::ADMIN_SHUTDOWN
        | &SqlState::CRASH_SHUTDOWN
        | &SqlState::IDLE_SESSION_TIMEOUT
        | &SqlState::T_R_STATEMENT_COMPLETION_UNKNOWN => CallError::Unknown(error.into()),
        c if c.code().starts_with("08") => CallError::Unknown(error.into()),
        // The session was refused before any statement ran.
        &SqlState::TOO_MANY_CONNECTIONS | &SqlState::CANNOT_CONNECT_NOW => CallError::NotSent(error.into()),
        &SqlState::READ_ONLY_SQL_TRANSACTION => CallError::WrongNode,
        &SqlState::T_R_SERIALIZATION_FAILURE | &SqlState::T_R_DEADLOCK_DETECTED => rejected(true),
        _ if is_lock_timeout(&error) => rejected(true),
        // One statement, one implicit transaction: any other error reply means that it was rolled back.
        _ => rejected(false),
    }
}

/// Whether a statement gave up waiting for a lock and was rolled back.
///
/// Under contention, Postgres occasionally reports an expired `lock_timeout` as a cancellation. A caller that
/// sets a statement timeout must test for that first. dedup's sessions otherwise have none.
/// Migrations do not use this function, because an operator must be able to cancel them.
pub fn is_lock_timeout(error: &tokio_postgres::Error) -> bool {
    matches!(error.code(), Some(&SqlState::LOCK_NOT_AVAILABLE | &SqlState::QUERY_CANCELED))
}
