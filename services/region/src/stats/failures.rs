//! Tracks why requests have recently got no verdict, so that the console's alerts can name the cause and its start. A streak is a run of
//! failures with the same topic, operation and error code.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use dedup_core::Topic;
use dedup_runtime::unix_seconds;
use dedup_store::FailureStreak;

use crate::http::problem::Code;

/// The operation name for applying an event to a state machine.
pub const EVENT: &str = "event";

/// A streak ends after this time without a failure. It matches the console's period "now", which covers up to two minutes.
const STREAK_TIMEOUT: Duration = Duration::from_secs(120);
/// The limit on tracked streaks, so that an incident in many topics cannot exhaust memory.
const STREAKS_MAX: usize = 1_000;
/// A report has only this many streaks: those with the most failures.
const REPORTED_MAX: usize = 50;

struct Streak {
    count: u64,
    /// The time of the first failure, in Unix seconds.
    since: u64,
    last: Instant,
}

/// The running streaks, by topic, operation and code.
#[derive(Default)]
pub struct FailureStreaks(Mutex<HashMap<(Topic, &'static str, &'static str), Streak>>);

impl FailureStreaks {
    pub fn add(&self, topic: &Topic, operation: &'static str, code: Code) {
        let (mut streaks, key) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), (topic.clone(), operation, code.as_str()));
        if streaks.len() < STREAKS_MAX || streaks.contains_key(&key) {
            let streak = streaks.entry(key).or_insert_with(|| Streak { count: 0, since: unix_seconds(), last: Instant::now() });
            (streak.count, streak.last) = (streak.count + 1, Instant::now());
        }
    }

    /// Drops the streaks that have ended, and returns the longest of the others.
    pub fn running(&self) -> Vec<FailureStreak> {
        let mut streaks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        streaks.retain(|_, streak| streak.last.elapsed() < STREAK_TIMEOUT);
        let mut longest: Vec<_> = streaks.iter().collect();
        longest.sort_by_key(|(_, streak)| Reverse(streak.count));
        let mut running = Vec::new();
        for ((topic, operation, code), Streak { count, since, .. }) in longest.into_iter().take(REPORTED_MAX) {
            let (topic, operation, code) = (topic.to_string(), (*operation).to_owned(), (*code).to_owned());
            running.push(FailureStreak { topic, operation, code, count: *count, since: *since });
        }
        running
    }
}
