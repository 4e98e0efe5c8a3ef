//! The proxy's metrics: requests by outcome, the backend's processing time, and gauges of the current load.

use std::sync::Arc;
use std::time::Instant;

use dedup_client::idempotency::Reason;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Histogram, Meter};

use crate::outcome::Outcome;

/// The proxy's counters and histogram.
pub struct Instruments {
    region: KeyValue,
    requests: Counter<u64>,
    /// Counts webhook deliveries without an id. `None` unless the proxy serves webhooks.
    missing_ids: Option<Counter<u64>>,
    backend: Histogram<f64>,
}

/// The current values of the gauges.
pub struct GaugeValues {
    pub service_up: bool,
    pub in_flight: usize,
    pub in_flight_max: usize,
}

/// Records the backend's processing time when dropped.
pub struct Timer<'a> {
    began: Instant,
    instruments: &'a Instruments,
}

/// The histogram's bounds, from a millisecond to a minute.
const BACKEND_SECONDS: [f64; 12] = [0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 20.0, 60.0];

impl Instruments {
    pub fn new(meter: &Meter, region: &str, is_webhook: bool) -> Self {
        let region = KeyValue::new("region", Arc::<str>::from(region));
        let requests = meter.u64_counter("dedup_proxy_requests_total").with_description("Requests by outcome").build();
        for outcome in Outcome::all() {
            requests.add(0, &[region.clone(), KeyValue::new("outcome", outcome.as_str())]);
        }
        let missing_ids = meter.u64_counter("dedup_proxy_missing_ids_total").with_description("Webhook deliveries without an id").build();
        missing_ids.add(0, std::slice::from_ref(&region));
        let backend = meter.f64_histogram("dedup_proxy_backend_seconds").with_unit("s").with_boundaries(BACKEND_SECONDS.to_vec());
        let backend = backend.with_description("Backend processing time of requests with an idempotency key, in seconds").build();
        Self { region, requests, missing_ids: is_webhook.then_some(missing_ids), backend }
    }

    /// Registers the gauges, which read `state` for as long as it exists.
    pub fn watch<S: Send + Sync + 'static>(&self, meter: &Meter, state: &Arc<S>, load: fn(&S) -> GaugeValues) {
        let gauge = |name: &'static str, description: &'static str, read: fn(GaugeValues) -> usize| {
            let (state, region) = (Arc::downgrade(state), [self.region.clone()]);
            let gauge = meter.u64_observable_gauge(name).with_description(description);
            gauge
                .with_callback(move |observer| _ = state.upgrade().map(|state| observer.observe(read(load(&state)) as u64, &region)))
                .build();
        };
        gauge("dedup_proxy_service_up", "1 while the dedup service returns verdicts", |load| usize::from(load.service_up));
        gauge("dedup_proxy_in_flight", "Requests with an idempotency key that are in progress", |load| load.in_flight);
        gauge("dedup_proxy_in_flight_max", "The value of --in-flight", |load| load.in_flight_max);
    }

    /// Counts a request by its outcome.
    pub fn count(&self, outcome: Outcome) {
        self.requests.add(1, &[self.region.clone(), KeyValue::new("outcome", outcome.as_str())]);
        if let Some(missing_ids) = self.missing_ids.as_ref().filter(|_| outcome == Outcome::Rejected(Reason::KEY_MISSING)) {
            missing_ids.add(1, std::slice::from_ref(&self.region));
        }
    }

    /// Starts timing a backend request.
    pub fn start_backend_timer(&self) -> Timer<'_> {
        Timer { began: Instant::now(), instruments: self }
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.instruments.backend.record(self.began.elapsed().as_secs_f64(), std::slice::from_ref(&self.instruments.region));
    }
}
