//! Checks that Postgres archives its write-ahead log, if it is set up to.

use dedup_store::{WalArchive, call_wal_archive};
use tokio_postgres::Client;

use super::{Finding, with_timeout};

/// Returns nothing if archiving is off, or if the provider hides its state.
pub(super) async fn check(client: &Client) -> Option<Finding> {
    match with_timeout(async { Ok(call_wal_archive(client).await) }).await.ok()? {
        WalArchive::Off | WalArchive::Unknown => None,
        WalArchive::Working => Some(Finding::ok("backups: WAL archiving shows no failure")),
        WalArchive::Failing(failure) => Some(Finding::warn(
            format!("backups: {failure}, so a restore would lose recent keys, and the WAL fills the disk"),
            "fix the cause that the Postgres log names; Postgres then catches up by itself",
        )),
    }
}
