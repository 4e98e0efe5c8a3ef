//! Reads the state of what a home needs beside its primary server: a janitor, synchronous standbys and a WAL archive.

use std::fmt;

use tokio_postgres::Client;

use super::{CallError, Durability, Identity, classify, quorum};

/// How long a home counts as having lost its standbys after they were removed from its settings. An operator may have meant that.
const REMOVAL_REPORTED_MS: i64 = 7 * 86_400_000;
/// The current file is not ready to be archived, and the previous one may have been finished a moment ago.
const UNARCHIVED_FILES_MAX: i64 = 2;

/// Selects whether the last attempt failed, and the number of unarchived files. An `archive_command` that cannot be started ends the
/// archiver, which then records no failure. Only the backlog shows that.
const WAL_ARCHIVE: &str = "
    SELECT (a.last_failed_time > coalesce(a.last_archived_time, '-infinity')) IS TRUE,
           CASE WHEN a.last_archived_wal ~ '^[0-9A-F]{24}' THEN
                  floor((pg_current_wal_lsn() - '0/0') / s.file_bytes)
                  - ('x' || substr(a.last_archived_wal, 9, 8))::bit(32)::bigint * (4294967296 / s.file_bytes)
                  - ('x' || substr(a.last_archived_wal, 17, 8))::bit(32)::bigint
                WHEN a.archived_count = 0 THEN ceil((SELECT wal_bytes FROM pg_stat_wal) / s.file_bytes)
                ELSE 0 END::bigint
      FROM pg_stat_archiver a, (SELECT setting::bigint AS file_bytes FROM pg_settings WHERE name = 'wal_segment_size') s
     WHERE current_setting('archive_mode') <> 'off' /* dedup: WAL archive */";

/// The state of a home's janitor, standbys and WAL archive.
#[derive(Debug, Clone)]
pub struct ServerStatus {
    /// Whether a janitor holds the leader lock. Postgres frees it when the janitor exits, or has been silent for 30 s.
    pub has_janitor: bool,
    /// The synchronous standbys.
    pub standbys: Standbys,
    /// The archiving of the write-ahead log.
    pub wal_archive: WalArchive,
}

/// The state of a home's synchronous standbys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standbys {
    /// The home runs without them.
    NotUsed,
    /// All that `synchronous_standby_names` lists are connected.
    Connected,
    /// These are listed, but not connected.
    Disconnected(Vec<String>),
    /// The setting was emptied this long ago, as a failover manager does when no standby is left.
    Removed {
        /// The time since then.
        ms_ago: i64,
    },
}

impl Standbys {
    /// Whether the home has fewer standbys than it is meant to have.
    pub fn are_lost(&self) -> bool {
        matches!(self, Self::Disconnected(_) | Self::Removed { .. })
    }

    /// `node` is the primary's own name, and `connected` has names in lower case.
    fn of(setting: &str, node: &str, connected: &[String], confirmed_ms_ago: Option<i64>, durability: Durability) -> Self {
        let Ok(Some(quorum::Quorum { k: required, names })) = quorum::parse(setting) else {
            return confirmed_ms_ago.filter(|ms| *ms < REMOVAL_REPORTED_MS).map_or(Self::NotUsed, |ms_ago| Self::Removed { ms_ago });
        };
        let node = node.to_lowercase();
        let lists_unnamed_primary = durability.standby_names_include_primary && !names.contains(&node);
        let is_present = |name: &String| *name == node || connected.contains(name) || name == "*" && connected.len() >= required;
        let missing: Vec<String> = names.into_iter().filter(|name| !is_present(name)).collect();
        if missing.len() > usize::from(lists_unnamed_primary) { Self::Disconnected(missing) } else { Self::Connected }
    }
}

/// The state of the archiving of the write-ahead log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WalArchive {
    /// `archive_mode` is off.
    Off,
    /// The provider hides the state.
    Unknown,
    /// It shows no failure.
    Working,
    /// It is failing.
    Failing(ArchiveFailure),
}

/// How the archiving of the write-ahead log fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArchiveFailure {
    /// The last attempt failed.
    CommandFails,
    /// This many files are not archived.
    Backlog(i64),
}

impl fmt::Display for ArchiveFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CommandFails => f.write_str("archive_command is failing"),
            Self::Backlog(files) => write!(f, "archive_command has not archived the last {files} WAL files"),
        }
    }
}

/// Reads the state of WAL archiving. It needs no function of the home.
pub async fn call_wal_archive(client: &Client) -> WalArchive {
    let Ok(row) = client.query_typed_opt(WAL_ARCHIVE, &[]).await else { return WalArchive::Unknown };
    match row.map(|row| (row.try_get(0), row.try_get::<_, i64>(1))) {
        None => WalArchive::Off,
        Some((Ok(true), _)) => WalArchive::Failing(ArchiveFailure::CommandFails),
        Some((_, Ok(files))) if files > UNARCHIVED_FILES_MAX => WalArchive::Failing(ArchiveFailure::Backlog(files)),
        Some((Ok(false), Ok(_))) => WalArchive::Working,
        Some(_) => WalArchive::Unknown,
    }
}

/// Returns `None` if the server is not the primary of this home.
pub(crate) async fn call_server_status(
    client: &deadpool_postgres::Client,
    identity: &Identity,
    durability: Durability,
) -> Result<Option<ServerStatus>, CallError> {
    let read = async {
        let statement = client.prepare_cached("SELECT * FROM dedup.server_status_v1($1, $2) /* dedup: server status */").await?;
        let Some(row) = client.query_opt(&statement, &[&identity.home_id, &identity.secret_id]).await? else { return Ok(None) };
        let connected: Vec<String> = row.try_get("connected_standbys")?;
        let standbys =
            Standbys::of(row.try_get("standby_names")?, row.try_get("node")?, &connected, row.try_get("confirmed_ms_ago")?, durability);
        let wal_archive = if row.try_get("archives_wal")? { call_wal_archive(client).await } else { WalArchive::Off };
        Ok(Some(ServerStatus { has_janitor: row.try_get("has_janitor")?, standbys, wal_archive }))
    };
    read.await.map_err(classify)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_primary_does_not_count_as_a_missing_standby() {
        let connected = ["b".to_owned(), "c".to_owned()];
        let state = |node, connected, standby_names_include_primary| {
            Standbys::of("ANY 1 (A, b, c)", node, connected, Some(0), Durability { standby_names_include_primary, ..Durability::default() })
        };
        assert_eq!([state("a", &connected, false), state("main", &connected, true)], [Standbys::Connected, Standbys::Connected]);
        assert_eq!(state("main", &connected, false), Standbys::Disconnected(vec!["a".into()]));
        assert_eq!(state("a", &connected[..1], true), Standbys::Disconnected(vec!["c".into()]));
        assert!(state("main", &connected[..1], true).are_lost());
    }

    #[test]
    fn an_empty_setting_is_a_loss_only_after_recent_use_of_standbys() {
        let state = |confirmed_ms_ago| Standbys::of("", "", &[], confirmed_ms_ago, Durability::default());
        assert_eq!(
            [None, Some(5), Some(REMOVAL_REPORTED_MS)].map(state),
            [Standbys::NotUsed, Standbys::Removed { ms_ago: 5 }, Standbys::NotUsed]
        );
    }
}
