//! Claims that wait for somebody else's open claim. However many wait for one key in this instance, one of them looks, for all.
//!
//! The others are woken when a look finds a change and then ask for themselves: each needs a verdict of its own, and only one of them can
//! be the next owner. Whoever looked and leaves (answered, out of time, hung up) makes way for the next in line; what it may still be granted is
//! given back ([`crate::dispatch::disconnect`]).

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use dedup_core::{Digest, RequestTerms, TopicPolicy, Verdict};
use dedup_store::{Applied, Decision, Rejection, Request};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Pause between two looks at a key.
const STEP: Duration = Duration::from_millis(100);
/// Less than this is not worth another look.
const LEAST: Duration = Duration::from_millis(5);

/// Keys that somebody waits for.
#[derive(Default)]
pub struct Waiting {
    /// Each line, and the number of claims in it.
    keys: Mutex<HashMap<Digest, (Arc<Line>, usize)>>,
    ending: CancellationToken,
}

/// All who wait for one key.
struct Line {
    /// Held by the one who looks: when it last did.
    looked: tokio::sync::Mutex<Instant>,
    /// What it saw last, while that is still `in_progress`.
    seen: Mutex<Option<Arc<Decision>>>,
    /// Rises when a look found a change.
    changes: watch::Sender<u64>,
}

/// A place in a line; the line ends with its last place.
struct Place<'a> {
    waiting: &'a Waiting,
    digest: Digest,
    line: Arc<Line>,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut keys = self.waiting.keys.lock().expect("no panic while held");
        let (_, claims) = keys.get_mut(&self.digest).expect("a line outlives its places");
        *claims -= 1;
        if *claims == 0 {
            keys.remove(&self.digest);
        }
    }
}

impl Waiting {
    /// Ends all waits, those to come too: the service is about to stop, and nobody should wait for it longer than needed.
    pub fn end(&self) {
        self.ending.cancel();
    }

    fn join(&self, digest: Digest) -> Place<'_> {
        let new = || {
            let looked = tokio::sync::Mutex::new(Instant::now());
            Arc::new(Line { looked, seen: Mutex::default(), changes: watch::Sender::new(0) })
        };
        let mut keys = self.keys.lock().expect("no panic while held");
        let (line, claims) = keys.entry(digest).or_insert_with(|| (new(), 0));
        *claims += 1;
        Place { waiting: self, digest, line: Arc::clone(line) }
    }

    /// Returns the number of claims that are waiting.
    pub fn claims(&self) -> usize {
        self.keys.lock().expect("no panic while held").values().map(|(_, claims)| claims).sum()
    }

    /// Waits while the answer is `in_progress`, at most until `until`; `ask` asks the question anew. What is answered at the end was seen
    /// during the wait, less than [`STEP`] and a look ago.
    pub async fn wait(
        &self,
        mut answer: Decision,
        (query, policy): (&Request<'_>, &TopicPolicy),
        until: Instant,
        mut ask: impl AsyncFnMut() -> Result<Decision, Rejection>,
    ) -> Result<Decision, Rejection> {
        if answer.verdict != Verdict::InProgress || left(until) < LEAST {
            return Ok(answer);
        }
        let place = self.join(answer.digest);
        let line = &place.line;
        let mut changes = line.changes.subscribe();
        loop {
            tokio::select! {
                () = self.ending.cancelled() => return Ok(answer),
                mut looked = line.looked.lock() => return line.look(answer, until, &mut looked, &self.ending, ask).await,
                _ = changes.changed() => match ask().await {
                    // The caller's time ended during this look, which changed nothing: the one before stands. One that may have been granted the key is
                    // said to be unknown, never to be what it was before.
                    Err(refusal) if refusal.applied == Applied::No && Instant::now() >= until => return Ok(answer),
                    newer => answer = newer?,
                },
                () = tokio::time::sleep(left(until)) => {
                    let seen = line.seen.lock().expect("no panic while held").clone();
                    let question = RequestTerms { request: None, rules: policy.rules(), ..query.terms() };
                    return Ok(seen.and_then(|seen| seen.for_next_request(&question)).unwrap_or(answer));
                }
            }
            if answer.verdict != Verdict::InProgress || left(until) < LEAST {
                return Ok(answer);
            }
        }
    }
}

impl Line {
    /// Looks for all until there is a change, or this one's time is over.
    async fn look(
        &self,
        mut answer: Decision,
        until: Instant,
        looked: &mut Instant,
        ending: &CancellationToken,
        mut ask: impl AsyncFnMut() -> Result<Decision, Rejection>,
    ) -> Result<Decision, Rejection> {
        loop {
            // No later than the lease's end: then one of those who wait takes over.
            let lease = Duration::from_millis(u64::try_from(answer.record.ends_ms - answer.at_ms).unwrap_or(0)).max(LEAST);
            let pause = STEP.min(lease).saturating_sub(looked.elapsed()).min(left(until));
            let stops = tokio::select! {
                () = ending.cancelled() => true,
                () = tokio::time::sleep(pause) => false,
            };
            if stops || left(until) < LEAST {
                return Ok(answer);
            }
            *looked = Instant::now();
            match ask().await {
                Err(refusal) if refusal.applied == Applied::No && Instant::now() >= until => return Ok(answer),
                Err(refusal) => {
                    // The others would otherwise find out one pause after another.
                    self.changes.send_modify(|n| *n += 1);
                    return Err(refusal);
                }
                Ok(newer) if newer.verdict == Verdict::InProgress => {
                    *self.seen.lock().expect("no panic while held") = Some(Arc::new(newer.clone()));
                    answer = newer;
                }
                Ok(newer) => {
                    self.changes.send_modify(|n| *n += 1);
                    return Ok(newer);
                }
            }
        }
    }
}

fn left(until: Instant) -> Duration {
    until.saturating_duration_since(Instant::now())
}
