//! Tracks the work whose outcome this client has not yet recorded in the service, and rejects new claims in two cases.
//!
//! During an outage, completions (calls that record finished work) pile up. None may be dropped, so a full backlog stops new claims.
//! The backlog also keeps a duplicate message from taking over this client's own work after its lease has expired.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use super::renewal::Term;
use crate::{Applied, ClaimRequest, Error, Problem, Result};

const COMPLETIONS_MAX: usize = 10_000;

/// Counts a client's unrecorded completions, and its releases that continue in the background. Clones share the count.
#[derive(Clone, Debug, Default)]
pub(super) struct Backlog {
    pending: Arc<AtomicUsize>,
    /// The current term (start and length) of the lease of each key whose handler is running, or whose completion is not recorded yet.
    own_work: Arc<Mutex<HashMap<WorkId, watch::Receiver<Term>>>>,
}

/// A topic, group and key.
type WorkId = (String, Option<String>, String);

/// A key that the backlog lists as this client's work until this value is dropped.
#[derive(Debug)]
pub(super) struct OwnWork {
    backlog: Backlog,
    id: WorkId,
    term: watch::Receiver<Term>,
}

impl Drop for OwnWork {
    fn drop(&mut self) {
        let mut own_work = self.backlog.own_work();
        // A later grant of the key may have replaced the entry.
        if own_work.get(&self.id).is_some_and(|term| term.same_channel(&self.term)) {
            own_work.remove(&self.id);
        }
    }
}

/// One pending completion or release, which the backlog counts until this value is dropped.
pub(super) struct PendingCall(Arc<AtomicUsize>);

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Backlog {
    pub fn add(&self) -> PendingCall {
        self.pending.fetch_add(1, Ordering::Relaxed);
        PendingCall(Arc::clone(&self.pending))
    }

    pub fn add_work(&self, topic: &str, claim: &ClaimRequest, term: watch::Receiver<Term>) -> OwnWork {
        let id = work_id(topic, claim);
        self.own_work().insert(id.clone(), term.clone());
        OwnWork { backlog: self.clone(), id, term }
    }

    fn count(&self) -> usize {
        self.pending.load(Ordering::Relaxed)
    }

    fn own_work(&self) -> MutexGuard<'_, HashMap<WorkId, watch::Receiver<Term>>> {
        self.own_work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a temporary error if the backlog is full, or if the claim could take over this client's own work. While the lease of that
    /// work is being renewed, the service refuses the claim itself.
    pub fn admit_claim(&self, topic: &str, claim: &ClaimRequest) -> Result<()> {
        let completions = self.count();
        let detail = if completions >= COMPLETIONS_MAX {
            format!("no new work starts while {completions} completions wait for the service")
        } else if self.own_work().get(&work_id(topic, claim)).is_some_and(|term| term.borrow().is_overdue()) {
            "this client has not yet recorded the outcome of its earlier work on the key".to_owned()
        } else {
            return Ok(());
        };
        Err(Error::Problem(Box::new(Problem {
            status: 503,
            code: "completions-pending".to_owned(),
            applied: Some(Applied::No),
            detail: Some(detail),
            ..Problem::default()
        })))
    }
}

fn work_id(topic: &str, claim: &ClaimRequest) -> WorkId {
    (topic.to_owned(), claim.group.clone(), claim.key.clone())
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use crate::client::renewal::Term;
    use crate::{Advice, Answer, ClaimRequest, Client, Decision, ReleaseKind};

    #[tokio::test]
    async fn a_release_is_not_retried_if_the_caller_can_get_the_same_grant_again() {
        for (request_id, retried) in [(None, 1), (Some("own".to_owned()), 0)] {
            let client = Client::new("http://127.0.0.1:1").expect("a client").with_retries(0);
            let response: Answer = serde_json::from_str(r#"{"verdict":"first","claim_token":"dc1.x"}"#).expect("a verdict");
            let Decision::First(grant) = response.into() else { panic!("not granted") };
            let claim = ClaimRequest { request_id, ..ClaimRequest::new("eu:a") };
            let granted = Decision::First((grant, Term::new(Instant::now(), None)));
            let Decision::First(lease) = client.wrap_grant_in_lease(granted, &claim) else { panic!("not granted") };
            lease.release_as(ReleaseKind::NoEffect, None).await.expect_err("the service is down");
            assert_eq!(client.backlog.count(), retried);
        }
    }

    #[tokio::test]
    async fn a_full_backlog_holds_new_messages_until_a_completion_is_recorded() {
        let client = Client::new("http://127.0.0.1:1").expect("a client").with_retries(0);
        let mut completions: Vec<_> = (0..10_000).map(|_| client.clone().backlog.add()).collect();
        let error = client.lease("t", &ClaimRequest::new("eu:a")).await.expect_err("the backlog is full");
        assert_eq!(error.code(), Some("completions-pending"));
        assert!(matches!(error.advice(), Advice::Hold(_)));
        completions.pop();
        client.backlog.admit_claim("t", &ClaimRequest::new("eu:a")).expect("there is room again");
    }
}
