//! Looks of callers that may leave while they wait: a grant that nobody is there to take is given back at once.
//!
//! A caller that is seen to have left is asked for no more. But a look that is under way may still be granted the key, and a handler may be dropped with its
//! connection. So the look runs in a task of its own, and what nobody has taken from it is released. That is safe only for a request id of our own making:
//! nobody else knows it. With one of the caller's own the same request may come again by another connection and be told of the very grant, which must
//! then stand for its lease.

use std::time::{Duration, Instant};

use dedup_core::{ClaimToken, Group, HomeId, Topic, Verdict};
use dedup_store::{Decision, FinishOp, Rejection, Request, RequestIdentity, Store, watched};
use opentelemetry::trace::FutureExt as _;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// How long giving back may take.
const RELEASE_TIME: Duration = Duration::from_secs(5);

/// Asks as a caller that waits.
///
/// `None`: it had left by the time of the answer, `has_left` says, and was granted nothing.
pub async fn ask(
    store: &Store,
    topic: &Topic,
    query: &Request<'_>,
    deadline: Instant,
    has_left: impl Fn() -> bool,
) -> Option<Result<Decision, Rejection>> {
    if matches!(query.request, RequestIdentity::Given(..)) {
        return Some(store.decide(topic, &[query], deadline).await.pop().expect("one question, one answer"));
    }
    let (tell, told) = oneshot::channel();
    watched::spawn_call("waiting-look", {
        let (store, topic, query) = (store.clone(), topic.clone(), query.to_owned());
        async move {
            watched::point("waiting-look");
            let answer = store.decide(&topic, &[&query], deadline).await.pop().expect("one question, one answer");
            // Unless it is taken, it is given back as it is dropped: here, or with the channel.
            let _ = tell.send(Untaken { answer: Some(answer), home: query.key.home(), topic, group: query.group, store });
        }
        .with_current_context()
    });
    // (No word: the look panicked.)
    let Ok(mut untaken) = told.await else { return Some(Err(Rejection::unknown())) };
    if untaken.is_grant() && has_left() {
        return None;
    }
    untaken.answer.take()
}

/// An answer on its way to its caller.
struct Untaken {
    answer: Option<Result<Decision, Rejection>>,
    home: HomeId,
    topic: Topic,
    group: Group<'static>,
    store: Store,
}

impl Untaken {
    fn is_grant(&self) -> bool {
        self.answer.as_ref().is_some_and(|answer| answer.as_ref().is_ok_and(|answer| answer.verdict == Verdict::First))
    }
}

impl Drop for Untaken {
    fn drop(&mut self) {
        let Some(Ok(answer)) = self.answer.take() else { return };
        if answer.verdict != Verdict::First || Handle::try_current().is_err() {
            return;
        }
        let token = ClaimToken {
            home: self.home,
            topic: self.topic.clone(),
            group: Some(self.group.clone()),
            digest: answer.digest,
            fence: answer.record.fence,
            decided_in: answer.decided_in,
        };
        let store = self.store.clone();
        watched::spawn_call("waiting-release", async move {
            let end = FinishOp::Release { note: Some("granted to a waiting caller that had left".to_owned()) };
            if let Some(Err(refusal)) = store.finish(vec![(token, end)], Instant::now() + RELEASE_TIME).await.pop() {
                tracing::warn!(refusal = ?refusal.kind, "failed to release a disconnected caller's claim; its lease will expire");
            }
        });
    }
}
