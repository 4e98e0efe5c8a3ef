//! Metrics of the service's edge, in front of the store: requests rejected by access control or quotas, configuration reloads and the TLS
//! certificate.

use std::sync::Arc;

use dedup_runtime::tls::Certificates;
use dedup_store::LogLimit;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{BoundCounter, Meter};

use crate::http::problem::Code;

/// The error codes that reject a request before it reaches the store.
const REJECTION_CODES: [Code; 6] = [
    Code::Unauthenticated,
    Code::TopicNotPermitted,
    Code::RoleNotPermitted,
    Code::ForeignHost,
    Code::QuotaExceeded,
    Code::IssuerUnavailable,
];

/// The counters of rejections and reloads. Their series start at 0.
pub struct EdgeMetrics {
    rejections: [RejectionCounter; REJECTION_CODES.len()],
    /// The failed reloads, then the applied ones.
    reloads: [BoundCounter<u64>; 2],
}

/// The counter and log rate limiter of one error code.
struct RejectionCounter {
    count: BoundCounter<u64>,
    log_limit: LogLimit,
}

impl EdgeMetrics {
    pub fn new(meter: &Meter, region: &str) -> Self {
        let rejected = meter
            .u64_counter("dedup_refused_calls")
            .with_description("Requests rejected by authentication, authorization, host checks or quotas, by problem code")
            .build();
        let rejections = REJECTION_CODES.map(|code| {
            let count = rejected.bind(&[KeyValue::new("code", code.as_str()), KeyValue::new("region", region.to_owned())]);
            count.add(0);
            RejectionCounter { count, log_limit: LogLimit::default() }
        });
        let reloads =
            meter.u64_counter("dedup_config_reloads").with_description("Configuration reloads triggered by SIGHUP, by result").build();
        let bind = |result| {
            let counter = reloads.bind(&[KeyValue::new("region", region.to_owned()), KeyValue::new("result", result)]);
            counter.add(0);
            counter
        };
        Self { rejections, reloads: ["refused", "taken"].map(bind) }
    }

    /// Counts a rejected request. If it should be logged, returns the number of log lines suppressed since the previous one.
    pub fn count_rejection(&self, code: Code) -> Option<u64> {
        let counter = &self.rejections[REJECTION_CODES.iter().position(|other| *other == code)?];
        counter.count.add(1);
        counter.log_limit.admit()
    }

    /// Counts a configuration reload by its result.
    pub fn count_reload(&self, applied: bool) {
        self.reloads[usize::from(applied)].add(1);
    }
}

/// Registers the gauge for the expiry time of the listeners' certificate.
pub fn watch_certificate(meter: &Meter, region: &str, certificates: &Arc<Certificates>) {
    let (region, certificates) = (KeyValue::new("region", region.to_owned()), Arc::clone(certificates));
    meter
        .u64_observable_gauge("dedup_certificate_not_after_seconds")
        .with_unit("s")
        .with_description("Expiry time of the TLS certificate, in seconds since 1970")
        .with_callback(move |observer| observer.observe(certificates.not_after().as_secs(), std::slice::from_ref(&region)))
        .build();
}
