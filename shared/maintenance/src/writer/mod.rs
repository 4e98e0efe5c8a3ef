//! Writes records into a home, for an import, `dedup reshard` or `dedup recover`.
//!
//! A [`KeyWriter`] takes completed keys, with only the fields that an archive (the compact, immutable form of old keys) keeps.
//! [`write_rows`] takes whole rows.

mod rows;
mod segment;
mod staged_key;
mod staging;

use std::collections::BTreeMap;

use dedup_core::{Digest, KeyDetails};
use uuid::Uuid;

pub use self::rows::{ChangedDigests, Restore, Rows, write_rows, write_topics};
use self::segment::SegmentLoader;
use self::staging::Staging;
use crate::{Error, Session};

/// Where completed keys are stored. The variants' names are hashed into an import's id, so renaming one prevents resuming.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// In one new archive, which takes effect at the end.
    Cold,
    /// In the open segment (the current partition of `dedup.claims`), where each key takes effect at once.
    Warm,
}

/// A completed key. Times are on the home's clock.
#[derive(Debug, Clone, Copy)]
pub struct KeyRecord {
    /// The hash of the key. If only an archive's 72 bits are known, the rest is zero.
    pub digest: Digest,
    /// The end of its window, or `FOREVER_MS`.
    pub expires_ms: i64,
    /// The start of its window.
    pub first_seen_ms: i64,
    /// The number of its topic, if that is known.
    pub topic: Option<i32>,
    /// Its work failed.
    pub failed: bool,
    /// A result was stored for it.
    pub has_result: bool,
    /// Its fingerprint and inbox receipt, if it has them.
    pub details: KeyDetails,
}

impl KeyRecord {
    /// Raises the latest expiry that is recorded for the key's topic. The home uses it to tell whether the topic still has keys.
    fn update_latest_expiry(&self, used_until_ms: &mut BTreeMap<i32, i64>) {
        if let Some(topic) = self.topic {
            let until_ms = used_until_ms.entry(topic).or_insert(i64::MIN);
            *until_ms = self.expires_ms.max(*until_ms);
        }
    }
}

/// What a new archive must record about the export or home that its keys come from.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeySource {
    /// Keys may have been first seen later than their records say, up to this time. The record of a key that comes from another archive
    /// has only that archive's earliest time.
    pub seen_until_ms: Option<i64>,
    /// The import of a full export that the keys belong to.
    pub restore: Option<Restore>,
}

/// Writes the keys of one input. It records its progress in `dedup.imports`, so that a writer with the same id can resume.
pub struct KeyWriter {
    /// Its row in `dedup.imports`.
    import: i32,
    /// The bytes of the input that an earlier run has written.
    pub resume_at: u64,
    sink: Sink,
}

enum Sink {
    Archive(Staging),
    Segment(SegmentLoader),
}

impl KeyWriter {
    pub async fn open(home: &Session, id: Uuid, tier: Tier) -> Result<Self, Error> {
        let sql = "INSERT INTO dedup.imports (import_id, bytes, touched_ms) VALUES ($1, 0, dedup.now_ms())
                   ON CONFLICT DO NOTHING /* dedup: import */";
        home.client().execute(sql, &[&id]).await?;
        let row =
            home.client().query_one("SELECT number, bytes FROM dedup.imports WHERE import_id = $1 /* dedup: import */", &[&id]).await?;
        let (import, input_bytes): (i32, i64) = (row.try_get(0)?, row.try_get(1)?);
        let sink = match tier {
            Tier::Cold => Sink::Archive(Staging::open(home, import, input_bytes).await?),
            Tier::Warm => Sink::Segment(SegmentLoader::new(import)),
        };
        Ok(Self { import, resume_at: input_bytes.unsigned_abs(), sink })
    }

    /// Adds keys, which complete the first `input_bytes` of the input.
    pub async fn write(&mut self, home: &mut Session, keys: &[KeyRecord], input_bytes: u64) -> Result<(), Error> {
        match &mut self.sink {
            Sink::Archive(staging) => staging.add(home, keys, input_bytes.cast_signed()).await,
            Sink::Segment(loader) => loader.add(home, keys, input_bytes.cast_signed()).await,
        }
    }

    /// Makes all keys take effect. Returns the number of distinct keys in the archive, or of new keys in the segment.
    pub async fn finish(self, home: &mut Session, key_source: KeySource) -> Result<u64, Error> {
        match self.sink {
            Sink::Archive(staging) => staging.finish(home, key_source).await,
            Sink::Segment(loader) => {
                let loaded = loader.finish(home).await?;
                end_import(home, self.import).await.map(|()| loaded)
            }
        }
    }

    /// Frees the keys collected (staged) for the archive of an input that cannot be resumed.
    pub async fn discard_staged(&self, home: &Session) -> Result<(), Error> {
        match self.sink {
            Sink::Archive(_) => end_import(home, self.import).await,
            Sink::Segment(_) => Ok(()),
        }
    }
}

const DELETE_IMPORT: &str = "DELETE FROM dedup.imports WHERE number = $1 /* dedup: import */";

async fn end_import(home: &Session, import: i32) -> Result<(), Error> {
    home.client().execute(DELETE_IMPORT, &[&import]).await?;
    drop_unused_staging(home).await
}

/// Drops the staging tables of imports that have ended.
pub async fn drop_unused_staging(home: &Session) -> Result<(), Error> {
    Ok(home.client().batch_execute("SELECT dedup.drop_unused_staging_v1() /* dedup: import */").await?)
}
