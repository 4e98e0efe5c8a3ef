//! The circuit breaker that bypasses an unhealthy Redis.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// Opens on the first failure. Only the health probe closes it, so no request pays for testing a broken Redis, recovery needs no
/// traffic, and a successful read from a read-only server does not count as recovery.
pub struct Breaker {
    open: AtomicBool,
    /// For health reports only. Requests never read it.
    last_change: Mutex<(Instant, Option<String>)>,
}

impl Breaker {
    pub fn new() -> Self {
        Self { open: AtomicBool::new(false), last_change: Mutex::new((Instant::now(), None)) }
    }

    /// Opens the breaker, and returns whether it was closed.
    pub fn open(&self, why: &str) -> bool {
        let was_closed = !self.open.swap(true, Ordering::Relaxed);
        if was_closed {
            self.record_change(Some(why));
        }
        was_closed
    }

    /// Closes the breaker, and returns whether it was open.
    pub fn close(&self) -> bool {
        let was_open = self.open.swap(false, Ordering::Relaxed);
        if was_open {
            self.record_change(None);
        }
        was_open
    }

    pub fn is_open(&self) -> bool {
        self.open.load(Ordering::Relaxed)
    }

    /// Returns when the state last changed and, if the breaker is open, why.
    pub fn last_change(&self) -> (Instant, Option<String>) {
        self.last_change.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn record_change(&self, why: Option<&str>) {
        *self.last_change.lock().unwrap_or_else(PoisonError::into_inner) = (Instant::now(), why.map(str::to_owned));
    }
}
