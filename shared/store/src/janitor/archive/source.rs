//! Supplies the keys for a new archive (the compact store of old keys), sorted by digest (hash) and without duplicates.

use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;

use super::key::ArchivedKey;
use crate::janitor::error::TaskError;
use crate::janitor::pace::Pace;

/// Pages of keys in digest order. A digest may occur several times.
pub type SortedKeys<'a> = BoxStream<'a, Result<Vec<ArchivedKey>, TaskError>>;

/// Combines the keys of a source that have the same digest.
pub(super) struct DistinctKeys<'a> {
    /// `None` after the last page.
    source: Option<SortedKeys<'a>>,
    /// The last key so far, which the next page may repeat.
    last: Option<ArchivedKey>,
    now_ms: i64,
    pace: Option<Pace>,
}

impl<'a> DistinctKeys<'a> {
    pub fn new(source: SortedKeys<'a>, now_ms: i64, is_paced: bool) -> Self {
        Self { source: Some(source), last: None, now_ms, pace: is_paced.then(Pace::new) }
    }

    /// If the build is paced, sleeps for as long as the work since the last rest took.
    pub async fn rest(&mut self) {
        if let Some(pace) = &mut self.pace {
            pace.rest().await;
        }
    }

    /// Returns the next keys, or none at the end.
    pub async fn next(&mut self) -> Result<Vec<ArchivedKey>, TaskError> {
        while let Some(source) = &mut self.source {
            let Some(page) = source.try_next().await? else {
                self.source = None;
                break;
            };
            let mut keys = Vec::with_capacity(page.len());
            for key in page {
                match &mut self.last {
                    Some(last) if last.key == key.key => *last = last.combine(key, self.now_ms),
                    last => keys.extend(last.replace(key)),
                }
            }
            if !keys.is_empty() {
                return Ok(keys);
            }
        }
        Ok(self.last.take().into_iter().collect())
    }
}
