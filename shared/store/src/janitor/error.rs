//! The errors of the janitor, and of commands that read or build archives.

use dedup_core::BlockError;
use tokio_postgres::error::SqlState;
use uuid::Uuid;

use crate::postgres::{ConnectError, is_lock_timeout};

/// Why maintenance failed. The open transaction is rolled back, so the work can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum TaskError {
    /// There is no connection.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A statement failed.
    #[error("SQL statement failed")]
    Postgres(#[from] tokio_postgres::Error),
    /// The database is not the configured home, or this program cannot use it.
    #[error("{0}")]
    NotThisHome(String),
    /// The operation is not possible now. The message says what to do.
    #[error("{0}")]
    Refused(String),
    /// A block of an archive is damaged or missing.
    #[error("failed to read a block of archive {archive}")]
    Block {
        /// The archive's id.
        archive: i32,
        /// The digest (hash of a key) at which the block should start.
        first: Uuid,
        /// What is wrong with it.
        #[source]
        source: BlockError,
    },
    /// A new archive or filter differs from its source.
    #[error("verification failed: {0}")]
    Verification(String),
}

impl TaskError {
    /// Returns whether only another transaction was in the way.
    pub(super) fn is_lock_conflict(&self) -> bool {
        matches!(self, Self::Postgres(error) if is_lock_timeout(error) || error.code() == Some(&SqlState::T_R_DEADLOCK_DETECTED))
    }

    /// Returns whether the session has ended, or its server is no longer the primary.
    pub(super) fn needs_reconnect(&self) -> bool {
        let Self::Postgres(error) = self else { return false };
        let is_fatal = error.as_db_error().is_some_and(|error| error.parsed_severity() == Some(tokio_postgres::error::Severity::Fatal));
        error.is_closed() || is_fatal || error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION)
    }
}
