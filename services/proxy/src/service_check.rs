//! Detects a bearer token that the dedup service keeps rejecting, and the end of an outage.
//!
//! The check polls the service itself, because a load balancer may send no traffic to a proxy that reports either problem.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use dedup_client::{Client, RecordRef};

use crate::state::Proxy;

const INTERVAL: Duration = Duration::from_secs(2);
/// How long the token may be rejected before `/readyz` fails. It leaves time to replace a token file.
const GRACE: Duration = Duration::from_secs(10);

/// Keeps `Proxy::token_rejected` and `ClaimClient::up` up to date. Never returns.
pub async fn run(proxy: &Proxy) {
    let client = proxy.settings.service.clone().with_retries(0);
    let mut rejected_since = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        match client.get_topic(&proxy.settings.rules.topic).await {
            Err(error) if error.is_unauthenticated() => rejected_since = rejected_since.or_else(|| Some(Instant::now())),
            // An outage says nothing about the token.
            Err(error) if error.problem().is_none_or(|problem| problem.status >= 500) => continue,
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
        if !proxy.claims.up() && can_read_a_key(proxy, &client).await {
            proxy.claims.record_availability(None);
        }
    }
}

/// Whether the keys' home database is reachable. Fetching the topic does not show that, because the service caches topics in memory.
async fn can_read_a_key(proxy: &Proxy, client: &Client) -> bool {
    let rules = &proxy.settings.rules;
    let key = rules.region.as_ref().map_or_else(|| "any".to_owned(), |region| format!("{region}:any"));
    client.lookup(&rules.topic, &RecordRef::new(key)).await.is_ok()
}
