//! The first step of `dedup reshard`: starts the move of a prefix, and copies a snapshot of its old home (the source) to its new homes (the
//! targets).

use futures_util::future::try_join_all;
use tokio_postgres::GenericClient;
use uuid::Uuid;

use super::{Reshard, ReshardStep, TRIGGERS_ON_WITHIN};
use crate::copy::{Purpose, copy};
use crate::{Error, Session};

impl Reshard {
    /// Copies the source from the beginning, and discards any earlier copy.
    pub(super) async fn copy(&mut self) -> Result<(), Error> {
        let run = self.begin().await?;
        copy(&mut self.source, &mut self.targets, run, Purpose::Move, |copied| (self.report)(ReshardStep::Copied(copied))).await?;
        record_position(self.source.client(), &self.targets).await?;
        self.source.failpoint("reshard.copied");
        Ok(())
    }

    /// Empties the targets, and makes the source start logging its changes before the snapshot is taken. Returns the id of this copy.
    async fn begin(&self) -> Result<Uuid, Error> {
        let (run, name) = (Uuid::new_v4(), &self.source.name);
        self.reset().await?;
        for (home, state) in self.targets.iter().map(|target| (target, "receiving")).chain([(&self.source, "copying")]) {
            let sql = "INSERT INTO dedup.moves (prefix, source, homes, run, state, touched_ms) \
                       VALUES ($1, $2, $3, $4, $5, dedup.now_ms()) /* dedup: reshard */";
            home.client().execute(sql, &[&self.prefix, name, &self.homes, &run, &state]).await?;
        }
        if !self.log_changes(true, TRIGGERS_ON_WITHIN).await? {
            return Err(Error::Refused(format!(
                "a long transaction, a manual VACUUM or an anti-wraparound vacuum in home {name} blocks the start; see pg_stat_activity"
            )));
        }
        // Changes that an earlier move left may concern records that have been archived since.
        self.source.client().execute("DELETE FROM dedup.move_changes /* dedup: reshard */", &[]).await?;
        Ok(run)
    }
}

/// Marks how far the copy has come with a new random label (the `position` in `dedup.moves`), first in the targets and then in the source.
/// A home that is restored to an earlier state afterwards has a label that the others do not recognize.
pub(super) async fn record_position(source: &impl GenericClient, targets: &[Session]) -> Result<(), Error> {
    let row =
        source.query_one("SELECT run, position FROM dedup.moves WHERE state IN ('copying', 'copied') /* dedup: reshard */", &[]).await?;
    let (run, previous, position): (Uuid, Option<Uuid>, _) = (row.try_get(0)?, row.try_get(1)?, Uuid::new_v4());
    let sql = "UPDATE dedup.moves SET previous_position = $2, position = $3 WHERE run = $1 RETURNING run /* dedup: reshard */";
    try_join_all(targets.iter().map(async |target| target.client().query_one(sql, &[&run, &previous, &position]).await)).await?;
    let sql = "UPDATE dedup.moves SET state = 'copied', position = $2, touched_ms = dedup.now_ms() WHERE run = $1 /* dedup: reshard */";
    Ok(source.execute(sql, &[&run, &position]).await.map(drop)?)
}
