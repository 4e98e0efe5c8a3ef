//! Whether Redis is used right now, since when, and why not.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// Opens on the first failure, and is closed by the tier's prober alone: a broken Redis costs questions nothing, whether anybody asks or not, and a
/// look-up that a read-only Redis still answers does not make it whole.
pub struct Breaker {
    open: AtomicBool,
    /// For people; no question looks at it.
    changed: Mutex<(Instant, Option<String>)>,
}

impl Breaker {
    pub fn new() -> Self {
        Self { open: AtomicBool::new(false), changed: Mutex::new((Instant::now(), None)) }
    }

    /// Whether it was closed.
    pub fn open(&self, why: &str) -> bool {
        let was_closed = !self.open.swap(true, Ordering::Relaxed);
        if was_closed {
            self.change(Some(why));
        }
        was_closed
    }

    /// Whether it was open.
    pub fn close(&self) -> bool {
        let was_open = self.open.swap(false, Ordering::Relaxed);
        if was_open {
            self.change(None);
        }
        was_open
    }

    pub fn is_open(&self) -> bool {
        self.open.load(Ordering::Relaxed)
    }

    /// Since when it is as it is, and why it is open.
    pub fn changed(&self) -> (Instant, Option<String>) {
        self.changed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn change(&self, why: Option<&str>) {
        *self.changed.lock().unwrap_or_else(PoisonError::into_inner) = (Instant::now(), why.map(str::to_owned));
    }
}
