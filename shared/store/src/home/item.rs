//! One check, claim or end of one on its way to the home.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use dedup_core::Digest;

use super::Home;
use super::work::Work;
use crate::Refusal;
use crate::batching::job::Job;
use crate::batching::schedule::{Class, Waiting};

/// How long an item of a batch waits for a transaction that holds its key.
const HELD_IN_BATCH_MAX: Duration = Duration::from_millis(250);

/// How long a request waits for its home.
#[derive(Debug, Clone, Copy)]
pub struct Wait {
    pub deadline: Instant,
    /// A single item waits for a held key until the deadline. In a batch, that would delay all the other items.
    is_batch: bool,
}

impl Wait {
    /// For a request with this many items, over all homes.
    pub fn new(deadline: Instant, items: usize) -> Self {
        Self { deadline, is_batch: items > 1 }
    }
}

/// One question on its way.
pub struct Item<W: Work> {
    pub ask: W::Ask,
    pub job: Arc<Job<W::Answer>>,
    pub index: usize,
    /// An earlier attempt may have reached the home.
    pub maybe: bool,
    /// How often it was repeated after a conflict.
    pub again: u8,
    large_topic: Option<u64>,
    is_batch: bool,
    held_since: OnceLock<Instant>,
}

impl<W: Work> Item<W> {
    pub fn new(ask: W::Ask, job: Arc<Job<W::Answer>>, index: usize, wait: Wait, large_topic: Option<u64>) -> Self {
        Self { ask, job, index, maybe: false, again: 0, large_topic, is_batch: wait.is_batch, held_since: OnceLock::new() }
    }

    pub fn answer(self, home: &Home, answer: Result<W::Answer, Refusal>) {
        // "Nothing was changed" cannot be said where an earlier attempt may have been what changed it: a release, and the key claimed since.
        let answer = answer.and_then(|answer| if self.maybe && W::is_void(&answer) { Err(Refusal::unknown()) } else { Ok(answer) });
        let answer = answer.map_err(|refusal| if self.maybe && !refusal.settles() { Refusal::unknown() } else { refusal });
        if let Ok(answer) = &answer {
            W::count(answer, &home.metrics);
        }
        self.job.answer(self.index, answer);
        home.queued.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<W: Work> Waiting for Item<W> {
    fn digest(&self) -> Digest {
        W::digest(&self.ask)
    }

    fn request(&self) -> i64 {
        W::request(&self.ask)
    }

    fn class(&self) -> Class {
        Class { kind: W::kind(&self.ask), large_topic: self.large_topic }
    }

    fn size(&self) -> usize {
        W::size(&self.ask)
    }

    fn goes_together(&self) -> bool {
        W::TOGETHER
    }

    fn deadline(&self) -> Instant {
        self.job.deadline
    }

    fn is_abandoned(&self) -> bool {
        self.job.is_abandoned()
    }

    fn held(&self) {
        self.job.not_applied(self.index, self.maybe, true);
        self.held_since.get_or_init(Instant::now);
    }

    fn gives_up(&self, now: Instant) -> bool {
        self.is_batch && self.held_since.get().is_some_and(|since| now >= *since + HELD_IN_BATCH_MAX)
    }
}
