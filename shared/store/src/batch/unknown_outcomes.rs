//! Tracks requests that may have committed, so that a failed retry is not reported as "not applied".

use std::collections::{HashMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use dedup_core::Digest;

use crate::{Applied, Rejection};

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
    known: HashMap<(Digest, i64), u64>,
    order: VecDeque<((Digest, i64), u64)>,
    next: u64,
}

impl UnknownOutcomes {
    /// Records that an attempt may have committed, or still may.
    pub fn note(&self, request: (Digest, i64)) {
        let mut inner = self.inner.lock().expect("no panic while held");
        inner.next += 1;
        let n = inner.next;
        inner.known.insert(request, n);
        inner.order.push_back((request, n));
        while inner.order.len() > REQUESTS_MAX {
            if let Some((oldest, n)) = inner.order.pop_front()
                && inner.known.get(&oldest) == Some(&n)
            {
                inner.known.remove(&oldest);
            }
        }
        self.len.store(inner.known.len(), Ordering::Release);
    }

    /// Whether the request has an attempt with an unknown outcome.
    pub fn knows(&self, request: (Digest, i64)) -> bool {
        self.len.load(Ordering::Acquire) > 0 && self.inner.lock().expect("no panic while held").known.contains_key(&request)
    }

    /// Updates the set from the results. The rejection of a request that stays in the set becomes an unknown outcome.
    pub fn reconcile<A>(&self, requests: &[(Digest, i64)], mut responses: Vec<Result<A, Rejection>>) -> Vec<Result<A, Rejection>> {
        for (request, response) in requests.iter().zip(&mut responses) {
            match response {
                Err(rejection) if rejection.applied == Applied::Unknown => self.note(*request),
                _ if self.len.load(Ordering::Acquire) == 0 => {}
                Err(rejection) if !rejection.settles() => {
                    if self.inner.lock().expect("no panic while held").known.contains_key(request) {
                        *rejection = Rejection::unknown();
                    }
                }
                _ => {
                    let mut inner = self.inner.lock().expect("no panic while held");
                    inner.known.remove(request);
                    if inner.known.is_empty() {
                        inner.order.clear();
                    }
                    self.len.store(inner.known.len(), Ordering::Release);
                }
            }
        }
        responses
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RejectionKind;
    use uuid::Uuid;

    #[test]
    fn what_is_in_doubt_stays_so_until_it_is_answered() {
        let outcomes = UnknownOutcomes::default();
        let (ours, other) = ((Digest(Uuid::from_u128(1)), 7), (Digest(Uuid::from_u128(1)), 8));
        let no = || Err::<(), _>(Rejection::not_applied(RejectionKind::Overloaded));
        let unknown = |responses: Vec<Result<(), Rejection>>| responses.iter().map(|a| a == &Err(Rejection::unknown())).collect::<Vec<_>>();
        assert_eq!(unknown(outcomes.reconcile(&[ours], vec![no()])), [false]);
        outcomes.reconcile(&[ours], vec![Err::<(), _>(Rejection::unknown())]);
        assert_eq!(unknown(outcomes.reconcile(&[ours, other], vec![no(), no()])), [true, false]);
        outcomes.reconcile(&[ours], vec![Ok(())]);
        assert_eq!(unknown(outcomes.reconcile(&[ours], vec![no()])), [false]);
        for n in 0..2 * REQUESTS_MAX as u128 {
            outcomes.note((Digest(Uuid::from_u128(n)), 0));
        }
        assert_eq!(outcomes.len.load(Ordering::Acquire), REQUESTS_MAX);
    }
}
