//! Allocates blocks of unique ids from a home. Requests that arrive during one call share the next call.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use dedup_core::HomeId;
use tokio::sync::oneshot;
use tokio_postgres::Row;

use super::Claims;
use crate::home::Home;
use crate::home::link::Lane;
use crate::postgres::calls::if_ok;
use crate::rejection::{Rejection, RejectionKind};
use crate::tools::watched;

/// The limit on one call. Each request also has its own deadline.
const TIMEOUT: Duration = Duration::from_secs(2);

type FirstId = Result<String, Rejection>;

/// The requests that wait for ids from one home.
#[derive(Default)]
pub struct IdQueue {
    waiting: Mutex<Vec<oneshot::Sender<FirstId>>>,
    /// Held while a call is under way.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl IdQueue {
    fn take(&self) -> Vec<oneshot::Sender<FirstId>> {
        std::mem::take(&mut self.waiting.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Claims {
    /// Reserves 10,000 consecutive ids, and returns the first.
    ///
    /// # Errors
    /// The home is unavailable.
    pub async fn next_ids(&self, home: HomeId, deadline: Instant) -> Result<String, Rejection> {
        let (ids, home) = (&self.queues(home).ids, self.tiers.homes.get(home));
        let (sender, mut response) = oneshot::channel();
        ids.waiting.lock().unwrap_or_else(PoisonError::into_inner).push(sender);
        let timeout = tokio::time::sleep_until(deadline.into());
        tokio::pin!(timeout);
        tokio::select! {
            biased;
            response = &mut response => return response.unwrap_or(Err(Rejection::unknown())),
            () = &mut timeout => return Err(Rejection::not_applied(RejectionKind::Overloaded)),
            turn = Arc::clone(&ids.turn).lock_owned() => {
                let callers = ids.take();
                if !callers.is_empty() {
                    let home = Arc::clone(home);
                    // The call has its own task, because the request that starts it may be cancelled.
                    watched::spawn_call("ids", async move {
                        allocate(&home, callers).await;
                        drop(turn);
                    });
                }
            }
        }
        tokio::select! {
            response = response => response.unwrap_or(Err(Rejection::unknown())),
            () = timeout => Err(Rejection::not_applied(RejectionKind::Overloaded)),
        }
    }
}

async fn allocate(home: &Home, mut callers: Vec<oneshot::Sender<FirstId>>) {
    callers.retain(|caller| !caller.is_closed());
    let (count, deadline) = (i32::try_from(callers.len()).unwrap_or(i32::MAX), Instant::now() + home.link.timeout(TIMEOUT, 2));
    let sql = "SELECT *, dedup.confirmed_v1() AS confirmed FROM dedup.ids_v1($1, $2, $3) /* dedup: ids */";
    let read = |row: &Row| if_ok(row, |row| row.try_get::<_, Option<Vec<String>>>("first")).map(Option::flatten);
    match home.query_one(Lane::Auxiliary, deadline, sql, &[&count], read).await {
        // The ids of a caller that has disconnected meanwhile stay unused.
        Ok(ids) => callers.into_iter().zip(ids).for_each(|(caller, first)| drop(caller.send(Ok(first)))),
        Err(rejection) => callers.into_iter().for_each(|caller| drop(caller.send(Err(rejection)))),
    }
}
