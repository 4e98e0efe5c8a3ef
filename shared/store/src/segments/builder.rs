//! Builds an archive of a segment, of other archives, or of keys that come from outside the home.

use tokio_postgres::Transaction;

use super::archive::{Built, verify, write};
use super::filter::Whose;
use super::source::Source;
use super::{Class, Janitor, JanitorError, Round};

/// What must be known of an archive before its keys are read.
pub struct Plan {
    pub(super) archive: i32,
    pub(super) level: i32,
    pub(super) inputs: Vec<i32>,
    /// An upper bound, which sizes the filter.
    pub keys: u64,
    /// The classes of all keys.
    pub classes: Vec<Class>,
    /// The earliest time at which a key was first seen.
    pub from_ms: i64,
    /// The latest.
    pub to_ms: i64,
}

impl Plan {
    /// Numbers an archive that has no keys yet. It will replace the segment or the archives in `inputs`.
    pub async fn new(tx: &Transaction<'_>, inputs: Vec<i32>) -> Result<Self, JanitorError> {
        let archive = tx.query_one("SELECT nextval('dedup.archive_counter')::int /* dedup: archive */", &[]).await?.try_get(0)?;
        Ok(Self { archive, level: 0, inputs, keys: 0, classes: Vec::new(), from_ms: i64::MAX, to_ms: i64::MIN })
    }
}

/// Builds archives for one home.
pub struct ArchiveBuilder {
    whose: Whose,
    reached: fn(&'static str),
}

impl ArchiveBuilder {
    /// Writes and verifies an archive, and so opens its source twice. Every key must expire after `horizon_ms`.
    pub async fn build<'a, F: Future<Output = Result<Source<'a>, JanitorError>>>(
        &self,
        tx: &Transaction<'_>,
        plan: &Plan,
        horizon_ms: i64,
        source: impl Fn() -> F,
    ) -> Result<Built, JanitorError> {
        let built = write(tx, &mut source().await?, plan, self.whose, self.reached).await?;
        verify(tx, &mut source().await?, plan, &built, horizon_ms).await.map(|()| built)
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
