//! Runs a list of janitor tasks in rounds on one Postgres session. It logs each task's result, and stores its failures in the home.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use super::clock::{self, ClockGuard};
use super::context::Context;
use super::error::TaskError;
use super::tasks::{Progress, Report, Runnable};
use crate::postgres::call_failing_tasks;
use crate::tools::chain::chain;
use crate::tools::watched;

/// Rounds are skipped while the home shows no activity. Work that falls due meanwhile, such as an expiry, is delayed by at most this many
/// rounds, and by at most [`IDLE_MS_MAX`].
const SKIPPED_ROUNDS_MAX: u32 = 11;
const IDLE_MS_MAX: i64 = 60_000;
/// A failing task waits twice as long after each failure, up to this time.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A failing task also waits at least this many times as long as it ran, which matters for long ones such as a merge of archives.
const BACKOFF_PER_WORK: u32 = 4;

/// A task and its last result.
struct Entry {
    task: Box<dyn Runnable>,
    not_before: Instant,
    /// The number of consecutive failures. The home lists the task as failing unless it is 0.
    failures: u32,
}

/// The last round, if it found no work.
struct IdleRound {
    /// A value from the home that changes whenever there may be new work.
    activity: String,
    at_ms: i64,
    skipped: u32,
}

pub(super) struct Schedule<'a> {
    home: &'a str,
    context: Context,
    clock: &'a ClockGuard,
    entries: Vec<Entry>,
    idle: Option<IdleRound>,
}

impl<'a> Schedule<'a> {
    pub fn new(home: &'a str, context: Context, clock: &'a ClockGuard, tasks: Vec<Box<dyn Runnable>>) -> Self {
        let entries = tasks.into_iter().map(|task| Entry { task, not_before: Instant::now(), failures: 0 }).collect();
        Self { home, context, clock, entries, idle: None }
    }

    /// Runs until the session or the schema can no longer be used.
    pub async fn run(mut self) -> Result<Infallible, TaskError> {
        let failing = call_failing_tasks(self.context.client()).await?;
        for entry in &mut self.entries {
            entry.failures = failing.iter().any(|failure| failure.task == entry.task.name()).into();
        }
        loop {
            watched::failpoint("janitor");
            if self.round().await? != Progress::Unfinished {
                self.context.sleep(self.context.settings.pause).await?;
            }
        }
    }

    /// Runs each task whose time has come. Returns the most urgent of their results.
    async fn round(&mut self) -> Result<Progress, TaskError> {
        self.context.home.verify_schema().await?;
        self.check_clock().await?;
        let activity: String = self.context.scalar("SELECT dedup.activity_v1() /* dedup: activity */", &[]).await?;
        if self.skips_round(&activity) {
            return Ok(Progress::Idle);
        }
        let (mut most_urgent, mut is_complete, mut is_blocked) = (Progress::Idle, true, false);
        for index in 0..self.entries.len() {
            let Entry { task, not_before, .. } = &self.entries[index];
            if Instant::now() < *not_before || self.context.trusted.is_none() && task.needs_trusted_clock() {
                is_complete = false;
                continue;
            }
            let progress = self.run_task(index).await?;
            most_urgent = most_urgent.max(progress);
            is_blocked |= progress == Progress::Blocked;
        }
        if is_blocked {
            tracing::info!(home = self.home, "maintenance postponed by an open transaction");
        }
        let idle_at = self.context.trusted.filter(|_| is_complete && most_urgent == Progress::Idle);
        self.idle = idle_at.map(|time| IdleRound { activity, at_ms: time.home_ms, skipped: 0 });
        Ok(most_urgent)
    }

    fn skips_round(&mut self, activity: &str) -> bool {
        let (Some(idle), Some(time)) = (&mut self.idle, self.context.trusted) else { return false };
        idle.skipped += 1;
        // The delay is also limited to `segment_ms`, the age at which the partition for new keys is replaced.
        let delays_ms = 0..IDLE_MS_MAX.min(self.context.home.settings.segment_ms);
        idle.activity == activity && idle.skipped <= SKIPPED_ROUNDS_MAX && delays_ms.contains(&(time.home_ms - idle.at_ms))
    }

    async fn run_task(&mut self, index: usize) -> Result<Progress, TaskError> {
        let (began, pause) = (Instant::now(), self.context.settings.pause);
        let Report { progress, messages, error } = self.entries[index].task.run(&mut self.context).await;
        let (task, failures) = (self.entries[index].task.name(), self.entries[index].failures);
        for message in messages {
            tracing::info!(home = self.home, task, action = message, "maintenance step completed");
        }
        let (failures, wait) = match error {
            Some(error) if error.needs_reconnect() => return Err(error),
            Some(error) => {
                let error = chain(&error);
                tracing::warn!(home = self.home, task, error, "maintenance task failed");
                self.store_status(task, Some(&error)).await?;
                (failures.saturating_add(1), backoff(pause, failures, began.elapsed()))
            }
            None => {
                // A blocked task has not shown that it works again.
                let has_recovered = failures > 0 && progress != Progress::Blocked && self.store_status(task, None).await?;
                (if has_recovered { 0 } else { failures }, if progress == Progress::Unfinished { Duration::ZERO } else { pause })
            }
        };
        (self.entries[index].failures, self.entries[index].not_before) = (failures, Instant::now() + wait);
        if progress != Progress::Idle {
            // The task may have taken minutes.
            self.check_clock().await?;
        }
        Ok(progress)
    }

    /// Returns whether the status was stored. On a full disk it cannot be, and the tasks that free space must still run.
    async fn store_status(&self, task: &str, error: Option<&str>) -> Result<bool, TaskError> {
        let stored = self.context.client().execute("SELECT dedup.report_task_v1($1, $2) /* dedup: task status */", &[&task, &error]).await;
        match stored.map_err(TaskError::from) {
            Ok(_) => Ok(true),
            Err(error) if error.needs_reconnect() => Err(error),
            Err(error) => {
                tracing::warn!(home = self.home, task, error = chain(&error), "cannot store the status of a maintenance task");
                Ok(false)
            }
        }
    }

    async fn check_clock(&mut self) -> Result<(), TaskError> {
        let clock::Reading { trusted, notice } = self.clock.read(&self.context).await?;
        self.context.trusted = trusted;
        if let Some(notice) = notice {
            tracing::info!(home = self.home, action = notice, "maintenance step completed");
        }
        Ok(())
    }
}

/// Returns how long a task waits after it has run for `took` and failed.
fn backoff(pause: Duration, earlier_failures: u32, took: Duration) -> Duration {
    pause.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(BACKOFF_MAX).max(pause).max(took * BACKOFF_PER_WORK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_task_is_retried_within_a_minute_unless_it_is_expensive() {
        let wait_s = |failures, took_s| backoff(Duration::from_secs(5), failures, Duration::from_secs(took_s)).as_secs();
        assert_eq!([wait_s(0, 0), wait_s(2, 0), wait_s(u32::MAX, 0), wait_s(0, 600)], [5, 20, 60, 2_400]);
    }
}
