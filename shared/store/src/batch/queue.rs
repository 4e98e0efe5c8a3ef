//! Queues a caller's requests for a home, and waits for the results.
//!
//! Large requests get separate calls, so that they do not delay small ones.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use dedup_core::Digest;
use tokio::sync::mpsc;

use super::batcher::Batcher;
use super::item::{Item, Wait};
use super::job::Job;
use super::operation::Operation;
use crate::home::Home;
use crate::rejection::{Rejection, RejectionKind};
use crate::tools::watched;

/// A request with this many items is large. A smaller one takes less than 100 ms even if all its keys are locked.
const LARGE_ITEMS: usize = 16;
/// A request with this much work, in units of one new key, is large too.
const LARGE_WORK: usize = 64;

/// Returns a hash of the request's topic if the request is large.
fn large_topic<W: Operation>(requests: &[W::Request]) -> Option<u64> {
    let is_large = requests.len() >= LARGE_ITEMS || requests.iter().map(W::size).sum::<usize>() >= LARGE_WORK;
    requests.first().filter(|_| is_large).map(|request| BuildHasherDefault::<DefaultHasher>::default().hash_one(W::topic(request)))
}

/// The requests of one operation to one home.
pub struct Queue<W: Operation> {
    home: Arc<Home>,
    items: mpsc::UnboundedSender<Vec<Item<W>>>,
}

impl<W: Operation> Queue<W> {
    /// Starts the queue's batcher.
    #[expect(clippy::disallowed_methods, reason = "the home's backlog bounds the channel")]
    pub fn start(home: &Arc<Home>, state: Arc<W::State>) -> Self {
        let (items, submitted) = mpsc::unbounded_channel();
        watched::spawn(W::NAME, Batcher::run(Arc::clone(home), state, submitted));
        Self { home: Arc::clone(home), items }
    }

    /// Returns a result for each request, in order, by the deadline.
    pub async fn submit(&self, requests: Vec<W::Request>, wait: Wait) -> Vec<Result<W::Response, Rejection>> {
        let (home, backlog, count) = (&self.home, &self.home.backlog, requests.len());
        let ids: Vec<(Digest, i64)> = requests.iter().map(|request| (W::digest(request), W::request_id(request))).collect();
        let reject = |rejection: Rejection| backlog.unknown_outcomes.reconcile(&ids, (0..count).map(|_| Err(rejection)).collect());
        if let Some(rejection) = home.rejection() {
            return reject(rejection);
        }
        if !backlog.try_add(count, home.health.last_change_after_outage()) {
            return reject(Rejection::not_applied(RejectionKind::Overloaded));
        }
        let (job, done) = Job::new(count, wait.deadline);
        let large_topic = large_topic::<W>(&requests);
        let items = requests.into_iter().enumerate().map(|(index, request)| Item::new(request, Arc::clone(&job), index, wait, large_topic));
        if self.items.send(items.collect()).is_err() {
            backlog.remove(count);
            return reject(Rejection::HOME_UNAVAILABLE);
        }
        let _ = tokio::time::timeout_at(wait.deadline.into(), done).await;
        let results = job.take(if home.rejection().is_some() { RejectionKind::HomeUnavailable } else { RejectionKind::Overloaded });
        backlog.unknown_outcomes.reconcile(&ids, results)
    }
}
