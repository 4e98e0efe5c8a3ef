//! Detects jumps of a home's clock across connections, restarts and machines, and pauses maintenance after one. That pause is called a
//! hold. Maintenance also stays paused for as long as the jump keeps the home's clock apart from the janitor's.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::sync::Mutex;

use super::context::Context;
use super::error::TaskError;

/// An empty segment (the partition for new keys) is replaced at this age, before the times stored relative to its start lose their
/// millisecond precision.
pub(super) const EMPTY_SEGMENT_MS: i64 = 10 * 86_400_000;
/// The name under which a disagreement of the clocks is reported as a failing task.
pub(super) const TASK: &str = "clock";
/// Synchronized clocks differ by less than this.
const STEP_MS: i64 = 5_000;
/// A longer time without a janitor counts as a jump. If the janitor's machine shares the home's clock, downtime and a jump look the same.
const DOWNTIME_MS: i64 = 3_600_000;
/// The state is stored again when the offset between the clocks changes by more than this.
const STORE_DRIFT_MS: i64 = 500;
/// The state is also stored at this interval.
const STORE_INTERVAL_MS: i64 = 60_000;

/// One process's observations of one home's clock, which all its sessions share.
#[derive(Debug, Default)]
pub(super) struct ClockGuard(Mutex<History>);

#[derive(Debug, Default)]
struct History {
    /// The previous observation, and when it was made.
    previous: Option<(ClockState, Instant)>,
    /// Whether the home lists the clocks as disagreeing, once this process has stored that.
    is_reported: Option<bool>,
}

/// A reading of the home's clock that did not follow a jump.
#[derive(Debug, Clone, Copy)]
pub(super) struct TrustedTime {
    pub home_ms: i64,
    read_at: Instant,
}

impl TrustedTime {
    /// Returns the latest time that the clock can show now, unless it has jumped since.
    pub fn latest_ms(self) -> i64 {
        self.home_ms.saturating_add(millis(self.read_at.elapsed())).saturating_add(STEP_MS)
    }
}

/// The result of checking the clock.
pub(super) struct Reading {
    /// `None` during a hold, and while the clocks disagree. Dropping data is final, so operators get time to fix the clock.
    pub trusted: Option<TrustedTime>,
    /// A line for the log, once per hold.
    pub notice: Option<String>,
}

/// The row of `dedup.janitor_clock`.
#[derive(Debug, Clone, Copy)]
struct ClockState {
    /// Home time of the observation.
    seen_ms: i64,
    /// How far the home was ahead of the janitor's machine, when their clocks last agreed.
    ahead_ms: i64,
    /// Home time at which the current hold began.
    jumped_ms: Option<i64>,
}

impl ClockState {
    /// Returns the start of the hold, if it still applies at `home_ms`.
    fn held_since(self, home_ms: i64, hold_ms: i64) -> Option<i64> {
        self.jumped_ms.filter(|jumped_ms| (home_ms - jumped_ms).abs() < hold_ms)
    }

    /// Describes the difference between the clocks, unless they are synchronized or have kept their offset. The janitor cannot tell which
    /// one is wrong.
    fn disagreement(self, ahead_ms: i64, hold_ms: i64) -> Option<String> {
        let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
        (hold_ms > 0 && ahead_ms.abs() > STEP_MS && (ahead_ms - self.ahead_ms).abs() > STEP_MS).then(|| {
            format!(
                "the database's clock is {} s {side} the janitor's; maintenance is paused until you fix the wrong one",
                ahead_ms.abs() / 1000
            )
        })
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
    disagreement: Option<String>,
}

impl History {
    /// Compares the home's time with the monotonic clock or, on a process's first call, with the stored state.
    fn observe(&mut self, home_ms: i64, wall_ms: i64, stored: ClockState, hold_ms: i64) -> Observation {
        let previous = self.previous;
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
        let agreed = previous.map_or(stored, |(state, _)| state);
        let disagreement = agreed.disagreement(ahead_ms, hold_ms);
        let state = ClockState { seen_ms: home_ms, ahead_ms: if disagreement.is_some() { agreed.ahead_ms } else { ahead_ms }, jumped_ms };
        self.previous = Some((state, Instant::now()));
        Observation { state, must_store: is_first || state.differs_from(stored), reason, disagreement }
    }
}

impl ClockGuard {
    /// Reads the home's clock, and starts a hold if it has jumped.
    pub async fn read(&self, context: &Context) -> Result<Reading, TaskError> {
        // Held during the query, because readings that arrived out of order would look like a jump.
        let mut history = self.0.lock().await;
        let (home_ms, stored) = read_state(context).await?;
        let (read_at, hold_ms) = (Instant::now(), millis(context.settings.pause_after_clock_jump));
        let Observation { state, must_store, reason, disagreement } = history.observe(home_ms, wall_ms(), stored, hold_ms);
        if must_store {
            let sql = "INSERT INTO dedup.janitor_clock (ahead_ms, seen_ms, jumped_ms) VALUES ($1, $2, $3)
                       ON CONFLICT (one) DO UPDATE SET ahead_ms = $1, seen_ms = $2, jumped_ms = $3 /* dedup: janitor's clock */";
            context.client().execute(sql, &[&state.ahead_ms, &state.seen_ms, &state.jumped_ms]).await?;
        }
        if history.is_reported != Some(disagreement.is_some()) {
            context.client().execute("SELECT dedup.report_task_v1($1, $2) /* dedup: task status */", &[&TASK, &disagreement]).await?;
            history.is_reported = Some(disagreement.is_some());
            if let Some(error) = &disagreement {
                tracing::warn!(task = TASK, error, "maintenance task failed");
            }
        }
        let notice =
            |(reason, jumped_ms): (String, i64)| format!("{reason}; pausing maintenance for {} ms", hold_ms - (home_ms - jumped_ms));
        let trusted = (state.jumped_ms.is_none() && disagreement.is_none()).then_some(TrustedTime { home_ms, read_at });
        Ok(Reading { trusted, notice: reason.zip(state.jumped_ms).map(notice) })
    }
}

/// Returns why maintenance is paused, if it is.
pub(super) async fn describe_pause(context: &Context) -> Result<Option<String>, TaskError> {
    let (home_ms, stored) = read_state(context).await?;
    let hold_ms = millis(context.settings.pause_after_clock_jump);
    let left_ms = stored.held_since(home_ms, hold_ms).map(|jumped_ms| hold_ms - (home_ms - jumped_ms));
    let hold = left_ms.map(|left_ms| format!("wait {left_ms} ms after a clock jump or downtime (janitor.clock_hold_ms)"));
    Ok(hold.or_else(|| stored.disagreement(home_ms - wall_ms(), hold_ms)))
}

/// Returns the home's time and the stored state.
async fn read_state(context: &Context) -> Result<(i64, ClockState), TaskError> {
    // Earlier versions stored no time. They cannot have run later than `EMPTY_SEGMENT_MS` after the open segment's start (`origin_ms`), or
    // they would have replaced it.
    let sql = "SELECT now_ms, coalesce(c.seen_ms, least(now_ms,
                        (SELECT max(origin_ms) FROM dedup.segments WHERE state = 'open') + $1::bigint)),
                      coalesce(c.ahead_ms, 0), c.jumped_ms
                 FROM dedup.now_ms() now_ms LEFT JOIN dedup.janitor_clock c ON true /* dedup: janitor's clock */";
    let row = context.client().query_one(sql, &[&EMPTY_SEGMENT_MS]).await?;
    Ok((row.try_get(0)?, ClockState { seen_ms: row.try_get(1)?, ahead_ms: row.try_get(2)?, jumped_ms: row.try_get(3)? }))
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
        History::default().observe(home_ms, wall_ms, stored, HOLD_MS).state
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
    fn clocks_disagree_until_they_are_synchronized_or_have_their_old_offset() {
        let stored = restart(YEAR_MS, 0, ClockState { ahead_ms: 60_000, ..STORED });
        for (ahead_ms, disagree) in [(YEAR_MS, true), (-YEAR_MS, true), (60_000, false), (0, false)] {
            assert_eq!(History::default().observe(ahead_ms, 0, stored, HOLD_MS).disagreement.is_some(), disagree, "{ahead_ms}");
        }
    }

    #[test]
    fn a_hold_survives_a_lost_write() {
        let mut history = History::default();
        for (home_ms, jumped_ms) in [(0, None), (60_000, Some(60_000)), (60_001, Some(60_000))] {
            let observation = history.observe(home_ms, home_ms, STORED, HOLD_MS);
            assert_eq!((observation.state.jumped_ms, observation.must_store), (jumped_ms, true));
        }
    }
}
