//! Per-caller rate limits, as token buckets. A caller's excess requests are rejected, and other callers are unaffected.
//!
//! Completions, releases and extensions "finish" a claim. They have separate buckets, so that a caller's other traffic never prevents it
//! from finishing claims as fast as it may make them.

use std::num::NonZeroU32;
use std::time::Duration;

use dedup_runtime::config::QuotaConfig;
use governor::clock::{Clock, DefaultClock};
use governor::{DefaultDirectRateLimiter, RateLimiter};

use crate::http::problem::{Code, Problem};

/// The minimum burst of keys. It is the largest allowed `limits.batch_items`, so a full batch always fits.
const KEYS_BURST_MIN: u32 = 1_000;

/// The buckets of one caller.
pub struct Quota {
    decide: Buckets,
    finish: Buckets,
}

/// Selects the buckets that a request is charged to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaKind {
    /// A check, a claim, or any other request that is not `Finish`.
    Decide,
    /// A completion, release or extension.
    Finish,
}

struct Buckets {
    requests: Option<Bucket>,
    keys: Option<Bucket>,
}

struct Bucket {
    unit: &'static str,
    per_second: u32,
    limiter: DefaultDirectRateLimiter,
}

impl Quota {
    /// Returns `None` if no limit is configured.
    pub fn new(config: &QuotaConfig) -> Option<Self> {
        let buckets = || Buckets {
            requests: Bucket::new("requests", config.requests_per_second, 1),
            keys: Bucket::new("keys", config.keys_per_second, KEYS_BURST_MIN),
        };
        let quota = Self { decide: buckets(), finish: buckets() };
        (quota.decide.requests.is_some() || quota.decide.keys.is_some()).then_some(quota)
    }

    /// Charges one request.
    pub fn request(&self, kind: QuotaKind) -> Result<(), Problem> {
        self.of(kind).requests.as_ref().map_or(Ok(()), |bucket| bucket.take(1))
    }

    /// Charges all keys of a request, or none if they exceed the quota.
    pub fn keys(&self, kind: QuotaKind, keys: usize) -> Result<(), Problem> {
        self.of(kind).keys.as_ref().map_or(Ok(()), |bucket| bucket.take(keys))
    }

    fn of(&self, kind: QuotaKind) -> &Buckets {
        match kind {
            QuotaKind::Decide => &self.decide,
            QuotaKind::Finish => &self.finish,
        }
    }
}

impl Bucket {
    /// Returns `None` for a rate of 0, which means unlimited. The capacity is one second's worth of tokens, and at least `burst_min`.
    fn new(unit: &'static str, per_second: u32, burst_min: u32) -> Option<Self> {
        let rate = NonZeroU32::new(per_second)?;
        let burst = NonZeroU32::new(per_second.max(burst_min))?;
        Some(Self { unit, per_second, limiter: RateLimiter::direct(governor::Quota::per_second(rate).allow_burst(burst)) })
    }

    fn take(&self, n: usize) -> Result<(), Problem> {
        let Some(wanted) = u32::try_from(n).ok().and_then(NonZeroU32::new) else { return Ok(()) };
        let wait = match self.limiter.check_n(wanted) {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(until)) => until.wait_time_from(DefaultClock::default().now()),
            // The request exceeds the bucket's capacity, which no valid batch does.
            Err(_) => Duration::from_secs(1),
        };
        Err(self.exceeded(wanted, wait))
    }

    fn exceeded(&self, wanted: NonZeroU32, wait: Duration) -> Problem {
        let Self { unit, per_second, .. } = self;
        // The shortfall is the number of tokens that the bucket gains during the wait.
        let missing = u64::try_from(wait.as_nanos() * u128::from(*per_second) / 1_000_000_000).unwrap_or(u64::MAX);
        let left = u64::from(wanted.get()).saturating_sub(missing + 1);
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX) + 1;
        Problem::new(Code::QuotaExceeded, format!("this caller is limited to {per_second} {unit} per second"))
            .with("quota", *unit)
            .with("max", *per_second)
            .with("left", left)
            .with("applied", "no")
            .with("retry", "any")
            .with("retry_after_ms", wait_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota(requests: u32, keys: u32) -> Quota {
        Quota::new(&QuotaConfig { requests_per_second: requests, keys_per_second: keys }).expect("a limit is configured")
    }

    #[test]
    fn an_empty_bucket_rejects_with_a_retry_delay() {
        let quota = quota(0, 100);
        quota.keys(QuotaKind::Decide, 1_000).expect("a full batch");
        let error = quota.keys(QuotaKind::Decide, 50).expect_err("the bucket is empty");
        assert_eq!((error.code, &error.extensions["max"], &error.extensions["left"]), (Code::QuotaExceeded, &100.into(), &0.into()));
        let wait = error.extensions["retry_after_ms"].as_u64().expect("a number");
        assert!((400..=501).contains(&wait), "50 keys are available after half a second, not {wait} ms");
        quota.keys(QuotaKind::Finish, 1_000).expect("finishing has its own bucket");
        quota.keys(QuotaKind::Decide, 0).expect("zero keys always fit");
        (0..100).for_each(|_| quota.request(QuotaKind::Decide).expect("requests are not counted"));
    }

    #[test]
    fn requests_and_keys_are_limited_separately() {
        let quota = quota(10, 0);
        let taken = (0..100).take_while(|_| quota.request(QuotaKind::Decide).is_ok()).count();
        assert!((10..=12).contains(&taken), "{taken}");
        quota.keys(QuotaKind::Decide, 1_000).expect("keys are not counted");
        assert!(Quota::new(&QuotaConfig { requests_per_second: 0, keys_per_second: 0 }).is_none());
    }
}
