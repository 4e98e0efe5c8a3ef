//! What an error of Postgres means for a question: the one table.

use std::borrow::Cow;

use deadpool_postgres::PoolError;
use dedup_core::FilterError;
use tokio_postgres::error::SqlState;

use super::ConnectError;

/// What lies beneath a failure. Whoever handles the failure in the end prints it, with all its sources ([`crate::chain`]); nobody before.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// No connection.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// No connection of the pool.
    #[error(transparent)]
    Pool(#[from] PoolError),
    /// The driver's or the server's.
    #[error(transparent)]
    Postgres(#[from] tokio_postgres::Error),
    /// An answer of another shape. The call may well have committed.
    #[error("failed to decode the database response")]
    Unreadable(#[source] tokio_postgres::Error),
    /// A filter that may not be used.
    #[error(transparent)]
    Filter(#[from] FilterError),
    /// What was found wrong here.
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

/// Why a call gave no answer.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// Nothing reached the home.
    #[error("the home database is unreachable")]
    NotSent(#[source] Cause),
    /// The home refused; nothing was changed. `again`: worth asking once more at once.
    #[error("the home database rejected the call (SQLSTATE {code}): {message}")]
    NotApplied {
        /// SQLSTATE.
        code: String,
        /// The server's message.
        message: String,
        /// A conflict that a repetition settles.
        again: bool,
    },
    /// Not a primary: the wrong node.
    #[error("not a read-write primary")]
    WrongNode,
    /// The statement may have been committed.
    #[error("the call may or may not have committed")]
    Unknown(#[source] Cause),
}

impl CallError {
    /// In a word, without anything the server wrote.
    pub fn word(&self) -> &'static str {
        match self {
            Self::NotSent(_) => "not sent",
            Self::NotApplied { .. } => "refused",
            Self::WrongNode => "not a primary",
            Self::Unknown(_) => "outcome not known",
        }
    }
}

/// The table of `FAULTS` → meaning. Everything that is not certainly "no" is unknown.
pub fn classify(error: tokio_postgres::Error) -> CallError {
    let Some(db) = error.as_db_error() else {
        return CallError::Unknown(error.into());
    };
    let code = db.code();
    let refused = |again| CallError::NotApplied { code: code.code().to_owned(), message: db.message().to_owned(), again };
    match code {
        // The server ended the session, or could not tell: the commit may have happened.
        &SqlState::ADMIN_SHUTDOWN
        | &SqlState::CRASH_SHUTDOWN
        | &SqlState::IDLE_SESSION_TIMEOUT
        | &SqlState::T_R_STATEMENT_COMPLETION_UNKNOWN => CallError::Unknown(error.into()),
        c if c.code().starts_with("08") => CallError::Unknown(error.into()),
        // The session was refused before any statement ran.
        &SqlState::TOO_MANY_CONNECTIONS | &SqlState::CANNOT_CONNECT_NOW => CallError::NotSent(error.into()),
        &SqlState::READ_ONLY_SQL_TRANSACTION => CallError::WrongNode,
        &SqlState::T_R_SERIALIZATION_FAILURE | &SqlState::T_R_DEADLOCK_DETECTED => refused(true),
        _ if is_lock_timeout(&error) => refused(true),
        // One statement, one implicit transaction: any other error reply means that it was rolled back.
        _ => refused(false),
    }
}

/// Whether a statement gave up waiting for a lock and was rolled back.
///
/// Under contention, Postgres occasionally reports an expired `lock_timeout` as a cancellation by the
/// user. Only the message distinguishes that from a statement timeout, which a retry would not fix.
/// Migrations do not use this function, because an operator must be able to cancel them.
pub fn is_lock_timeout(error: &tokio_postgres::Error) -> bool {
    error.as_db_error().is_some_and(|db| match *db.code() {
        SqlState::LOCK_NOT_AVAILABLE => true,
        SqlState::QUERY_CANCELED => db.message().ends_with("due to user request"),
        _ => false,
    })
}
