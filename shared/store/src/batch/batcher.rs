//! The task that sends the batches of a [`Schedule`] to a home, and reports each finished call back to it.
//!
//! A lane is room for one concurrent call. The locked lane is an extra one, for retrying keys that another transaction has locked.

use std::sync::Arc;
use std::time::Instant;

use dedup_core::Digest;
use tokio::sync::mpsc;
use tracing::Instrument;

use super::call::call;
use super::item::Item;
use super::operation::Operation;
use crate::batch::job::Job;
use crate::batch::schedule::{Batch, Ended, Entry, Lanes, Schedule, Unfinished};
use crate::home::Home;
use crate::rejection::{Rejection, RejectionKind};
use crate::tools::trace::Traced;
use crate::tools::watched;

/// Frees a call's digests (hashes of its keys) and lane, and responds to its callers, even if the call panics.
struct CallGuard<W: Operation> {
    home: Arc<Home>,
    digests: Vec<Digest>,
    result_slots: Vec<(Arc<Job<W::Response>>, usize)>,
    locked_lane: bool,
    began: Instant,
    ended: mpsc::UnboundedSender<Ended<Item<W>>>,
}

impl<W: Operation> CallGuard<W> {
    fn finish(mut self, unfinished: Unfinished<Item<W>>) {
        self.result_slots.clear();
        self.end_call(unfinished);
    }

    fn end_call(&mut self, unfinished: Unfinished<Item<W>>) {
        let digests = std::mem::take(&mut self.digests);
        let _ = self.ended.send(Ended { digests, unfinished, was_locked_lane: self.locked_lane, took: self.began.elapsed() });
    }
}

impl<W: Operation> Drop for CallGuard<W> {
    fn drop(&mut self) {
        if self.digests.is_empty() {
            return;
        }
        // After a panic or during shutdown, the call may already have reached the home.
        let pending = self.result_slots.drain(..).filter(|(job, index)| job.respond(*index, Err(Rejection::unknown()))).count();
        self.home.backlog.remove(pending);
        self.end_call(Unfinished::default());
    }
}

pub struct Batcher<W: Operation> {
    home: Arc<Home>,
    state: Arc<W::State>,
    schedule: Schedule<Item<W>>,
    ended: mpsc::UnboundedSender<Ended<Item<W>>>,
}

impl<W: Operation> Batcher<W> {
    /// Runs until `submitted` is closed and all its items are done.
    #[expect(clippy::disallowed_methods, reason = "each call sends one message, and the lanes limit the calls")]
    pub async fn run(home: Arc<Home>, state: Arc<W::State>, mut submitted: mpsc::UnboundedReceiver<Vec<Item<W>>>) {
        let (ended, mut ended_calls) = mpsc::unbounded_channel();
        let mut this = Self { home, state, schedule: Schedule::new(Instant::now()), ended };
        let mut open = true;
        loop {
            let busy_until = this.schedule.busy_until(this.lanes(), Instant::now());
            let wake = this.schedule.next_wake(this.lanes()).into_iter().chain(busy_until).min();
            tokio::select! {
                items = submitted.recv(), if open && busy_until.is_none() => match items {
                    Some(items) => this.enqueue(items),
                    None => open = false,
                },
                Some(finished) = ended_calls.recv() => this.call_ended(finished),
                () = tokio::time::sleep_until(wake.unwrap_or_else(Instant::now).into()), if wake.is_some() => {}
            }
            while let Ok(items) = submitted.try_recv() {
                this.enqueue(items);
            }
            while let Ok(finished) = ended_calls.try_recv() {
                this.call_ended(finished);
            }
            watched::failpoint(W::NAME);
            this.schedule.wake(Instant::now());
            this.send();
            if this.schedule.is_lock_retry_due(Instant::now()) {
                this.send_locked();
            }
            if !open && this.schedule.is_idle() {
                return;
            }
        }
    }

    fn lanes(&self) -> Lanes {
        Lanes { calls_max: self.home.link.calls_max(), is_remote: self.home.link.is_remote() }
    }

    fn enqueue(&mut self, items: Vec<Item<W>>) {
        if let Some(rejection) = self.home.rejection() {
            items.into_iter().for_each(|item| item.respond(&self.home, Err(rejection)));
        } else {
            self.schedule.enqueue(items);
        }
    }

    fn call_ended(&mut self, ended: Ended<Item<W>>) {
        self.home.metrics.locked_keys(&self.home.spec.name, ended.unfinished.locked.len());
        self.schedule.end_call(ended, Instant::now());
    }

    /// Starts as many calls as the schedule allows.
    fn send(&mut self) {
        while let Some(batch) = self.schedule.next(self.lanes(), Instant::now()) {
            let entries = self.account_for(batch);
            if entries.is_empty() {
                return;
            }
            self.start(entries, false);
        }
    }

    fn send_locked(&mut self) {
        if let Some(rejection) = self.home.rejection() {
            self.schedule.take_locked().into_iter().for_each(|item| item.respond(&self.home, Err(rejection)));
            return;
        }
        let batch = self.schedule.next_locked(Instant::now(), self.home.link.round_trip().unwrap_or_default());
        let entries = self.account_for(batch);
        if !entries.is_empty() {
            self.start(entries, true);
        }
    }

    /// Handles the items that the schedule has set aside, and returns the entries to send.
    fn account_for(&self, batch: Batch<Item<W>>) -> Vec<Entry<Item<W>>> {
        // Another attempt of these requests may commit, so they must not be rejected as "not applied".
        batch.repeated.into_iter().for_each(|request| self.home.backlog.unknown_outcomes.insert(request));
        self.home.metrics.locked_keys(&self.home.spec.name, batch.locked);
        self.home.backlog.remove(batch.abandoned);
        batch.busy.into_iter().for_each(|item| item.respond(&self.home, Err(Rejection::not_applied(RejectionKind::KeyBusy))));
        batch.entries
    }

    fn start(&self, entries: Vec<Entry<Item<W>>>, locked_lane: bool) {
        let digests: Vec<Digest> = entries.iter().map(|e| W::digest(&e.leader.request)).collect();
        let (home, state) = (Arc::clone(&self.home), Arc::clone(&self.state));
        let result_slots = entries
            .iter()
            .flat_map(|e| std::iter::once(&e.leader).chain(&e.followers))
            .map(|item| (Arc::clone(&item.job), item.index))
            .collect();
        let guard =
            CallGuard { home: Arc::clone(&home), digests, result_slots, locked_lane, began: Instant::now(), ended: self.ended.clone() };
        // A separate task, so that a caller's disconnect cannot cancel a commit.
        watched::spawn_call("call", async move {
            let mut unfinished = Unfinished::default();
            // The call gets a span only if one of its requests is traced.
            let followers = |e: &Entry<Item<W>>| e.followers.iter().filter_map(|f| f.job.trace.clone()).collect::<Vec<_>>();
            let traced = entries.iter().flat_map(|e| e.leader.job.trace.clone().into_iter().chain(followers(e)));
            let mut span = Traced::call(&home.spec.name, W::NAME, entries.len(), traced);
            let log = span.log_span();
            watched::failpoint("call");
            call(&home, &*state, entries, locked_lane, &mut unfinished, &mut span).instrument(log).await;
            guard.finish(unfinished);
        });
    }
}
