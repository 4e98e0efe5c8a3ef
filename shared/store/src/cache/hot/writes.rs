//! Writes and deletes cached records in Redis in the background, in pipelined batches.

use std::sync::Arc;
use std::time::Duration;

use dedup_core::Digest;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::tier::Inner;
use super::{keys, value};
use crate::cache::cached::Cached;

const WRITES_PER_BATCH: usize = 256;
/// Lets writes accumulate after a partial batch. No request waits for them, and unbatched they would cost more than they save.
const BATCH_PAUSE: Duration = Duration::from_millis(10);

pub(super) enum Write {
    /// The number is the home's current time in ms.
    Record(Digest, Cached, i64),
    Forget(Vec<Digest>),
}

pub(super) async fn run(inner: Arc<Inner>, mut write_queue: mpsc::Receiver<Write>, stop: CancellationToken) {
    let mut batch = Vec::with_capacity(WRITES_PER_BATCH);
    loop {
        batch.clear();
        tokio::select! {
            n = write_queue.recv_many(&mut batch, WRITES_PER_BATCH) => if n == 0 { return },
            () = stop.cancelled() => return,
        }
        let (mut pipe, prefix) = (redis::Pipeline::with_capacity(batch.len()), inner.prefix());
        for write in &batch {
            match write {
                Write::Record(digest, cached, now_ms) => {
                    let ttl = (cached.record.expires_ms.saturating_sub(*now_ms)).min(inner.ttl_max_ms);
                    if ttl > 0 {
                        let value = value::encode(digest, cached, &inner.secret);
                        let key = keys::record_key(&prefix, digest);
                        let mut command = redis::Cmd::with_capacity(5, key.len() + value.len() + 32);
                        command.arg("SET").arg(key).arg(value).arg("PX").arg(ttl);
                        pipe.add_command(command);
                    }
                }
                Write::Forget(digests) => {
                    for digest in digests {
                        pipe.cmd("DEL").arg(keys::record_key(&prefix, digest));
                    }
                }
            }
        }
        let Some(connection) = inner.connection.load_full() else { continue };
        if let Err(error) = connection.execute(&pipe).await {
            inner.record_write_error(&error);
        }
        if batch.len() < WRITES_PER_BATCH {
            tokio::time::sleep(BATCH_PAUSE).await;
        }
    }
}
