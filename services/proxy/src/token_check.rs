//! Detects a bearer token that the service keeps rejecting.
//!
//! The check has requests of its own, because a proxy that is not ready gets no traffic that could show its recovery.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::state::Proxy;

const INTERVAL: Duration = Duration::from_secs(2);
/// Long enough for a token file to be replaced.
const GRACE: Duration = Duration::from_secs(10);

/// Keeps `Proxy::token_rejected` up to date. Never returns.
pub async fn run(proxy: &Proxy) {
    let client = proxy.settings.service.clone().with_retries(0);
    let mut rejected_since = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        match client.get_topic(&proxy.settings.rules.topic).await {
            Err(error) if error.is_unauthenticated() => rejected_since = rejected_since.or_else(|| Some(Instant::now())),
            // An outage says nothing about the token.
            Err(error) if error.problem().is_none() => continue,
            _ => rejected_since = None,
        }
        let is_rejected = rejected_since.is_some_and(|since| since.elapsed() >= GRACE);
        match (proxy.token_rejected.swap(is_rejected, Ordering::Relaxed), is_rejected) {
            (false, true) => {
                tracing::error!("the dedup service rejects the bearer token; put a valid one in --token-file, or restart with one")
            }
            (true, false) => tracing::info!("the dedup service accepts the bearer token again"),
            _ => {}
        }
    }
}
