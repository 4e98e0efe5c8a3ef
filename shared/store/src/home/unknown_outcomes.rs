//! Tracks requests that may have committed, so that a failed retry is not reported as "not applied".

use std::collections::{HashMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use dedup_core::Digest;

use crate::rejection::{Applied, Rejection};

/// About 10 MB. The oldest requests are evicted first.
const REQUESTS_MAX: usize = 100_000;

#[derive(Default)]
pub struct UnknownOutcomes {
    /// Avoids the lock in the usual case of an empty set.
    len: AtomicUsize,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// By digest (hash of the key) and request id, the sequence number of the request's latest entry in `order`.
    requests: HashMap<(Digest, i64), u64>,
    order: VecDeque<((Digest, i64), u64)>,
    next: u64,
}

impl UnknownOutcomes {
    /// Records that an attempt may have committed, or still may.
    pub fn insert(&self, request: (Digest, i64)) {
        let mut inner = self.inner.lock().expect("the lock is not poisoned");
        inner.next += 1;
        let n = inner.next;
        inner.requests.insert(request, n);
        inner.order.push_back((request, n));
        while inner.order.len() > REQUESTS_MAX {
            if let Some((oldest, n)) = inner.order.pop_front()
                && inner.requests.get(&oldest) == Some(&n)
            {
                inner.requests.remove(&oldest);
            }
        }
        self.len.store(inner.requests.len(), Ordering::Release);
    }

    pub fn is_empty(&self) -> bool {
        self.len.load(Ordering::Acquire) == 0
    }

    /// Whether the request has an attempt with an unknown outcome.
    pub fn contains(&self, request: (Digest, i64)) -> bool {
        !self.is_empty() && self.inner.lock().expect("the lock is not poisoned").requests.contains_key(&request)
    }

    /// Updates the set from the results. The rejection of a request that stays in the set becomes an unknown outcome.
    pub fn reconcile<A>(&self, requests: &[(Digest, i64)], mut responses: Vec<Result<A, Rejection>>) -> Vec<Result<A, Rejection>> {
        for (request, response) in requests.iter().zip(&mut responses) {
            match response {
                Err(rejection) if rejection.applied == Applied::Unknown => self.insert(*request),
                _ if self.is_empty() => {}
                Err(rejection) if !rejection.resolves_unknown_outcome() => {
                    if self.inner.lock().expect("the lock is not poisoned").requests.contains_key(request) {
                        *rejection = Rejection::unknown();
                    }
                }
                _ => {
                    let mut inner = self.inner.lock().expect("the lock is not poisoned");
                    inner.requests.remove(request);
                    if inner.requests.is_empty() {
                        inner.order.clear();
                    }
                    self.len.store(inner.requests.len(), Ordering::Release);
                }
            }
        }
        responses
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rejection::RejectionKind;
    use uuid::Uuid;

    #[test]
    fn an_outcome_stays_unknown_until_a_retry_succeeds() {
        let outcomes = UnknownOutcomes::default();
        let (request, other) = ((Digest(Uuid::from_u128(1)), 7), (Digest(Uuid::from_u128(1)), 8));
        let rejected = || Err::<(), _>(Rejection::not_applied(RejectionKind::Overloaded));
        let unknown = |responses: Vec<Result<(), Rejection>>| {
            responses.iter().map(|response| response == &Err(Rejection::unknown())).collect::<Vec<_>>()
        };
        assert_eq!(unknown(outcomes.reconcile(&[request], vec![rejected()])), [false]);
        outcomes.reconcile(&[request], vec![Err::<(), _>(Rejection::unknown())]);
        assert_eq!(unknown(outcomes.reconcile(&[request, other], vec![rejected(), rejected()])), [true, false]);
        outcomes.reconcile(&[request], vec![Ok(())]);
        assert_eq!(unknown(outcomes.reconcile(&[request], vec![rejected()])), [false]);
        for n in 0..2 * REQUESTS_MAX as u128 {
            outcomes.insert((Digest(Uuid::from_u128(n)), 0));
        }
        assert_eq!(outcomes.len.load(Ordering::Acquire), REQUESTS_MAX);
    }
}
