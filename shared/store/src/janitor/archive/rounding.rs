//! Rounds the expiry times of the records in an archive, the compact store of old completed keys.
//!
//! An archive stores each combination of expiry and flags (a class) only once, and can hold a limited number of them.

use dedup_core::FOREVER_MS;

/// The time between `horizon_ms` and `now_ms` is divided into at most this many steps.
const EXPIRED_STEPS: i64 = 1_024;

/// How one archive rounds expiry times. Times are on the home's clock.
#[derive(Debug, Clone, Copy)]
pub struct ExpiryRounding {
    /// Records that expired by then are left out. It lags `now_ms` while another home, which granted keys in this one's place, may still
    /// deliver a grant that conflicts with an expired record.
    pub horizon_ms: i64,
    /// Windows that ended by then stay expired.
    pub now_ms: i64,
    /// Later expiry times are rounded up to a multiple of this.
    pub step_ms: i64,
}

impl ExpiryRounding {
    /// Rounds up, but keeps an expired record expired.
    pub fn apply(self, expires_ms: i64) -> i64 {
        let up = |step: i64| expires_ms.saturating_add(step - 1).div_euclid(step) * step;
        match expires_ms {
            FOREVER_MS => FOREVER_MS,
            ms if ms <= self.now_ms => up(self.expired_step_ms()).min(self.now_ms),
            _ => up(self.step_ms),
        }
    }

    /// Returns [`ExpiryRounding::apply`] as an SQL expression.
    pub fn sql(self, expires: &str) -> String {
        let up = |step: i64| format!("({expires} + {step} - 1) / {step} * {step}");
        let (now_ms, expired, running) = (self.now_ms, up(self.expired_step_ms()), up(self.step_ms));
        format!(
            "CASE WHEN {expires} = {FOREVER_MS} THEN {expires} WHEN {expires} <= {now_ms} THEN least({expired}, {now_ms}) ELSE {running} END"
        )
    }

    /// Returns a coarser rounding, for an archive that would exceed the limit on classes.
    pub fn coarser(self) -> Self {
        Self { step_ms: self.step_ms.saturating_mul(4), ..self }
    }

    /// Expired records are kept only to find conflicts. Their step is small, because a window rounded far up causes false ones.
    fn expired_step_ms(self) -> i64 {
        ((self.now_ms - self.horizon_ms) / EXPIRED_STEPS).max(1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_running_windows_are_rounded_into_the_future() {
        let rounding = ExpiryRounding { horizon_ms: 0, now_ms: 70_500, step_ms: 86_400_000 };
        for (expires_ms, rounded) in [(1, 1_000), (70_000, 70_000), (70_001, 70_500), (70_501, 86_400_000), (FOREVER_MS, FOREVER_MS)] {
            assert_eq!((rounding.apply(expires_ms), rounding.apply(rounded)), (rounded, rounded));
        }
    }
}
