//! Lists each home's segments (table partitions of recent keys) and archives (compacted older keys), for operators.

use std::sync::Arc;
use std::time::Instant;

use futures_util::future::join_all;
use tokio_postgres::Row;
use uuid::Uuid;

use crate::home::{Home, Homes};
use crate::postgres::calls::{all, from_row};
use crate::rejection::Rejection;

/// A segment or an archive.
#[derive(Debug, Clone)]
pub struct SegmentInfo {
    /// A segment's id, or an archive's negated id. SQL calls it `place`.
    pub location: i32,
    /// A segment is `prepared`, `open` (gets new keys), `sealed`, `frozen` (immutable), and then `cold` (archived) or `dropped`.
    /// An archive is `built`, `cold` (in use), and then `dead` (awaits deletion).
    pub state: String,
    /// The start of the period that it covers, in home time.
    pub from_ms: Option<i64>,
    /// The end of that period.
    pub to_ms: Option<i64>,
    /// The number of keys, which is an estimate if it has no filter.
    pub keys: Option<i64>,
    /// Its size on disk.
    pub bytes: Option<i64>,
    /// Its Bloom filter, if it has one.
    pub filter_id: Option<Uuid>,
    /// The filter's size.
    pub filter_bytes: Option<i64>,
    /// Keys in the filter.
    pub filter_keys: Option<i64>,
    /// How many merges of archives an archive's keys have been through.
    pub level: Option<i32>,
    /// End of an archive's last window, ms.
    pub expires_ms: Option<i64>,
    /// Whether its tables exist.
    pub partition: Option<bool>,
}

impl SegmentInfo {
    /// Returns the expected false positive rate of its filter.
    pub fn estimated_fpr(&self) -> Option<f64> {
        let blocks = u32::try_from(self.filter_bytes? / 32).ok().filter(|b| *b > 0)?;
        Some(dedup_core::filter_fpr(u64::try_from(self.filter_keys?).ok()?, blocks))
    }
}

impl Homes {
    /// Returns each home's segments and archives, each with whether this instance has loaded its filter.
    pub async fn segments(&self, deadline: Instant) -> Vec<(String, Result<Vec<(SegmentInfo, bool)>, Rejection>)> {
        let sql = "SELECT * FROM dedup.segments_v1() ORDER BY to_ms NULLS LAST, place /* dedup: segments */";
        let list = async |home: &Arc<Home>| {
            let found = home.direct(deadline, async |client, _| all(client, sql, &[], read).await).await;
            let filters = home.filters.loaded();
            let with_filter = |info: SegmentInfo| {
                let is_loaded = info.filter_id.is_some_and(|id| filters.has(id));
                (info, is_loaded)
            };
            (home.spec.name.clone(), found.map(|found| found.into_iter().map(with_filter).collect()))
        };
        join_all(self.iter().map(list)).await
    }
}

fn read(row: &Row) -> Result<SegmentInfo, tokio_postgres::Error> {
    Ok(from_row!(row, SegmentInfo {
        state, from_ms, to_ms, keys, bytes, filter_id, filter_bytes, filter_keys, level, expires_ms, partition;
        location: row.try_get("place")?
    }))
}
