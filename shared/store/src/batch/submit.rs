//! Queues a caller's requests for a home, and waits for the results.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use dedup_core::Digest;

use super::item::{Item, Queue, Wait};
use super::job::Job;
use super::operation::Operation;
use crate::home::Home;
use crate::home::connections::large_topic;
use crate::{Rejection, RejectionKind};

impl Home {
    /// Returns a result for each request, in order, by the deadline.
    pub async fn submit<W: Operation>(
        &self,
        queue: &Queue<W>,
        requests: Vec<W::Request>,
        wait: Wait,
    ) -> Vec<Result<W::Response, Rejection>> {
        let count = requests.len();
        let ids: Vec<(Digest, i64)> = requests.iter().map(|request| (W::digest(request), W::request_id(request))).collect();
        let reject = |rejection: Rejection| self.unknown_outcomes.reconcile(&ids, (0..count).map(|_| Err(rejection)).collect());
        if let Some(rejection) = self.rejection() {
            return reject(rejection);
        }
        if self.queued.fetch_add(count, Ordering::Relaxed) + count > self.queue_capacity() {
            self.queued.fetch_sub(count, Ordering::Relaxed);
            return reject(Rejection::not_applied(RejectionKind::Overloaded));
        }
        let (job, done) = Job::new(count, wait.deadline);
        let large_topic = large_topic::<W>(&requests);
        let items = requests.into_iter().enumerate().map(|(index, request)| Item::new(request, Arc::clone(&job), index, wait, large_topic));
        if queue.send(items.collect()).is_err() {
            self.queued.fetch_sub(count, Ordering::Relaxed);
            return reject(Rejection::not_applied(RejectionKind::HomeUnavailable));
        }
        let _ = tokio::time::timeout_at(wait.deadline.into(), done).await;
        let results = job.take(if self.rejection().is_some() { RejectionKind::HomeUnavailable } else { RejectionKind::Overloaded });
        self.unknown_outcomes.reconcile(&ids, results)
    }
}
