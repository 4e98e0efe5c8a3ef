//! Detects jumps of a home's clock across connections, restarts and machines, and holds maintenance after one.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::{EMPTY_SEGMENT_MS, Janitor, JanitorError, Round};

/// Synchronized clocks differ by less than this.
const STEP_MS: i64 = 5_000;
/// A longer time without a janitor counts as a jump: a clock that is shared with the home cannot tell the two apart.
const DOWNTIME_MS: i64 = 3_600_000;
/// The state is stored again when the offset between the clocks changes by more than this.
const STORE_DRIFT_MS: i64 = 500;
/// The state is also stored at this interval.
const STORE_INTERVAL_MS: i64 = 60_000;

/// One process's observations of one home's clock.
#[derive(Debug, Clone, Default)]
pub struct ClockGuard {
    previous: Arc<Mutex<Option<(ClockState, Instant)>>>,
}

/// The row of `dedup.janitor_clock`.
#[derive(Debug, Clone, Copy)]
struct ClockState {
    /// Home time of the observation.
    seen_ms: i64,
    /// How far the home was ahead of the janitor's machine.
    ahead_ms: i64,
    /// Home time at which the current hold began.
    jumped_ms: Option<i64>,
}

impl ClockState {
    /// Returns the start of the hold, if it still applies at `home_ms`.
    fn held_since(self, home_ms: i64, hold_ms: i64) -> Option<i64> {
        self.jumped_ms.filter(|jumped_ms| (home_ms - jumped_ms).abs() < hold_ms)
    }

    fn differs_from(self, stored: Self) -> bool {
        self.jumped_ms != stored.jumped_ms
            || (self.ahead_ms - stored.ahead_ms).abs() > STORE_DRIFT_MS
            || (self.seen_ms - stored.seen_ms).abs() > STORE_INTERVAL_MS
    }
}

struct Observation {
    state: ClockState,
    must_store: bool,
    /// Why maintenance pauses, if this process has not logged that yet.
    reason: Option<String>,
}

impl ClockGuard {
    /// Returns the latest plausible home time, which excludes a jump since the last observation.
    pub(super) fn at_most(&self) -> i64 {
        let previous = *self.previous.lock().unwrap_or_else(PoisonError::into_inner);
        previous.map_or(i64::MAX, |(state, then)| state.seen_ms.saturating_add(millis(then.elapsed())).saturating_add(STEP_MS))
    }

    /// Compares the home's time with the monotonic clock or, on a process's first call, with the stored state.
    fn observe(&self, home_ms: i64, wall_ms: i64, stored: ClockState, hold_ms: i64) -> Observation {
        let mut previous = self.previous.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = previous.is_none();
        let (ahead_ms, gap_ms) = (home_ms - wall_ms, home_ms - stored.seen_ms);
        let step_ms = previous.map_or(ahead_ms - stored.ahead_ms, |(state, then)| home_ms - state.seen_ms - millis(then.elapsed()));
        let (jumped_ms, reason) = if hold_ms == 0 {
            (None, None)
        } else if step_ms.abs() > STEP_MS {
            (Some(home_ms), Some(format!("database clock jumped by {step_ms} ms")))
        } else if is_first && gap_ms < -STEP_MS {
            (Some(home_ms), Some(format!("database clock jumped by {gap_ms} ms")))
        } else if is_first && gap_ms > DOWNTIME_MS {
            (Some(home_ms), Some(format!("database clock jumped by {gap_ms} ms, or no janitor ran for that long")))
        } else {
            // The stored state lacks this process's hold after a failed write or a failover.
            let own = previous.and_then(|(state, _)| state.held_since(home_ms, hold_ms));
            let since = own.max(stored.held_since(home_ms, hold_ms));
            (since, (since != own).then(|| "an earlier janitor detected a clock jump or downtime".to_owned()))
        };
        let state = ClockState { seen_ms: home_ms, ahead_ms, jumped_ms };
        *previous = Some((state, Instant::now()));
        Observation { state, must_store: is_first || state.differs_from(stored), reason }
    }
}

impl Janitor {
    /// Returns the home's time, or `None` during a hold. Dropping data is final, so operators get time to fix the clock.
    pub(super) async fn trusted_time(&self, round: &mut Round) -> Result<Option<i64>, JanitorError> {
        let (home_ms, stored) = self.read_clock().await?;
        let hold_ms = millis(self.settings.clock_hold);
        let Observation { state, must_store, reason } = self.settings.clock.observe(home_ms, wall_ms(), stored, hold_ms);
        if let (Some(reason), Some(jumped_ms)) = (reason, state.jumped_ms) {
            round.deeds.push(format!("{reason}; pausing maintenance for {} ms", hold_ms - (home_ms - jumped_ms)));
        }
        if must_store {
            let sql = "INSERT INTO dedup.janitor_clock (ahead_ms, seen_ms, jumped_ms) VALUES ($1, $2, $3) \
                       ON CONFLICT (one) DO UPDATE SET ahead_ms = $1, seen_ms = $2, jumped_ms = $3 /* dedup: janitor's clock */";
            self.client.execute(sql, &[&state.ahead_ms, &state.seen_ms, &state.jumped_ms]).await?;
        }
        Ok(state.jumped_ms.is_none().then_some(home_ms))
    }

    /// Returns the remaining time of the stored hold, if any.
    pub(super) async fn hold_left_ms(&self) -> Result<Option<i64>, JanitorError> {
        let (home_ms, stored) = self.read_clock().await?;
        let hold_ms = millis(self.settings.clock_hold);
        Ok(stored.held_since(home_ms, hold_ms).map(|jumped_ms| hold_ms - (home_ms - jumped_ms)))
    }

    /// Repairs the maintenance schedule after a clock that was ahead has been corrected.
    pub(super) async fn reset_future_times(&self, trusted_ms: i64, round: &mut Round) -> Result<(), JanitorError> {
        let reset = self.client.query_one("SELECT dedup.reset_future_times_v1($1) /* dedup: future times */", &[&trusted_ms]).await;
        let rows: i64 = round.unless_locked(reset)?.map_or(0, |row| row.get(0));
        if rows > 0 {
            round.deeds.push(format!("reset {rows} timestamps that were in the future"));
        }
        Ok(())
    }

    /// Returns the home's time and the stored state.
    async fn read_clock(&self) -> Result<(i64, ClockState), JanitorError> {
        // Earlier versions stored no time, but they cannot have run after the open segment's rotation was due.
        let sql = "SELECT now_ms, coalesce(c.seen_ms, least(now_ms, \
                       (SELECT max(origin_ms) FROM dedup.segments WHERE state = 'open') + $1::bigint)), \
                     coalesce(c.ahead_ms, 0), c.jumped_ms \
                   FROM dedup.now_ms() now_ms LEFT JOIN dedup.janitor_clock c ON true /* dedup: janitor's clock */";
        let row = self.client.query_one(sql, &[&EMPTY_SEGMENT_MS]).await?;
        Ok((row.get(0), ClockState { seen_ms: row.get(1), ahead_ms: row.get(2), jumped_ms: row.get(3) }))
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[expect(clippy::disallowed_methods, reason = "only compared with the home's clock, to detect jumps")]
fn wall_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD_MS: i64 = 600_000;
    const YEAR_MS: i64 = 365 * 86_400_000;
    const STORED: ClockState = ClockState { seen_ms: 0, ahead_ms: 0, jumped_ms: None };

    fn restart(home_ms: i64, wall_ms: i64, stored: ClockState) -> ClockState {
        ClockGuard::default().observe(home_ms, wall_ms, stored, HOLD_MS).state
    }

    #[test]
    fn a_new_process_detects_jumps_of_one_or_both_clocks() {
        for (home_ms, wall_ms) in [(60_000, 0), (-60_000, 0), (YEAR_MS, YEAR_MS), (-60_000, -60_000)] {
            assert_eq!(restart(home_ms, wall_ms, STORED).jumped_ms, Some(home_ms));
        }
        assert_eq!(restart(DOWNTIME_MS, DOWNTIME_MS, STORED).jumped_ms, None);
        assert_eq!(restart(60_000, 0, ClockState { ahead_ms: 60_000, ..STORED }).jumped_ms, None);
    }

    #[test]
    fn restarts_neither_end_nor_extend_a_hold() {
        let mut state = STORED;
        for (elapsed_ms, jumped_ms) in [(0, Some(YEAR_MS)), (HOLD_MS - 1, Some(YEAR_MS)), (HOLD_MS, None)] {
            state = restart(YEAR_MS + elapsed_ms, YEAR_MS + elapsed_ms, state);
            assert_eq!(state.jumped_ms, jumped_ms);
        }
    }

    #[test]
    fn a_hold_survives_a_lost_write() {
        let guard = ClockGuard::default();
        for (home_ms, jumped_ms) in [(0, None), (60_000, Some(60_000)), (60_001, Some(60_000))] {
            let observation = guard.observe(home_ms, home_ms, STORED, HOLD_MS);
            assert_eq!((observation.state.jumped_ms, observation.must_store), (jumped_ms, true));
        }
    }
}
