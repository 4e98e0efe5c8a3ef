//! What the edge counts: calls that are refused before anything is asked, and configurations that are read again.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dedup_runtime::tls::Certificates;
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{BoundCounter, Meter};

use crate::http::problem::Code;

/// Problems that turn a caller away before anything is asked.
const REFUSALS: [Code; 6] = [
    Code::Unauthenticated,
    Code::TopicNotPermitted,
    Code::RoleNotPermitted,
    Code::ForeignHost,
    Code::QuotaExceeded,
    Code::IssuerUnavailable,
];
/// Lines of the log a second that tell of refusals of one kind.
const LINES: NonZeroU32 = NonZeroU32::new(5).expect("not 0");

/// Bound counters: they exist at 0 before anything happens.
pub struct Edge {
    refusals: [Refusals; REFUSALS.len()],
    reloads: [BoundCounter<u64>; 2],
}

/// Of one kind.
struct Refusals {
    count: BoundCounter<u64>,
    lines: DefaultDirectRateLimiter,
    untold: AtomicU64,
}

impl Edge {
    pub fn new(meter: &Meter, region: &str) -> Self {
        let refused = meter
            .u64_counter("dedup_refused_calls")
            .with_description("Requests rejected by authentication, authorization, host checks or quotas, by problem code")
            .build();
        let refusals = REFUSALS.map(|code| {
            let count = refused.bind(&[KeyValue::new("code", code.as_str()), KeyValue::new("region", region.to_owned())]);
            count.add(0);
            Refusals { count, lines: RateLimiter::direct(Quota::per_second(LINES)), untold: AtomicU64::new(0) }
        });
        let reloads =
            meter.u64_counter("dedup_config_reloads").with_description("Configuration reloads triggered by SIGHUP, by result").build();
        let bind = |result| {
            let counter = reloads.bind(&[KeyValue::new("region", region.to_owned()), KeyValue::new("result", result)]);
            counter.add(0);
            counter
        };
        Self { refusals, reloads: ["refused", "taken"].map(bind) }
    }

    /// Counts a refused call. `Some`: it is worth a line, as the first after so many without one.
    pub fn refused(&self, code: Code) -> Option<u64> {
        let of = &self.refusals[REFUSALS.iter().position(|refusal| *refusal == code)?];
        of.count.add(1);
        if of.lines.check().is_err() {
            of.untold.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(of.untold.swap(0, Ordering::Relaxed))
    }

    /// Counts a configuration that was read again.
    pub fn reloaded(&self, taken: bool) {
        self.reloads[usize::from(taken)].add(1);
    }
}

/// Registers when the listeners' certificate ends.
pub fn watch_certificate(meter: &Meter, region: &str, certificates: &Arc<Certificates>) {
    let (region, certificates) = (KeyValue::new("region", region.to_owned()), Arc::clone(certificates));
    meter
        .u64_observable_gauge("dedup_certificate_not_after_seconds")
        .with_unit("s")
        .with_description("Expiry time of the TLS certificate, in seconds since 1970")
        .with_callback(move |observer| observer.observe(certificates.not_after().as_secs(), std::slice::from_ref(&region)))
        .build();
}
