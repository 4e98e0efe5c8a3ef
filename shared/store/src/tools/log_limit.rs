//! Limits the log lines about an error that can occur for every request.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};

const BURST_LINES: NonZeroU32 = NonZeroU32::new(5).expect("not 0");
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Allows a few lines at once, and then one every few seconds.
pub struct LogLimit {
    limiter: DefaultDirectRateLimiter,
    suppressed: AtomicU64,
}

impl Default for LogLimit {
    fn default() -> Self {
        let quota = Quota::with_period(LINE_INTERVAL).expect("not 0").allow_burst(BURST_LINES);
        Self { limiter: RateLimiter::direct(quota), suppressed: AtomicU64::new(0) }
    }
}

impl LogLimit {
    /// If a line may be logged now, returns the number of lines that were suppressed since the previous one.
    pub fn admit(&self) -> Option<u64> {
        if self.limiter.check().is_err() {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(self.suppressed.swap(0, Ordering::Relaxed))
    }
}
