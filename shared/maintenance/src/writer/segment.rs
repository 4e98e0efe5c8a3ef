//! Loads the keys of `dedup import --into warm` into the open segment, the current partition of `dedup.claims`. A key that the home already
//! has stays unchanged.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use dedup_core::Fingerprint;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use super::KeyRecord;
use crate::session::{LOCKED_TIMEOUT, is_lock_conflict};
use crate::{Error, Session};

/// Keys per transaction. A transaction blocks the janitor's changes to segments, so the number adapts until one takes about `BATCH_TIME`.
const BATCH_FIRST: usize = 500;
const BATCH_MIN: usize = 50;
const BATCH_MAX: usize = 2_000;
const BATCH_TIME: Duration = Duration::from_millis(40);
/// How often a transaction is repeated after a lock conflict.
const RETRIES: usize = 50;
/// With more locked keys than this, the loader waits for them before it continues.
const LOCKED_MAX: usize = 500;
const LOCKED_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct SegmentLoader {
    /// Its row in `dedup.imports`.
    import: i32,
    batch_size: usize,
    /// Keys that another transaction has locked. They are tried again later.
    locked: Vec<KeyRecord>,
    retried_at: Instant,
    /// The progress to record, in bytes of the input. It does not advance while a key is locked.
    input_bytes: Option<i64>,
    loaded: u64,
}

impl SegmentLoader {
    pub fn new(import: i32) -> Self {
        Self { import, batch_size: BATCH_FIRST, locked: Vec::new(), retried_at: Instant::now(), input_bytes: None, loaded: 0 }
    }

    pub async fn add(&mut self, home: &Session, keys: &[KeyRecord], input_bytes: i64) -> Result<(), Error> {
        self.load(home, keys.to_vec()).await?;
        self.input_bytes = self.locked.is_empty().then_some(input_bytes);
        if self.locked.len() > LOCKED_MAX {
            self.wait_for_locked(home).await?;
        } else if self.retried_at.elapsed() >= LOCKED_PAUSE {
            self.retry_locked(home).await?;
        }
        Ok(())
    }

    /// Returns the number of new keys.
    pub async fn finish(mut self, home: &Session) -> Result<u64, Error> {
        self.wait_for_locked(home).await.map(|()| self.loaded)
    }

    async fn load(&mut self, home: &Session, mut keys: Vec<KeyRecord>) -> Result<(), Error> {
        // Every transaction locks keys in the order of their digests (hashes), to avoid deadlocks. Of equal keys, the longest window wins.
        keys.sort_unstable_by_key(|key| (key.digest, Reverse(key.expires_ms)));
        keys.dedup_by_key(|key| key.digest);
        let mut rest = keys.as_slice();
        while let Some(batch) = rest.split_off(..self.batch_size.min(rest.len())).filter(|batch| !batch.is_empty()) {
            let (began, locked_before) = (Instant::now(), self.locked.len());
            self.insert(home, batch).await?;
            if self.locked.len() == locked_before && batch.len() == self.batch_size {
                let next = if began.elapsed() > BATCH_TIME { self.batch_size / 2 } else { self.batch_size + self.batch_size / 4 };
                self.batch_size = next.clamp(BATCH_MIN, BATCH_MAX);
            }
        }
        Ok(())
    }

    async fn insert(&mut self, home: &Session, keys: &[KeyRecord]) -> Result<(), Error> {
        let (digests, first_seen, expires, failed): (Vec<Uuid>, Vec<i64>, Vec<i64>, Vec<bool>) =
            keys.iter().map(|key| (key.digest.0, key.first_seen_ms, key.expires_ms, key.failed)).collect();
        let (fingerprints, receipts): (Vec<i32>, Vec<Option<i64>>) = keys
            .iter()
            .map(|key| (Fingerprint::to_stored(key.details.fingerprint), key.details.inbox.map(|inbox| inbox.receipt.0)))
            .unzip();
        let mut used_until_ms = BTreeMap::new();
        keys.iter().for_each(|key| key.update_latest_expiry(&mut used_until_ms));
        let (topics, until): (Vec<i32>, Vec<i64>) = used_until_ms.into_iter().unzip();
        let sql = "SELECT loaded, held FROM dedup.import_warm_v2($1, $2, $3, $4, $5, $6, $7, $8, $9, $10) /* dedup: import */";
        let params: [&(dyn ToSql + Sync); 10] =
            [&self.import, &self.input_bytes, &digests, &first_seen, &expires, &failed, &topics, &until, &fingerprints, &receipts];
        let (client, mut retries) = (home.client(), 0);
        let row = loop {
            match client.query_one(sql, &params).await {
                Err(error) if retries < RETRIES && is_lock_conflict(&error) => retries += 1,
                result => break result?,
            }
        };
        home.failpoint("import.loaded");
        let (loaded, locked): (i32, Vec<i32>) = (row.try_get(0)?, row.try_get(1)?);
        self.loaded += u64::from(loaded.unsigned_abs());
        self.locked.extend(locked.into_iter().filter_map(|ordinal| keys.get(usize::try_from(ordinal - 1).ok()?)));
        Ok(())
    }

    async fn retry_locked(&mut self, home: &Session) -> Result<(), Error> {
        let keys = std::mem::take(&mut self.locked);
        self.load(home, keys).await?;
        self.retried_at = Instant::now();
        Ok(())
    }

    async fn wait_for_locked(&mut self, home: &Session) -> Result<(), Error> {
        let began = Instant::now();
        while !self.locked.is_empty() {
            if began.elapsed() > LOCKED_TIMEOUT {
                return Err(Error::Refused(format!(
                    "{} keys are locked by an open transaction in the home (see pg_stat_activity); \
                     when it has ended, run the same command again to resume",
                    self.locked.len()
                )));
            }
            tokio::time::sleep(LOCKED_PAUSE).await;
            self.retry_locked(home).await?;
        }
        Ok(())
    }
}
