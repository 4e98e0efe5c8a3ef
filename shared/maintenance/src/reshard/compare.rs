//! Checks that a prefix's new homes (the targets) have the completed records and state machine entities of its old home (the source),
//! before `dedup reshard` hands the prefix over.

use std::collections::HashSet;

use futures_util::future::try_join_all;
use uuid::Uuid;

use super::{Reshard, ReshardStep};
use crate::reader::{Page, ReadScope, Record, RecordId, read};
use crate::{Error, Session};

/// One in this many archived (old, compacted) records is looked up. Archives are verified when they are built, and have checksums.
const ARCHIVE_SAMPLE: usize = 1_000;
/// A target skips records that have expired by its own clock.
const CLOCK_SKEW_MS: i64 = 5_000;
/// The most missing digests (key hashes) to collect. It far exceeds the records that can change between `catch_up` and the snapshot.
const MISSING_MAX: usize = 1_000_000;

impl Reshard {
    /// Returns the number of records and entities that a target lacks, apart from those that the source's change log has yet to send.
    pub(super) async fn count_differences(&mut self) -> Result<i64, Error> {
        self.catch_up().await?;
        let Self { source, targets, report, .. } = self;
        let (mut missing, mut snapshot_ms, mut compared) = (HashSet::<Uuid>::new(), 0, 0);
        let mut compare = async |page| {
            let (mut rows, mut archived, mut entities) = (Vec::new(), Vec::new(), Vec::new());
            match page {
                Page::Start { at_ms, .. } => snapshot_ms = at_ms,
                Page::Records(records) => {
                    compared += records.len() as u64;
                    let is_compared = |record: &&Record| record.is_duplicate && record.expires_ms > snapshot_ms + CLOCK_SKEW_MS;
                    for (at, record) in records.iter().filter(is_compared).enumerate() {
                        match record.id {
                            RecordId::Digest(digest) => rows.push(digest.0),
                            RecordId::Short(key) if at % ARCHIVE_SAMPLE == 0 => archived.push((key.lowest().0, record.expires_ms)),
                            RecordId::Short(_) => {}
                        }
                    }
                }
                Page::Entities(lines) => entities = lines,
                Page::Rows(_) => {}
            }
            // The target's janitor may drop an archive that expires during the comparison.
            let archived: Vec<Uuid> = archived.iter().filter(|(_, until)| *until > snapshot_ms + 86_400_000).map(|(key, _)| *key).collect();
            let find = async |target: &Session| {
                let sql = "SELECT dedup.missing_records_v1($1, $2, $3, $4) /* dedup: reshard */";
                target.scalar::<Vec<Uuid>>(sql, &[&rows, &archived, &entities, &snapshot_ms]).await
            };
            if missing.len() < MISSING_MAX {
                missing.extend(try_join_all(targets.iter().map(find)).await?.into_iter().flatten());
            }
            report(ReshardStep::Compared(compared));
            Ok(())
        };
        read(source, &ReadScope::default(), &mut compare).await?;
        let sql = "SELECT count(*) FROM (SELECT unnest($1::uuid[]) EXCEPT SELECT digest FROM dedup.move_changes) d /* dedup: reshard */";
        source.scalar(sql, &[&Vec::from_iter(missing)]).await
    }
}
