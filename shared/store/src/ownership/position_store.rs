//! Keeps each home's history outside Postgres: its position (how far its database has advanced) and the periods in which it served.
//!
//! A database that is behind its history was restored. A deployment with one home has no other way to notice that.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dedup_core::{OwnershipMap, Secret};
use futures_util::future::join_all;
use uuid::Uuid;

use super::HomeLogin;
use crate::cache::hot::{Connector, HotSettings, HotTier, read_position};
use crate::postgres::describe_home;

const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The stores that remember positions.
#[derive(Clone)]
pub(crate) struct PositionStore {
    /// The directory for the position files. `dedup start` has one for each region.
    pub directory: Option<PathBuf>,
    pub hot: Option<HotTier>,
}

impl PositionStore {
    /// Merges `history` with the stored copies, in both directions. Returns whether every copy could be used.
    /// Copies are named by the database's first id, which a restore keeps and an unrelated home does not share.
    pub async fn sync(&self, first_home_id: Uuid, history: &mut OwnershipMap) -> bool {
        let mut is_complete = true;
        if let Some(directory) = &self.directory {
            let (path, own) = (directory.join(format!("position.{first_home_id}.json")), history.clone());
            match tokio::task::spawn_blocking(move || sync_file(&path, own)).await {
                Ok(Ok(merged)) => *history = merged,
                failed => {
                    tracing::debug!(directory = %directory.display(), ?failed, "failed to store the home's position");
                    is_complete = false;
                }
            }
        }
        if let Some(hot) = &self.hot {
            is_complete &= hot.sync_position(first_home_id, |stored| merge(history, stored)).await;
        }
        is_complete
    }
}

/// Returns the histories that Redis has of these homes, for a command that may run before any instance. Call it before reading the homes,
/// or a healthy home could seem to be behind. It leaves out whatever it cannot read in time, because Redis is optional.
pub async fn positions_in_redis(logins: &[HomeLogin], redis: Option<&HotSettings>) -> OwnershipMap {
    let Some(redis) = redis else { return OwnershipMap::default() };
    let read = async |login: &HomeLogin| {
        let connection = Connector::new(redis, READ_TIMEOUT).ok()?.connect().await.ok()?;
        let hello = describe_home(login.owner.as_ref().unwrap_or(&login.service)).await.ok()??;
        read_position(&connection, &Secret::new(hello.secret.try_into().ok()?), hello.deployment, hello.shards.first_home_id).await.ok()
    };
    let mut map = OwnershipMap::default();
    for stored in join_all(logins.iter().map(|login| tokio::time::timeout(READ_TIMEOUT, read(login)))).await {
        merge(&mut map, &stored.ok().flatten().unwrap_or_default());
    }
    map
}

/// Adds a stored copy to `history`. Returns the copy's new contents if it is outdated. A damaged copy counts as empty.
fn merge(history: &mut OwnershipMap, stored: &[u8]) -> Option<Vec<u8>> {
    let stored: OwnershipMap = serde_json::from_slice(stored).unwrap_or_default();
    history.merge(&stored);
    (*history != stored).then(|| serde_json::json!(history).to_string().into_bytes())
}

/// Merges `history` with a file. There is no fsync, because the file changes every second. A stale file can only miss a restore.
fn sync_file(path: &Path, mut history: OwnershipMap) -> std::io::Result<OwnershipMap> {
    let stored = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        stored => stored?,
    };
    if let Some(contents) = merge(&mut history, &stored) {
        let temporary = path.with_extension("new");
        std::fs::write(&temporary, contents)?;
        std::fs::rename(temporary, path)?;
    }
    Ok(history)
}
