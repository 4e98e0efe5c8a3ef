//! Rotates the open segment, the partition for new keys: seals it when it is old or large, and opens the next one. A sealed segment gets no
//! new keys.
//!
//! A rotation takes two steps, because no unique index spans two segments; see `functions/janitor/rotate.sql`. Each step changes the
//! layout, the set of segments and archives that lookups search.

use std::fmt;

use super::task::{Outcome, Progress, Task};
use crate::janitor::clock::EMPTY_SEGMENT_MS;
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;
use crate::janitor::layout::{Change, READER_WAIT_MS};

/// Rows in a page of 8 KiB.
const ROWS_PER_PAGE: i64 = 88;

const READ_OPEN_SEGMENT: &str = "
    SELECT s.segment_id, l.next_segment IS NOT NULL AS has_begun, $1::bigint - s.opened_at_ms AS age_ms,
           pg_relation_size(to_regclass('dedup.claims_s' || s.segment_id)) / 8192 AS pages,
           s.origin_ms > dedup.now_ms() + 3600000 AS is_from_future
      FROM dedup.layout l JOIN dedup.segments s ON s.segment_id = l.current_segment /* dedup: rotation due */";

pub(super) struct Rotate;

#[derive(Clone, Copy)]
pub(super) enum Rotation {
    Begin { segment: i32, reason: &'static str },
    Finish,
}

/// The last step that was attempted, and its result.
pub(super) struct Rotated(Rotation, Change);

impl Task for Rotate {
    const NAME: &'static str = "rotate";
    type Work = Rotation;
    type Outcome = Rotated;

    async fn find_work(&self, context: &Context) -> Result<Vec<Rotation>, TaskError> {
        let row = context.client().query_one(READ_OPEN_SEGMENT, &[&context.times().await?.now_ms]).await?;
        if row.try_get("has_begun")? {
            return Ok(vec![Rotation::Finish]);
        }
        let (age_ms, pages): (i64, i64) = (row.try_get("age_ms")?, row.try_get("pages")?);
        let reason = if pages * ROWS_PER_PAGE >= context.settings.segment_rows {
            "size limit reached"
        } else if age_ms >= context.home.settings.segment_ms && (pages > 0 || age_ms >= EMPTY_SEGMENT_MS) {
            "age limit reached"
        } else if row.try_get("is_from_future")? {
            // Rows store times as offsets from the segment's base time, `origin_ms`, and those far from it are rounded to seconds.
            "opened while the clock was ahead"
        } else {
            return Ok(Vec::new());
        };
        Ok(vec![Rotation::Begin { segment: row.try_get("segment_id")?, reason }])
    }

    async fn perform(&mut self, context: &mut Context, rotation: Rotation) -> Result<Rotated, TaskError> {
        if let Rotation::Begin { segment, .. } = rotation {
            let sql = "SELECT dedup.rotate_begin_v1($1) /* dedup: rotate */";
            match context.change_layout("rotate.begun", sql, &[&READER_WAIT_MS]).await? {
                Change::Applied => {}
                Change::Blocked => return Ok(Rotated(rotation, Change::Blocked)),
                Change::Rejected(_) => {
                    return Err(TaskError::Refused(format!("cannot rotate segment {segment}: the next segment is missing or incomplete")));
                }
            }
        }
        Ok(Rotated(Rotation::Finish, context.change_layout("rotate.done", "SELECT dedup.rotate_end_v1() /* dedup: rotate */", &[]).await?))
    }
}

impl fmt::Display for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Begin { segment, reason } => write!(f, "rotate segment {segment}: {reason}"),
            Self::Finish => f.write_str("finish the segment rotation in progress"),
        }
    }
}

impl Outcome for Rotated {
    fn progress(&self) -> Progress {
        Progress::from(&self.1)
    }

    fn message(&self) -> Option<String> {
        Some(match self {
            Self(Rotation::Begin { segment, reason }, change) => format!("start rotation of segment {segment} ({reason}): {change}"),
            Self(Rotation::Finish, change) => format!("finish rotation: {change}"),
        })
    }
}
