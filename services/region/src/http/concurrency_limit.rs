//! Turns: of the calls that read much, few run at once, a bounded number waits, and none is made for a caller that has left.
//!
//! A caller that gives up and asks again would otherwise leave its call in the queue, and those who are patient would wait behind work for nobody.

use std::time::Instant;

use actix_web::HttpRequest;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::http::connections;
use crate::http::problem::{Code, Problem};

/// Places to run and places to wait.
#[derive(Debug)]
pub struct Turns {
    running: Semaphore,
    waiting: Semaphore,
    waiting_max: usize,
}

impl Turns {
    pub fn new(running: usize, waiting: usize) -> Self {
        Self { running: Semaphore::new(running), waiting: Semaphore::new(waiting), waiting_max: waiting }
    }

    /// Whether anybody waits for a turn.
    pub fn is_wanted(&self) -> bool {
        self.waiting.available_permits() < self.waiting_max
    }

    /// Waits for a turn, which lasts until it is dropped.
    pub async fn take(&self, request: &HttpRequest, deadline: Instant) -> Result<SemaphorePermit<'_>, Problem> {
        if let Ok(turn) = self.running.try_acquire() {
            return Ok(turn);
        }
        let Ok(_place) = self.waiting.try_acquire() else { return Err(overloaded("too many requests of this kind are queued")) };
        let turn = tokio::time::timeout_at(deadline.into(), self.running.acquire()).await;
        let turn = turn.map_err(|_| overloaded("the deadline expired while the request was queued"))?.expect("never closed");
        // Whoever has left makes room at once. (One that only closed its sending side is told the same, and may ask again.)
        if connections::has_closed(request) { Err(left()) } else { Ok(turn) }
    }
}

/// What a caller is told that had closed its side before its turn came.
pub fn left() -> Problem {
    overloaded("the client closed the connection while the request was queued")
}

fn overloaded(detail: &str) -> Problem {
    Problem::new(Code::Overloaded, detail).with("applied", "no").with("retry", "any").with("retry_after_ms", 1000)
}
