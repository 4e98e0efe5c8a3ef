//! Merges four archives (compact stores of old keys) of one level into one of the next, without their expired and forgotten keys.
//!
//! A year of daily archives thus needs at most twelve, and each key is rewritten at most four times.
//!
//! An archive's level counts its merges. A tombstone marks a key in it as forgotten (deleted by an operator). A class is a combination of
//! expiry and flags that many keys share.

use std::fmt;

use dedup_core::{Digest, ShortDigest};
use tokio_postgres::Transaction;
use uuid::Uuid;

use super::task::{Outcome, Progress, Task};
use crate::janitor::archive::{ArchivePlan, ArchiveReader, BuiltArchive, CLASSES_MAX, ExpiryClass, merged_keys, read_blocks};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;
use crate::janitor::layout::Change;

/// Archives that become one.
const FAN_IN: i32 = 4;

/// Finds the oldest archives of the lowest level that has enough. `$2` is `horizon_ms`, which lags the current time by up to a week.
/// Records that expired after it must be kept, to detect a conflict: a key that another home also accepted, in this one's place.
///
/// One archive holds a limited number of classes, so an archive with more than its share (`$3`) of unexpired ones is never merged.
///
/// The last condition protects those records. If one expired at `e`, its key may have been accepted again since, and a merge would keep
/// only the newer record. So an archive waits if its newest key was first seen (`to_ms`) at or after any such `e`.
///
/// A segment is the table partition that an archive was built from, and `parted` means that its tables still exist. A tombstone's `place`
/// is a segment's id or an archive's negated id.
const FIND_DUE: &str = "
    SELECT (array_agg(archive_id ORDER BY to_ms, archive_id))[1:$1] FROM dedup.archives a
     WHERE state = 'live' AND expires_ms > dedup.now_ms()
       AND (cardinality(class_expires) <= $3::int OR (SELECT count(*) FROM unnest(class_expires) e WHERE e > $2) <= $3::int)
       -- Skipping a damaged archive keeps the others from piling up.
       AND archive_id NOT IN (SELECT archive_id FROM dedup.damaged_archives)
       -- A later export of the same home may still replace a restored archive.
       AND coalesce(import_source, 0) = 0
       AND NOT EXISTS (SELECT FROM dedup.archives b WHERE b.state = 'built' AND b.level > 0 AND a.archive_id = ANY (b.inputs))
       -- Its segment's tombstones must have moved to it, or forgotten keys would return.
       AND NOT EXISTS (SELECT FROM dedup.segments s WHERE s.archive_id = a.archive_id
                          AND (s.parted OR EXISTS (SELECT FROM dedup.tombstones t WHERE t.place = s.segment_id)))
       -- A merge keeps one record per key, but an expired one beside a newer one may still be needed to find conflicts.
       AND NOT EXISTS (SELECT FROM dedup.archives o, unnest(o.class_expires) e
                        WHERE a.to_ms > $2 AND o.state = 'live' AND e > $2 AND e <= least(a.to_ms, dedup.now_ms()))
     GROUP BY level HAVING count(*) >= $1::int ORDER BY level LIMIT 1 /* dedup: merge due */";

pub(super) struct Merge;

pub(super) enum Work {
    Merge {
        inputs: Vec<i32>,
    },
    /// Reads a damaged block again. It fails until an operator has restored the block, or its archive has expired.
    Recheck {
        archive: i32,
        first: Uuid,
    },
}

pub(super) enum Merged {
    Built { inputs: Vec<i32>, built: BuiltArchive, change: Change },
    Nothing,
}

impl Task for Merge {
    const NAME: &'static str = "merge";
    type Work = Work;
    type Outcome = Merged;

    async fn find_work(&self, context: &Context) -> Result<Vec<Work>, TaskError> {
        let mut work = Vec::new();
        for row in context.client().query("SELECT archive_id, first FROM dedup.damaged_archives /* dedup: merge due */", &[]).await? {
            work.push(Work::Recheck { archive: row.try_get(0)?, first: row.try_get(1)? });
        }
        let classes_max = i32::try_from(CLASSES_MAX).unwrap_or(i32::MAX) / FAN_IN;
        let merges = context.column(FIND_DUE, &[&FAN_IN, &context.times().await?.horizon_ms, &classes_max]).await?;
        work.extend(merges.into_iter().map(|inputs| Work::Merge { inputs }));
        Ok(work)
    }

    async fn perform(&mut self, context: &mut Context, work: Work) -> Result<Merged, TaskError> {
        match work {
            Work::Recheck { archive, first } => recheck(context, archive, first).await,
            Work::Merge { inputs } => merge(context, inputs).await,
        }
    }
}

async fn recheck(context: &Context, archive: i32, first: Uuid) -> Result<Merged, TaskError> {
    let is_live = "SELECT EXISTS (SELECT FROM dedup.archives WHERE archive_id = $1 AND state = 'live') /* dedup: merge */";
    if context.scalar(is_live, &[&archive]).await? {
        read_blocks(context.client(), archive, first).await?;
    }
    context.client().execute("DELETE FROM dedup.damaged_archives WHERE archive_id = $1 /* dedup: merge */", &[&archive]).await?;
    Ok(Merged::Nothing)
}

async fn merge(context: &mut Context, inputs: Vec<i32>) -> Result<Merged, TaskError> {
    let built = build(context, &inputs).await;
    if let Err(TaskError::Block { archive, first, .. }) = &built {
        let mark = "INSERT INTO dedup.damaged_archives VALUES ($1, $2) ON CONFLICT DO NOTHING /* dedup: merge */";
        context.client().execute(mark, &[archive, first]).await?;
    }
    let Some(built) = built? else { return Ok(Merged::Nothing) };
    Ok(Merged::Built { inputs, change: context.publish(built.archive).await?, built })
}

async fn build(context: &mut Context, inputs: &[i32]) -> Result<Option<BuiltArchive>, TaskError> {
    let (builder, failpoint, times) = (context.home.archive_builder().paced(), context.home.failpoint, context.times().await?);
    let tx = context.home.client.transaction().await?;
    let mut plan = ArchivePlan::new(&tx, inputs.to_vec(), times).await?;
    let readers = open_inputs(&tx, &mut plan).await?;
    // More classes count now than when the inputs were chosen if the horizon has moved back since.
    if plan.keys == 0 || plan.classes.len() > CLASSES_MAX {
        return Ok(None);
    }
    let built = builder.build(&tx, &plan, || std::future::ready(Ok(merged_keys(&tx, readers.clone(), times.horizon_ms)))).await?;
    failpoint("merge.verified");
    tx.commit().await?;
    failpoint("merge.built");
    Ok(Some(built))
}

/// Adds each input to the plan, and returns its reader.
async fn open_inputs(tx: &Transaction<'_>, plan: &mut ArchivePlan) -> Result<Vec<ArchiveReader>, TaskError> {
    let sql = "SELECT archive_id, level, from_ms, to_ms, class_expires, class_flags, class_keys FROM dedup.archives
                WHERE archive_id = ANY ($1) AND state = 'live' ORDER BY to_ms /* dedup: merge */";
    let mut readers = Vec::new();
    for row in tx.query(sql, &[&plan.inputs]).await? {
        let (archive, classes): (i32, _) = (row.try_get(0)?, ExpiryClass::zip(row.try_get(4)?, row.try_get(5)?));
        for (class, keys) in classes.iter().zip(row.try_get::<_, Vec<i64>>(6)?) {
            if class.expires_ms > plan.rounding.horizon_ms && keys > 0 {
                plan.classes.push(*class);
                plan.keys += keys.unsigned_abs();
            }
        }
        plan.level = plan.level.max(row.try_get::<_, i32>(1)? + 1);
        plan.from_ms = plan.from_ms.min(row.try_get(2)?);
        plan.to_ms = plan.to_ms.max(row.try_get(3)?);
        // The merge leaves these keys out. `dedup.publish_v1` copies only the unmarked tombstones, added meanwhile, to the new archive.
        let mark = "UPDATE dedup.tombstones SET seen_by = $2 WHERE place = -$1::int RETURNING digest /* dedup: merge */";
        let tombstones = tx.query(mark, &[&archive, &plan.archive]).await?;
        let forgotten = tombstones.iter().map(|row| row.try_get(0).map(|digest| ShortDigest::of(&Digest(digest))));
        readers.push(ArchiveReader::new(archive, classes, forgotten.collect::<Result<_, _>>()?));
    }
    plan.classes.sort_unstable();
    plan.classes.dedup();
    Ok(readers)
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Merge { inputs } => write!(f, "merge archives {inputs:?}"),
            Self::Recheck { archive, .. } => write!(f, "check whether archive {archive} has been repaired"),
        }
    }
}

impl Outcome for Merged {
    fn progress(&self) -> Progress {
        if let Self::Built { change, .. } = self { Progress::from(change) } else { Progress::Done }
    }

    fn message(&self) -> Option<String> {
        let Self::Built { inputs, built: BuiltArchive { archive, keys, blocks, .. }, change } = self else { return None };
        Some(format!("merged archives {inputs:?} into archive {archive}: {keys} keys in {blocks} blocks; publish: {change}"))
    }
}
