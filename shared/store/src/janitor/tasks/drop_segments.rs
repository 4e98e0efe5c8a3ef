//! Drops the tables of the segments that were archived (`cold`) or have expired (`dropped`).
//!
//! A segment is one partition each of `dedup.claims` and `dedup.results`. New rows go to the open segment. A record's readable group, key,
//! owner and note, called its text, are in a separate table.

use std::fmt;

use uuid::Uuid;

use super::task::{Outcome, Progress, Task};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;

/// Results that move in one transaction.
const PAGE_RESULTS: i32 = 500;
/// Records whose texts are deleted in one transaction.
const PAGE_TEXTS: i32 = 2_000;

/// A result is stored in the segment that was open at its completion, which can be later than that of its record. A segment's tables
/// therefore stay while any earlier segment is in use. The column `parted` means that its tables still exist, and `settled` that no
/// transaction can still read them.
const FIND_DUE: &str = "
    SELECT segment_id FROM dedup.segments s
     WHERE state IN ('cold', 'dropped') AND parted AND settled
       AND NOT EXISTS (SELECT FROM dedup.segments o
                        WHERE o.segment_id < s.segment_id AND o.state IN ('open', 'next', 'sealed', 'frozen'))
     ORDER BY 1 /* dedup: leftover tables */";

pub(super) struct DropSegments;

pub(super) struct UnusedSegment {
    segment: i32,
}

pub(super) struct Dropped {
    segment: i32,
    /// The table that another transaction is using, if any. A later run drops it.
    in_use: Option<&'static str>,
}

impl Task for DropSegments {
    const NAME: &'static str = "drop_segments";
    type Work = UnusedSegment;
    type Outcome = Dropped;

    async fn find_work(&self, context: &Context) -> Result<Vec<UnusedSegment>, TaskError> {
        Ok(context.column(FIND_DUE, &[]).await?.into_iter().map(|segment| UnusedSegment { segment }).collect())
    }

    async fn perform(&mut self, context: &mut Context, UnusedSegment { segment }: UnusedSegment) -> Result<Dropped, TaskError> {
        let has_dropped_claims = detach(context, "claims", segment).await?
            && delete_texts(context, segment).await?
            && drop_table(context, "claims", segment).await?;
        carry_results(context, segment).await?;
        let has_dropped_results = detach(context, "results", segment).await? && drop_table(context, "results", segment).await?;
        if !(has_dropped_claims && has_dropped_results) {
            return Ok(Dropped { segment, in_use: Some(if has_dropped_claims { "results" } else { "claims" }) });
        }
        context
            .client()
            .execute("UPDATE dedup.segments SET parted = false WHERE segment_id = $1 /* dedup: dropped */", &[&segment])
            .await?;
        Ok(Dropped { segment, in_use: None })
    }
}

/// Moves the results that outlive the segment to the open one.
async fn carry_results(context: &Context, segment: i32) -> Result<(), TaskError> {
    loop {
        let moved: i32 =
            context.scalar("SELECT dedup.carry_results_v1($1, $2) /* dedup: carry results */", &[&segment, &PAGE_RESULTS]).await?;
        context.failpoint("results.carried");
        if moved < PAGE_RESULTS {
            return Ok(());
        }
    }
}

/// Deletes the texts of expired records, and returns whether none was locked. An archived record keeps its text.
async fn delete_texts(context: &Context, segment: i32) -> Result<bool, TaskError> {
    let sql = "SELECT last_digest, locked FROM dedup.sweep_segment_texts_v1($1, $2, $3) /* dedup: sweep texts */";
    let (mut next, mut locked) = (Some(Uuid::nil()), 0);
    while let Some(after) = next {
        let row = context.client().query_one(sql, &[&segment, &after, &PAGE_TEXTS]).await?;
        context.failpoint("texts.swept");
        next = row.try_get(0)?;
        locked += row.try_get::<_, i32>(1)?;
    }
    Ok(locked == 0)
}

/// Returns whether the segment's partition of `parent` is detached now.
async fn detach(context: &mut Context, parent: &str, segment: i32) -> Result<bool, TaskError> {
    let (parent, partition) = (format!("dedup.{parent}"), format!("dedup.{parent}_s{segment}"));
    context.failpoint("detach.before");
    // A timeout or a crash leaves a detach pending, and Postgres allows only one per table.
    let find_pending = "SELECT inhrelid::regclass::text FROM pg_inherits
                         WHERE inhparent = to_regclass($1) AND inhdetachpending /* dedup: pending detach */";
    let mut is_free = true;
    for pending in context.column::<String>(find_pending, &[&parent]).await? {
        is_free = try_ddl(context, &format!("ALTER TABLE {parent} DETACH PARTITION {pending} FINALIZE")).await?;
    }
    let is_attached = "SELECT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = to_regclass($1)) /* dedup: attached */";
    let is_detached = !context.scalar::<bool>(is_attached, &[&partition]).await?
        || is_free && try_ddl(context, &format!("ALTER TABLE {parent} DETACH PARTITION {partition} CONCURRENTLY")).await?;
    if is_detached {
        context.failpoint("detach.done");
    }
    Ok(is_detached)
}

async fn drop_table(context: &mut Context, parent: &str, segment: i32) -> Result<bool, TaskError> {
    let is_dropped = try_ddl(context, &format!("DROP TABLE IF EXISTS dedup.{parent}_s{segment}")).await?;
    if is_dropped {
        context.failpoint("drop.done");
    }
    Ok(is_dropped)
}

/// Returns whether the statement got its lock. It gives up soon, because other transactions queue behind it.
async fn try_ddl(context: &mut Context, sql: &str) -> Result<bool, TaskError> {
    context.wait_for_layout_turn().await?;
    match context.execute_with_lock_timeout(sql, "200ms").await {
        Err(error) if error.is_lock_conflict() => {
            context.count_layout_attempt();
            Ok(false)
        }
        result => result.map(|()| true),
    }
}

impl fmt::Display for UnusedSegment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "detach and drop the tables of segment {}", self.segment)
    }
}

impl Outcome for Dropped {
    fn progress(&self) -> Progress {
        if self.in_use.is_some() { Progress::Blocked } else { Progress::Done }
    }

    fn message(&self) -> Option<String> {
        Some(match self.in_use {
            None => format!("dropped the tables of segment {}", self.segment),
            Some(table) => format!("postponed detaching partition {table}_s{}: it is still in use", self.segment),
        })
    }
}
