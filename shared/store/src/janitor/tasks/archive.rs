//! Replaces a frozen segment (a partition of keys that can no longer change) with an archive: the sorted, shortened digests (hashes) of its
//! completed keys. If they have all expired, it only takes the segment out of use.
//!
//! Records that expired by `horizon_ms` are left out, and so lost for good. With only one home, `horizon_ms` is the current time.
//! Otherwise it lags by up to a week: another home may have accepted keys in this one's place during an outage, and until they have been
//! copied here, expired records are needed to detect a key that was accepted twice.
//!
//! In the SQL, `meta` holds a record's state and flags, and `dedup.t_out` decodes a stored time.

use std::fmt;

use dedup_core::{Digest, Fingerprint, InboxDetails, InboxReceipt, KeyDetails, ShortDigest, decode_time};
use futures_util::{StreamExt, stream};
use tokio_postgres::{Row, Transaction};

use super::task::{Outcome, Progress, Task};
use crate::janitor::archive::{ArchivePlan, ArchivedKey, BuiltArchive, CLASSES_MAX, ExpiryClass, ExpiryRounding, SortedKeys};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;
use crate::janitor::layout::Change;
use crate::janitor::pace::Pace;

/// Rows that are read at a time.
const PAGE_ROWS: i32 = 10_000;

/// `settled` means that the transactions from before the freeze, which could still change the segment, have ended.
///
/// It skips a segment whose archive is built but not in use yet; `publish.rs` finishes that. At level 0, an archive's `inputs` are segment
/// ids. At higher levels, they are the ids of the archives that were merged into it.
const FIND_DUE: &str = "
    SELECT segment_id, origin_ms FROM dedup.segments s
     WHERE state = 'frozen' AND settled
       AND NOT EXISTS (SELECT FROM dedup.archives a WHERE a.state = 'built' AND a.level = 0 AND a.inputs = ARRAY[s.segment_id])
     ORDER BY 1 /* dedup: frozen */";

pub(super) struct Archive;

#[derive(Clone, Copy)]
pub(super) struct FrozenSegment {
    id: i32,
    /// The base time, from which its rows store their times as offsets.
    origin_ms: i64,
}

pub(super) struct Archived {
    segment: i32,
    /// `None` if all records had expired.
    built: Option<BuiltArchive>,
    change: Change,
}

impl Task for Archive {
    const NAME: &'static str = "archive";
    type Work = FrozenSegment;
    type Outcome = Archived;

    async fn find_work(&self, context: &Context) -> Result<Vec<FrozenSegment>, TaskError> {
        let rows = context.client().query(FIND_DUE, &[]).await?;
        rows.iter().map(|row| Ok(FrozenSegment { id: row.try_get(0)?, origin_ms: row.try_get(1)? })).collect()
    }

    async fn perform(&mut self, context: &mut Context, segment: FrozenSegment) -> Result<Archived, TaskError> {
        let built = segment.build_archive(context).await?;
        let change = match &built {
            Some(built) => context.publish(built.archive).await?,
            // Removes the segment from the layout, the set of segments and archives that lookups search. "retire.done" is a failpoint.
            None => context.change_layout("retire.done", "SELECT dedup.retire_v1($1) /* dedup: retire */", &[&segment.id]).await?,
        };
        Ok(Archived { segment: segment.id, built, change })
    }
}

impl FrozenSegment {
    async fn build_archive(self, context: &mut Context) -> Result<Option<BuiltArchive>, TaskError> {
        let (builder, failpoint) = (context.home.archive_builder().paced(), context.home.failpoint);
        let (rounding, mut pace) = (context.times().await?, Pace::new());
        let tx = context.home.client.transaction().await?;
        tx.batch_execute("SET LOCAL work_mem = '64MB' /* dedup: archive */").await?;
        let Some(plan) = self.plan(&tx, rounding).await? else { return Ok(None) };
        pace.rest().await;
        let built = builder.build(&tx, &plan, || self.sorted_keys(&tx, plan.rounding)).await?;
        failpoint("archive.verified");
        tx.commit().await?;
        failpoint("archive.built");
        Ok(Some(built))
    }

    /// The clauses that select the records to archive, given [`ExpiryRounding::horizon_ms`] as `$1`.
    fn live_rows(self) -> String {
        format!("FROM dedup.claims_s{} WHERE dedup.is_done(meta) AND {} > $1", self.id, self.time("expires"))
    }

    fn time(self, column: &str) -> String {
        format!("dedup.t_out(({})::bigint, {column})", self.origin_ms)
    }

    /// Finds the records' classes (combinations of expiry and flags), or returns `None` if no record is left.
    ///
    /// An archive holds at most [`CLASSES_MAX`] classes, but every key may expire at a different time. The query therefore rounds expiry
    /// times up before it groups them, more coarsely on each try, until the classes fit. `archived_key` must round them the same way.
    async fn plan(self, tx: &Transaction<'_>, mut rounding: ExpiryRounding) -> Result<Option<ArchivePlan>, TaskError> {
        let classes = loop {
            let (expires, first_seen, rows) = (rounding.sql(&self.time("expires")), self.time("first_seen"), self.live_rows());
            let sql = format!(
                "SELECT {expires}, dedup.archive_flags(meta), count(*), min({first_seen}), max({first_seen})
                 {rows} GROUP BY 1, 2 /* dedup: classes */"
            );
            let classes = tx.query(&sql, &[&rounding.horizon_ms]).await?;
            if classes.len() <= CLASSES_MAX {
                break classes;
            }
            rounding = rounding.coarser();
        };
        if classes.is_empty() {
            return Ok(None);
        }
        let mut plan = ArchivePlan::new(tx, vec![self.id], rounding).await?;
        for row in &classes {
            plan.classes.push(ExpiryClass { expires_ms: row.try_get(0)?, flags: row.try_get(1)? });
            plan.keys += row.try_get::<_, i64>(2)?.unsigned_abs();
            plan.from_ms = plan.from_ms.min(row.try_get(3)?);
            plan.to_ms = plan.to_ms.max(row.try_get(4)?);
        }
        Ok(Some(plan))
    }

    async fn sorted_keys<'a>(self, tx: &'a Transaction<'a>, rounding: ExpiryRounding) -> Result<SortedKeys<'a>, TaskError> {
        // Most of the time goes into sorting and sending values, and a null costs almost none.
        let sql = format!(
            "SELECT digest, expires, meta, nullif(fingerprint, 0),
                    CASE WHEN dedup.has_receipt(meta) THEN request_hash END, CASE WHEN dedup.has_receipt(meta) THEN first_seen END
             {} ORDER BY digest /* dedup: archive */",
            self.live_rows()
        );
        let portal = tx.bind(&sql, &[&rounding.horizon_ms]).await?;
        let pages = stream::try_unfold(portal, move |portal| async move {
            let rows = tx.query_portal(&portal, PAGE_ROWS).await?;
            let keys = rows.iter().map(|row| self.archived_key(row, rounding)).collect::<Result<Vec<_>, _>>()?;
            Ok((!keys.is_empty()).then_some((keys, portal)))
        });
        Ok(pages.boxed())
    }

    fn archived_key(self, row: &Row, rounding: ExpiryRounding) -> Result<ArchivedKey, tokio_postgres::Error> {
        let time = |column: usize| row.try_get(column).map(|stored| decode_time(self.origin_ms, stored));
        // A receipt identifies the inbox table in which a consumer recorded the key, in its own database. A completed claim no longer needs
        // the hash of its request id, so the receipt reuses the column `request_hash`.
        let inbox = match row.try_get::<_, Option<i64>>(4)? {
            Some(receipt) => Some(InboxDetails { receipt: InboxReceipt(receipt), first_seen_ms: time(5)? }),
            None => None,
        };
        Ok(ArchivedKey {
            key: ShortDigest::of(&Digest(row.try_get(0)?)),
            class: ExpiryClass::of_meta(rounding.apply(time(1)?), row.try_get(2)?),
            details: KeyDetails { fingerprint: row.try_get::<_, Option<i32>>(3)?.and_then(Fingerprint::from_stored), inbox },
        })
    }
}

impl fmt::Display for FrozenSegment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "archive segment {}", self.id)
    }
}

impl Outcome for Archived {
    fn progress(&self) -> Progress {
        Progress::from(&self.change)
    }

    fn message(&self) -> Option<String> {
        let Self { segment, built, change } = self;
        Some(match built {
            None => format!("retire segment {segment} (no live records): {change}"),
            Some(BuiltArchive { archive, keys, blocks, filter }) => format!(
                "archived segment {segment} as archive {archive}: {keys} keys in {blocks} blocks, filter {} bytes; publish: {change}",
                filter.body_bytes()
            ),
        })
    }
}
