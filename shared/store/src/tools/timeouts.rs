//! Lets tests lengthen the short internal timeouts, which expire on a busy machine.

use std::sync::LazyLock;
use std::time::Duration;

/// Returns `timeout`. A debug build raises it to `DEDUP_TEST_TIMEOUT_MS`, if that is set.
///
/// Use it where the service gives up waiting for a peer, never for an interval or for a limit that
/// a verdict depends on.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is a test switch, not a setting")]
pub fn longer_in_tests(timeout: Duration) -> Duration {
    static MINIMUM: LazyLock<Duration> = LazyLock::new(|| {
        let millis = std::env::var("DEDUP_TEST_TIMEOUT_MS").ok().and_then(|text| text.parse().ok());
        Duration::from_millis(millis.unwrap_or(0))
    });
    if cfg!(debug_assertions) { timeout.max(*MINIMUM) } else { timeout }
}
