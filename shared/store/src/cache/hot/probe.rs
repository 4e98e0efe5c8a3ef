//! The health probe, which closes the circuit breaker and replaces a failed connection.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::connection::Connection;
use super::keys;
use super::tier::Inner;
use crate::tools::chain::chain;
use crate::tools::timeouts::longer_in_tests;

/// Includes the time to connect. The connection's response timeout also applies.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// Covers connecting and discovery, during which some sentinels or nodes may hang.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Probes Redis periodically, so that even an idle instance notices an outage.
/// The probe is a no-op write, because a read would also succeed on a server that rejects writes.
pub(super) async fn run(inner: Arc<Inner>, stop: CancellationToken) {
    if inner.connection.load().is_none() {
        inner.connection.store(connect(&inner).await.map(Arc::new));
    }
    loop {
        tokio::select! {
            () = tokio::time::sleep(pause()) => {}
            () = stop.cancelled() => return,
        }
        // The old connection may be silently dead, or lead to a former primary. After a cluster's failover, it
        // can even reach the probe's keys while lookups of many slots still fail.
        if inner.is_bypassed() && switch_connection(&inner).await {
            continue;
        }
        if let Some(connection) = inner.connection.load_full()
            && probe(&inner, &connection).await
        {
            inner.record_successful_probe();
        }
    }
}

/// Returns whether the connection works, and records a failure otherwise.
async fn probe(inner: &Inner, connection: &Connection) -> bool {
    let mut command = redis::cmd("DEL");
    command.arg(keys::probe_keys(&inner.prefix(), matches!(connection, Connection::Cluster(_))));
    match tokio::time::timeout(longer_in_tests(PROBE_TIMEOUT), connection.query::<()>(&command)).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => inner.record_failure(&chain(&error)),
        Err(_) => inner.record_failure("timed out waiting for Redis"),
    }
    false
}

/// Switches to a new connection only if it works, because a configured node may have left the cluster. Returns whether it did.
async fn switch_connection(inner: &Inner) -> bool {
    let Some(connection) = connect(inner).await else { return false };
    let works = probe(inner, &connection).await;
    if works {
        inner.connection.store(Some(Arc::new(connection)));
        inner.record_successful_probe();
    }
    works
}

/// Jittered, so that instances do not probe in step.
fn pause() -> Duration {
    Duration::from_millis(rand::random_range(750..1250))
}

async fn connect(inner: &Inner) -> Option<Connection> {
    match tokio::time::timeout(RECONNECT_TIMEOUT, inner.connector.connect()).await {
        Ok(Ok(connection)) => return Some(connection),
        Ok(Err(error)) => inner.record_failure(&chain(&error)),
        Err(_) => inner.record_failure("timed out connecting to Redis"),
    }
    None
}
