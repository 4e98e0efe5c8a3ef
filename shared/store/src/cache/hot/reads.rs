//! Batches concurrent lookups of cached records into Redis `MGET` commands.

use std::sync::Arc;

use dedup_core::Digest;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::tier::Inner;
use super::{keys, value};
use crate::cache::cached::Cached;
use crate::tools::chain::chain;
use crate::tools::watched;

const READS_PER_BATCH: usize = 256;
/// Maximum concurrent batches. More would not help, because Redis runs commands serially.
const IN_FLIGHT_MAX: usize = 4;

/// The digests (hashes of keys) of one lookup, and the channel for its results.
pub(super) type Read = (Vec<Digest>, oneshot::Sender<Vec<Option<Cached>>>);

pub(super) async fn run(inner: Arc<Inner>, mut read_queue: mpsc::Receiver<Read>, stop: CancellationToken) {
    let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
    loop {
        watched::failpoint("hot-look-up");
        let Ok(permit) = Arc::clone(&in_flight).acquire_owned().await else { return };
        let mut batch = Vec::new();
        tokio::select! {
            n = read_queue.recv_many(&mut batch, READS_PER_BATCH) => if n == 0 { return },
            () = stop.cancelled() => return,
        }
        let inner = Arc::clone(&inner);
        watched::spawn_call("hot-trip", async move {
            watched::failpoint("hot-trip");
            let values = read_batch(&inner, &batch).await;
            drop(permit);
            let mut values = values.into_iter();
            for (digests, sender) in batch {
                let _ = sender.send(values.by_ref().take(digests.len()).collect());
            }
        });
    }
}

/// Reads the whole batch with one `MGET`.
async fn read_batch(inner: &Inner, batch: &[Read]) -> Vec<Option<Cached>> {
    let digests: Vec<&Digest> = batch.iter().flat_map(|(digests, _)| digests).collect();
    let (mut command, prefix) = (redis::cmd("MGET"), inner.prefix());
    for digest in &digests {
        command.arg(keys::record_key(&prefix, digest));
    }
    let Some(connection) = inner.connection.load_full() else { return vec![None; digests.len()] };
    let query = tokio::time::timeout(inner.timeout, connection.query::<Vec<redis::Value>>(&command));
    let values = match query.await {
        Ok(Ok(values)) if values.len() == digests.len() => values,
        other => {
            let why = match other {
                Ok(Ok(_)) => "Redis returned an unexpected number of values".to_owned(),
                Ok(Err(error)) => chain(&error),
                Err(_) => "timed out waiting for Redis".to_owned(),
            };
            inner.record_failure(&why);
            return vec![None; digests.len()];
        }
    };
    let decode = |(digest, value): (&Digest, redis::Value)| match value {
        redis::Value::BulkString(bytes) => {
            let cached = value::decode(digest, &bytes, &inner.secret);
            if cached.is_none() {
                inner.metrics.hot_forged();
            }
            cached
        }
        _ => None,
    };
    let values: Vec<Option<Cached>> = digests.into_iter().zip(values).map(decode).collect();
    inner.hit_rate.record(values.len(), values.iter().flatten().count());
    values
}
