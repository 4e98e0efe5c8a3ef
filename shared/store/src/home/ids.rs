//! Ids: whoever waits while a call is under way shares the next one.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::Home;
use crate::postgres::call_ids;
use crate::{Rejection, RejectionKind, watched};

/// Longest one call takes; it serves callers with deadlines of their own.
const PATIENCE: Duration = Duration::from_secs(2);

type FirstId = Result<String, Rejection>;

/// Who waits for ids of one home.
#[derive(Default)]
pub struct IdCalls {
    waiting: Mutex<Vec<oneshot::Sender<FirstId>>>,
    /// Held while a call is under way.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl IdCalls {
    fn take(&self) -> Vec<oneshot::Sender<FirstId>> {
        std::mem::take(&mut self.waiting.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Home {
    /// The first of 10,000 ids that are this caller's alone. They are above all that were given out before it asked.
    pub async fn next_ids(self: &Arc<Self>, deadline: Instant) -> FirstId {
        let (tell, mut told) = oneshot::channel();
        self.ids.waiting.lock().unwrap_or_else(PoisonError::into_inner).push(tell);
        let late = tokio::time::sleep_until(deadline.into());
        tokio::pin!(late);
        tokio::select! {
            biased;
            told = &mut told => return told.unwrap_or(Err(Rejection::unknown())),
            () = &mut late => return Err(Rejection::not_applied(RejectionKind::Overloaded)),
            turn = Arc::clone(&self.ids.turn).lock_owned() => {
                let callers = self.ids.take();
                if !callers.is_empty() {
                    let home = Arc::clone(self);
                    // A task of its own: whoever began it may leave.
                    watched::spawn_call("ids", async move {
                        home.tell_ids(callers).await;
                        drop(turn);
                    });
                }
            }
        }
        tokio::select! {
            told = told => told.unwrap_or(Err(Rejection::unknown())),
            () = late => Err(Rejection::not_applied(RejectionKind::Overloaded)),
        }
    }

    async fn tell_ids(&self, callers: Vec<oneshot::Sender<FirstId>>) {
        let callers: Vec<_> = callers.into_iter().filter(|caller| !caller.is_closed()).collect();
        let n = i32::try_from(callers.len()).unwrap_or(i32::MAX);
        let called = self
            .on_line(self.connection(true).await, Instant::now() + self.timeout(PATIENCE, 2), async |client, who| {
                call_ids(client, who, n).await
            })
            .await;
        let found = called.and_then(|found| {
            found.ok_or_else(|| {
                self.mark_wrong_server("wrong-home");
                Rejection::not_applied(RejectionKind::HomeUnavailable)
            })
        });
        match found {
            // (Whoever has left meanwhile leaves a gap.)
            Ok(ids) => callers.into_iter().zip(ids).for_each(|(caller, first)| drop(caller.send(Ok(first)))),
            Err(refusal) => callers.into_iter().for_each(|caller| drop(caller.send(Err(refusal)))),
        }
    }
}
