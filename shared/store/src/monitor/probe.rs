//! Keeps a home's reported health current with test calls (probes), while it gets few requests or none.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::home::Home;
use crate::home::health::PERSISTENT_FAILURE_TIME;
use crate::home::link::Lane;
use crate::postgres::{call_probe, classify};

/// After this time without writes, a probe checks the home.
const IDLE: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(2);

pub async fn keep_probing(home: &Home) -> Infallible {
    let (health, mut last_evidence) = (&home.health, Instant::now());
    loop {
        tokio::time::sleep(PERSISTENT_FAILURE_TIME).await;
        let has_written = health.has_written.swap(false, Ordering::Relaxed);
        let is_due = health.is_probe_due.swap(false, Ordering::Relaxed) && !has_written;
        if has_written || !health.accepts_requests() {
            last_evidence = Instant::now();
        }
        let is_failing = health.is_failing();
        if health.accepts_requests() && (is_failing || is_due || last_evidence.elapsed() >= IDLE) {
            last_evidence = Instant::now();
            // The probe writes only while requests are failing. In an idle home, its rolled-back inserts would leave dead rows.
            let probe = async |client: &deadpool_postgres::Client| call_probe(client, is_failing).await.map_err(classify);
            health.record_probe(home.link.call(Lane::Requests, home.link.timeout(TIMEOUT, 2), probe).await);
        }
    }
}
