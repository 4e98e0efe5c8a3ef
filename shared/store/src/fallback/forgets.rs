//! Repeats in a fallback home the key deletions ("forgets") that operators have made in the keys' own home (`key_home`).
//!
//! For `eventual` topics, a fallback home decides a remote home's keys in its own region, and keeps their records. It therefore follows
//! that home's forget log, a numbered list of deleted keys. Otherwise it would keep returning `duplicate` for them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio_postgres::Row;
use uuid::Uuid;

use super::{FallbackPair, Fallbacks};
use crate::home::Home;
use crate::home::forgets::LogPosition;
use crate::postgres::calls::{Params, all, from_row};
use crate::rejection::Rejection;

const PAGE_ENTRIES: i32 = 5_000;
/// The limit for a call, and for starting further pages.
const TIMEOUT: Duration = Duration::from_secs(4);

struct Forget {
    pos: i64,
    digest: Uuid,
    /// `None` if the fallback home has granted the key again since, and must keep that grant.
    at_ms: Option<i64>,
}

pub struct Progress {
    position: LogPosition,
    /// Whether it covers all that this instance has read of the log.
    pub is_complete: bool,
}

impl Fallbacks {
    pub(crate) fn notify_forgets(&self) {
        self.forgets_read.notify_one();
    }

    pub(crate) fn followed_position(&self, key_home: &Home) -> Option<LogPosition> {
        self.slot(key_home).followed.load().as_deref().copied()
    }
}

impl FallbackPair<'_> {
    /// Applies new log entries, and triggers a heartbeat that reports the position to the key's home. An operator's request waits for that.
    pub(super) async fn follow_forgets(&self) {
        let Some(Progress { position, .. }) = self.apply_forgets().await else { return };
        if self.fallbacks.slot(self.key_home).followed.swap(Some(Arc::new(position))).as_deref() != Some(&position) {
            self.key_home.health.heartbeat_now.notify_one();
        }
    }

    /// Returns `None` if the fallback home does not follow the log.
    pub(super) async fn apply_forgets(&self) -> Option<Progress> {
        let (mut position, log) = (self.state.followed?, &self.key_home.forgets);
        let (end, until) = (log.read(), Instant::now() + TIMEOUT);
        while log.is_loaded() && position < end && Instant::now() < until {
            let Ok(next) = self.apply_page(position, end).await else { break };
            position = next;
        }
        Some(Progress { position, is_complete: position >= end })
    }

    /// Returns the new position. A key that was granted again after its deletion stays.
    ///
    /// Log positions can repeat after a failover or restore of the key's home, which raises `incarnation`. The log is then reread from 0.
    async fn apply_page(&self, from: LogPosition, end: LogPosition) -> Result<LogPosition, Rejection> {
        let Self { fallbacks, fallback, key_home, state } = self;
        let after = if from.incarnation == end.incarnation { from.pos } else { 0 };
        let sql = "SELECT pos, digest, at_ms FROM dedup.forgotten_v2($1, $2, $3) /* dedup: forgotten */";
        let read = |row: &Row| Ok(from_row!(row, Forget { pos, digest, at_ms }));
        let call = async |client: &_, _: &_| all(client, sql, &[&after, &PAGE_ENTRIES, &fallback.spec.name], read).await;
        let page = key_home.direct(Instant::now() + TIMEOUT, call).await?;

        let last = page.last().map_or(0, |forget| forget.pos);
        let to = LogPosition { pos: if page.len() == PAGE_ENTRIES as usize { last } else { last.max(end.pos) }, ..end };
        let (digests, times): (Vec<Uuid>, Vec<i64>) = page.iter().filter_map(|forget| Some((forget.digest, forget.at_ms?))).unzip();
        let sql = "SELECT dedup.follow_forgets_v2($1, $2, $3, $4, $5, $6, $7, $8, $9), dedup.confirmed_v1() AS confirmed \
                   /* dedup: follow forgets */";
        let params: Params<'_> = &[&state.key_home, &to.incarnation, &to.pos, &digests, &times, &from.incarnation, &from.pos];
        fallbacks.change(fallback, sql, params, Instant::now() + TIMEOUT).await?;
        // Another task may have been faster.
        Ok(fallbacks.state(fallback, &state.key_home).followed.unwrap_or(to))
    }
}
