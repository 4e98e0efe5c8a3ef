//! Releases a claim that is granted (gets `first`) after its caller has disconnected. The caller is a waiter: it sent `wait_ms`, so the
//! handler polls the store while another consumer has the key.
//!
//! Polling stops once a disconnect is detected, but a poll in flight can still be granted the key, and the handler can be dropped
//! with its connection. Each poll therefore runs in its own task, and a grant that the handler does not receive is released at once.
//!
//! This is safe only for a generated request id, which no client knows. A caller that sent its own id can retry on another
//! connection and receive the same grant, which must then hold for its whole lease.

use std::sync::Arc;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use dedup_core::{ClaimToken, Group, HomeId, ReleaseKind, Topic, TopicPolicy, Verdict};
use dedup_store::{Decision, FinishOp, LogLimit, Rejection, Request, RequestIdentity, Store, watched};
use opentelemetry::trace::FutureExt as _;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

static FAILURE_LOG: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// The timeout for releasing an undelivered grant.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends a waiter's request to the store.
///
/// Returns `None` if the caller has already disconnected, or if the key was granted after it disconnected. That grant is released.
pub async fn poll(
    store: &Store,
    policy: &Arc<TopicPolicy>,
    request: &Request<'_>,
    deadline: Instant,
    is_disconnected: impl Fn() -> bool,
) -> Option<Result<Decision, Rejection>> {
    if is_disconnected() {
        return None;
    }
    if matches!(request.request, RequestIdentity::Given(..)) {
        return Some(store.claims().decide(policy, &[request], deadline).await.pop().expect("one result per request"));
    }
    let (sender, receiver) = oneshot::channel();
    watched::spawn_call("waiting-look", {
        let (store, policy, request) = (store.clone(), Arc::clone(policy), request.to_owned());
        async move {
            watched::failpoint("waiting-look");
            let decision = store.claims().decide(&policy, &[&request], deadline).await.pop().expect("one result per request");
            let topic = policy.topic.clone();
            // If the handler is gone, the guard is dropped here or with the channel.
            let _ = sender.send(ReleaseGuard { decision: Some(decision), home: request.key.home(), topic, group: request.group, store });
        }
        .with_current_context()
    });
    // The channel closes without a value if the task panics.
    let Ok(mut guard) = receiver.await else { return Some(Err(Rejection::unknown())) };
    if guard.is_grant() && is_disconnected() {
        return None;
    }
    guard.decision.take()
}

/// Carries the store's decision to the handler. If it is dropped while it holds a grant, it releases the claim.
struct ReleaseGuard {
    decision: Option<Result<Decision, Rejection>>,
    home: HomeId,
    topic: Topic,
    group: Group<'static>,
    store: Store,
}

impl ReleaseGuard {
    fn is_grant(&self) -> bool {
        self.decision.as_ref().is_some_and(|result| result.as_ref().is_ok_and(|decision| decision.verdict == Verdict::First))
    }
}

impl Drop for ReleaseGuard {
    fn drop(&mut self) {
        let Some(Ok(decision)) = self.decision.take() else { return };
        if decision.verdict != Verdict::First || Handle::try_current().is_err() {
            return;
        }
        let token = ClaimToken {
            home: self.home,
            topic: self.topic.clone(),
            group: Some(self.group.clone()),
            digest: decision.digest,
            fence: decision.record.fence,
            decided_in: decision.decided_in,
        };
        let store = self.store.clone();
        watched::spawn_call("waiting-release", async move {
            let release = FinishOp::Release { kind: ReleaseKind::NotStarted, note: None };
            if let Some(Err(rejection)) = store.claims().finish(vec![(token, release)], Instant::now() + RELEASE_TIMEOUT).await.pop()
                && let Some(suppressed) = FAILURE_LOG.admit()
            {
                tracing::warn!(suppressed, rejection = ?rejection.kind, "failed to release a disconnected caller's claim; its lease will expire");
            }
        });
    }
}
