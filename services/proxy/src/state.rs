//! The state that all requests of one proxy share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use dedup_runtime::drain::Drain;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use crate::backend::Backend;
use crate::claims::ClaimClient;
use crate::metrics::{GaugeValues, Instruments};
use crate::settings::Settings;

/// The state of a running proxy.
pub struct Proxy {
    pub settings: Settings,
    pub claims: ClaimClient,
    pub backend: Backend,
    pub metrics: Instruments,
    /// One permit for each request with an idempotency key that is in progress.
    pub in_flight_slots: Arc<Semaphore>,
    /// Permits for requests that still wait for the backend after their client got a 504. A hung route must not use up `in_flight_slots`.
    pub late_slots: Arc<Semaphore>,
    /// One permit for each byte of buffered request bodies, including uploads that have no in-flight slot yet.
    pub body_budget: Arc<Semaphore>,
    /// The tasks of requests with a key, including those whose clients have disconnected.
    pub tasks: TaskTracker,
    /// The runtime for `tasks`, which outlives the HTTP workers.
    pub runtime: Handle,
    /// Whether the graceful shutdown has begun.
    pub drain: Drain,
    /// Set while the service keeps returning 401, so that `/readyz` fails.
    pub token_rejected: AtomicBool,
}

impl Proxy {
    pub fn load(&self) -> GaugeValues {
        let in_flight_max = self.settings.in_flight;
        GaugeValues { service_up: self.claims.up(), in_flight: in_flight_max - self.in_flight_slots.available_permits(), in_flight_max }
    }
}
