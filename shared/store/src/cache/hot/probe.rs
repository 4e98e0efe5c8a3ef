//! The health probe, which closes the circuit breaker and reconnects after a failover.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::connection::{Connection, rejects_writes};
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
        reconnect(&inner).await;
    }
    loop {
        tokio::select! {
            () = tokio::time::sleep(pause()) => {}
            () = stop.cancelled() => return,
        }
        // A successful probe does not vouch for the old connection: after a cluster's failover, it can
        // reach the probe's keys while lookups of many slots still fail.
        if inner.connector.can_fail_over() && inner.is_bypassed() && switch_connection(&inner).await {
            continue;
        }
        let Some(connection) = inner.connection.load_full() else { continue };
        match probe(&inner, &connection).await {
            Ok(()) => inner.record_successful_probe(),
            // A single server's name may now resolve to its successor.
            Err(Some(error)) if rejects_writes(&error) && !inner.connector.can_fail_over() => reconnect(&inner).await,
            Err(_) => {}
        }
    }
}

/// Records a failure, and returns its error, or `None` after a timeout.
async fn probe(inner: &Inner, connection: &Connection) -> Result<(), Option<redis::RedisError>> {
    let mut command = redis::cmd("DEL");
    command.arg(keys::probe_keys(&inner.prefix, matches!(connection, Connection::Cluster(_))));
    match tokio::time::timeout(longer_in_tests(PROBE_TIMEOUT), connection.query::<()>(&command)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => {
            inner.record_failure(&chain(&error));
            Err(Some(error))
        }
        Err(_) => {
            inner.record_failure("timed out waiting for Redis");
            Err(None)
        }
    }
}

/// Switches to a new connection only if it works, because a configured node may have left the cluster. Returns whether it did.
async fn switch_connection(inner: &Inner) -> bool {
    let Some(connection) = connect(inner).await else { return false };
    let works = probe(inner, &connection).await.is_ok();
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

/// Resolves the address again and replaces the connection, because the primary may have changed.
async fn reconnect(inner: &Inner) {
    if let Some(connection) = connect(inner).await {
        inner.connection.store(Some(Arc::new(connection)));
    }
}

async fn connect(inner: &Inner) -> Option<Connection> {
    match tokio::time::timeout(RECONNECT_TIMEOUT, inner.connector.connect()).await {
        Ok(Ok(connection)) => return Some(connection),
        Ok(Err(error)) => inner.record_failure(&chain(&error)),
        Err(_) => inner.record_failure("timed out connecting to Redis"),
    }
    None
}
