//! Errors of local servers. Each message includes the remedy.

use std::io;
use std::path::{Path, PathBuf};

/// Why a local server cannot run.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum Error {
    #[error(
        "the Postgres server programs were not found; install them (`apt-get install postgresql`), \
         set DEDUP_POSTGRES_BIN to their directory, or pass --postgres URL"
    )]
    PostgresMissing,
    #[error(
        "{} was created by Postgres {stored}, but the programs found are version {installed}; \
         install Postgres {stored}, set DEDUP_POSTGRES_BIN to its programs, or convert the data with pg_upgrade", data.display()
    )]
    PostgresVersion { data: PathBuf, stored: String, installed: u32 },
    #[error("`setpriv` was not found; install util-linux")]
    SetprivMissing,
    #[error("servers must not run as root, and neither the user `{0}` nor the user `nobody` exists; run dedup as a normal user")]
    UserMissing(&'static str),
    #[error("a process of an earlier run still writes to {0}; wait for it to exit, or find it with `fuser {0}`", .log.display())]
    StillRunning { log: PathBuf },
    #[error("{name} {problem}; {} ends with: {tail}", log.display())]
    Child { name: String, problem: String, log: PathBuf, tail: String },
    #[error("cannot {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
}

impl Error {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.to_owned(), source }
    }
}
