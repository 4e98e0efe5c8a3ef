//! Deliberate bugs, with which the chaos tests prove that they detect violations.
//!
//! They exist only in builds with the feature `sabotage`. In all others, [`injects_bug`] always returns `false` and the code is optimized
//! out.

/// Returns whether `DEDUP_SABOTAGE` enables the bug with this name.
#[cfg(feature = "sabotage")]
#[expect(clippy::disallowed_methods, reason = "this is a test switch, not a setting")]
pub fn injects_bug(name: &str) -> bool {
    static NAME: std::sync::LazyLock<Option<String>> = std::sync::LazyLock::new(|| std::env::var("DEDUP_SABOTAGE").ok());
    NAME.as_deref() == Some(name)
}

/// Returns `false`, because this build has no deliberate bugs.
#[cfg(not(feature = "sabotage"))]
#[inline(always)]
pub const fn injects_bug(_: &str) -> bool {
    false
}

/// Returns the clock skew in ms for the bug `application-clock`, which bases verdicts on this process's clock.
#[cfg(feature = "sabotage")]
#[expect(clippy::disallowed_methods, reason = "this is a test switch, not a setting")]
pub fn skew() -> Option<String> {
    if injects_bug("application-clock") { std::env::var("DEDUP_SABOTAGE_SKEW_MS").ok() } else { None }
}

/// Returns `None`, because this build has no deliberate bugs.
#[cfg(not(feature = "sabotage"))]
#[inline(always)]
pub const fn skew() -> Option<String> {
    None
}
