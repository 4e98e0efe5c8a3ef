//! Builds and publishes an archive of keys that come from outside the home.

use tokio_postgres::Transaction;

use super::archive::{Plan, verify, write};
use super::filter::Whose;
use super::source::{SortedKeys, Source};
use super::{Class, Janitor, JanitorError, Round};

/// What must be known of an archive before its keys are read.
pub struct NewArchive {
    /// An upper bound, which sizes the filter.
    pub keys: u64,
    /// The classes of all keys.
    pub classes: Vec<Class>,
    /// The earliest and the latest time at which a key was first seen.
    pub first_seen_ms: (i64, i64),
    /// Every key expires after this time.
    pub horizon_ms: i64,
}

/// Builds archives for one home.
pub struct ArchiveBuilder {
    whose: Whose,
    reached: fn(&'static str),
}

impl ArchiveBuilder {
    /// Writes and verifies an archive, and so reads the keys twice. Returns its number and its count of distinct keys.
    pub async fn build<'a>(
        &self,
        tx: &Transaction<'_>,
        new: NewArchive,
        keys: impl AsyncFn() -> Result<SortedKeys<'a>, JanitorError>,
    ) -> Result<(i32, u64), JanitorError> {
        let archive = tx.query_one("SELECT nextval('dedup.archive_counter')::int /* dedup: archive */", &[]).await?.try_get(0)?;
        let (from_ms, to_ms) = new.first_seen_ms;
        let plan = Plan { archive, level: 0, inputs: Vec::new(), keys: new.keys, classes: new.classes, from_ms, to_ms };
        let built = write(tx, &mut Source::Sorted(keys().await?), &plan, self.whose, self.reached).await?;
        verify(tx, &mut Source::Sorted(keys().await?), &plan, &built, new.horizon_ms).await?;
        Ok((archive, built.keys))
    }
}

impl Janitor {
    /// Returns a builder, which works in a transaction of this connection.
    pub fn archive_builder(&self) -> ArchiveBuilder {
        ArchiveBuilder { whose: self.whose(), reached: self.reached }
    }

    /// Returns once lookups use a built archive. If the caller dies first, the home's janitor publishes it.
    pub async fn publish_built(&mut self, archive: i32) -> Result<(), JanitorError> {
        let is_waiting = "SELECT FROM dedup.archives WHERE archive_id = $1 AND state = 'built' /* dedup: import */";
        loop {
            self.publish(archive, &mut Round::default()).await?;
            if self.client.query_opt(is_waiting, &[&archive]).await?.is_none() {
                return Ok(());
            }
        }
    }
}
