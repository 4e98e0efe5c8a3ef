//! The past hour of this instance's answers, by topic and home.
//!
//! Every ten seconds the counters of the metrics are read, which is all that happens while nobody looks. What is kept is bounded as they are: a topic and home
//! that were asked about within the hour take one kilobyte.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use dedup_core::{HomeId, Topic};
use dedup_store::watched;
use tokio_util::sync::CancellationToken;

use crate::telemetry::metrics::{Decisions, Tally};

const TICK: Duration = Duration::from_secs(10);
const TICKS_A_STEP: u64 = 3;
/// Seconds of a step of the picture.
pub const STEP_SECONDS: u64 = 30;
/// Steps of an hour.
const STEPS: usize = 120;

/// Answers of one step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Step {
    pub first: u32,
    pub duplicate: u32,
}

impl Step {
    pub fn sum<'a>(steps: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        steps.into_iter().for_each(|step| sum.add(*step));
        sum
    }

    pub fn add(&mut self, other: Self) {
        self.first = self.first.saturating_add(other.first);
        self.duplicate = self.duplicate.saturating_add(other.duplicate);
    }

    /// duplicate / (first + duplicate); `None` while there is neither.
    pub fn duplicate_rate(self) -> Option<f64> {
        let (first, duplicate) = (f64::from(self.first), f64::from(self.duplicate));
        (first + duplicate > 0.0).then(|| duplicate / (first + duplicate))
    }
}

/// The counters as they were.
type Look = (Instant, Vec<Tally>);

/// What is kept.
#[derive(Clone)]
pub struct History {
    decisions: Arc<Decisions>,
    past: Arc<Mutex<Past>>,
}

struct Past {
    /// The latest two looks: what happens now is measured from the older one, so over ten to twenty seconds.
    older: Look,
    newer: Look,
    ticks: u64,
    /// The latest step is the last one, and under way.
    lanes: HashMap<(Topic, HomeId), VecDeque<Step>>,
}

/// One topic and home.
pub struct Lane {
    /// What came within the latest seconds.
    pub now: Tally,
    /// The steps of the hour that it has, the latest last.
    pub steps: Vec<Step>,
}

/// All of them, and how many seconds "now" is.
pub struct Reading {
    pub seconds: f64,
    pub lanes: Vec<Lane>,
}

impl History {
    /// Begins to keep.
    pub fn start(decisions: &Arc<Decisions>, stop: &CancellationToken) -> Self {
        let begun: Look = (Instant::now(), Vec::new());
        let past = Past { older: begun.clone(), newer: begun, ticks: 0, lanes: HashMap::new() };
        let this = Self { decisions: Arc::clone(decisions), past: Arc::new(Mutex::new(past)) };
        let (keeping, stop) = (this.clone(), stop.clone());
        watched::spawn("history", async move {
            let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + TICK, TICK);
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    _ = ticks.tick() => {}
                    () = stop.cancelled() => return,
                }
                let tallies = keeping.decisions.tallies();
                keeping.past.lock().unwrap_or_else(PoisonError::into_inner).keep((Instant::now(), tallies));
            }
        });
        this
    }

    /// What is known now, of what `may_see` allows.
    #[must_use]
    pub fn read(&self, may_see: impl Fn(&Topic) -> bool) -> Reading {
        let tallies = self.decisions.tallies();
        let past = self.past.lock().unwrap_or_else(PoisonError::into_inner);
        let (since, then) = &past.older;
        let lane = |tally: Tally| Lane { steps: past.steps(&tally), now: since_look(tally, then) };
        let lanes = tallies.into_iter().filter(|tally| may_see(&tally.topic)).map(lane).collect();
        Reading { seconds: since.elapsed().as_secs_f64().max(0.1), lanes }
    }
}

fn found<'a>(look: &'a [Tally], tally: &Tally) -> Option<&'a Tally> {
    let at = look.binary_search_by(|other| (&other.topic, other.home).cmp(&(&tally.topic, tally.home)));
    at.ok().map(|at| &look[at])
}

fn since_look(tally: Tally, look: &[Tally]) -> Tally {
    match found(look, &tally) {
        Some(earlier) => tally.since(earlier),
        None => tally,
    }
}

/// First and duplicate.
fn step(tally: &Tally) -> Step {
    let small = |n: u64| u32::try_from(n).unwrap_or(u32::MAX);
    Step { first: small(tally.first), duplicate: small(tally.duplicate) }
}

impl Past {
    /// Takes a new look at the counters.
    fn keep(&mut self, look: Look) {
        if self.ticks.is_multiple_of(TICKS_A_STEP) {
            self.lanes.retain(|_, steps| {
                steps.push_back(Step::default());
                if steps.len() > STEPS {
                    steps.pop_front();
                }
                steps.iter().any(|step| *step != Step::default())
            });
        }
        self.ticks += 1;
        for tally in &look.1 {
            let new = step(&since_look(tally.clone(), &self.newer.1));
            if new != Step::default() {
                let steps = self.lanes.entry((tally.topic.clone(), tally.home)).or_insert_with(|| VecDeque::from([Step::default()]));
                steps.back_mut().expect("each has a step under way").add(new);
            }
        }
        self.older = std::mem::replace(&mut self.newer, look);
    }

    fn steps(&self, tally: &Tally) -> Vec<Step> {
        let kept = self.lanes.get(&(tally.topic.clone(), tally.home));
        kept.map(|steps| steps.iter().copied().collect()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use dedup_core::Tier;

    use super::*;

    fn tally(topic: &str, first: u64, duplicate: u64) -> Tally {
        Tally {
            topic: Topic::parse(topic).expect("a name"),
            home: HomeId(0),
            first,
            duplicate,
            in_progress: 0,
            mismatch: 0,
            outside_window: 0,
            exhausted: 0,
            in_doubt: 0,
            replayed: 0,
            undecided: 0,
            told_by: [0; Tier::ALL.len()],
        }
    }

    #[test]
    fn an_hour_is_kept_and_no_more() {
        let begun = Instant::now();
        let mut past = Past { older: (begun, vec![]), newer: (begun, vec![]), ticks: 0, lanes: HashMap::new() };
        for n in 1..=3 {
            past.keep((begun, vec![tally("a", 10 * n, n)]));
        }
        assert_eq!(past.steps(&tally("a", 0, 0)), [Step { first: 30, duplicate: 3 }]);
        past.keep((begun, vec![tally("a", 31, 9), tally("b", 1, 0)]));
        assert_eq!(past.steps(&tally("a", 0, 0)), [Step { first: 30, duplicate: 3 }, Step { first: 1, duplicate: 6 }]);
        assert_eq!(past.steps(&tally("b", 0, 0)), [Step { first: 1, duplicate: 0 }]);
        assert_eq!(since_look(tally("a", 41, 9), &past.newer.1), tally("a", 10, 0));
        // Nobody asks any more: after an hour nothing of it is left, and what comes later is counted from there.
        let same = || vec![tally("a", 31, 9), tally("b", 1, 0)];
        for _ in 0..STEPS as u64 * TICKS_A_STEP {
            past.keep((begun, same()));
        }
        assert!(past.lanes.is_empty());
        past.keep((begun, vec![tally("a", 32, 9)]));
        assert_eq!(past.steps(&tally("a", 0, 0)), [Step { first: 1, duplicate: 0 }]);
    }
}
