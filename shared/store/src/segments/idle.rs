//! Skips most rounds while a home is idle, because each round makes dozens of calls.

use super::{Janitor, JanitorError};

/// Work that only time makes due is late by at most this many rounds, and at most [`DELAY_MS_MAX`].
const SKIPPED_ROUNDS_MAX: u32 = 11;
const DELAY_MS_MAX: i64 = 60_000;

/// The last round, if it found nothing to do.
pub(super) struct IdleRound {
    activity: String,
    at_ms: i64,
    skipped: u32,
}

impl Janitor {
    /// Returns `None` if this round can be skipped, and otherwise what to remember if it finds nothing to do.
    pub(super) async fn begin_round(&mut self, now_ms: i64) -> Result<Option<IdleRound>, JanitorError> {
        let activity: String = self.client.query_typed_one("SELECT dedup.activity_v1() /* dedup: activity */", &[]).await?.try_get(0)?;
        let delays = 0..DELAY_MS_MAX.min(self.settings.segment_ms);
        match &mut self.idle_round {
            Some(last) if last.activity == activity && last.skipped < SKIPPED_ROUNDS_MAX && delays.contains(&(now_ms - last.at_ms)) => {
                last.skipped += 1;
                Ok(None)
            }
            _ => Ok(Some(IdleRound { activity, at_ms: now_ms, skipped: 0 })),
        }
    }
}
