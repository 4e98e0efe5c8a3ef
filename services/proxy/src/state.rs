//! The state that all requests of one proxy share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use dedup_runtime::drain::Drain;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use crate::backend::Backend;
use crate::claims::Claims;
use crate::metrics::{Instruments, Load};
use crate::settings::Settings;

/// All that requests share.
pub struct Proxy {
    pub settings: Settings,
    pub claims: Claims,
    pub backend: Backend,
    pub metrics: Instruments,
    /// One for each request with a key that is under way.
    pub places: Arc<Semaphore>,
    /// Slots for requests that wait for the backend after their 504. A hung route must not use up `places`.
    pub late_slots: Arc<Semaphore>,
    /// Bytes for their bodies, also for what has come of others.
    pub room: Arc<Semaphore>,
    /// Those requests, whether or not their clients are still there.
    pub works: TaskTracker,
    /// Where they run.
    pub runtime: Handle,
    pub drain: Drain,
    /// Set while the service keeps returning 401, so that `/readyz` fails.
    pub token_rejected: AtomicBool,
}

impl Proxy {
    pub fn load(&self) -> Load {
        let in_flight_max = self.settings.in_flight;
        Load { service_up: self.claims.up(), in_flight: in_flight_max - self.places.available_permits(), in_flight_max }
    }
}
