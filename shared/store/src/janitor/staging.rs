//! Sorts the keys of an import with bounded memory.
//!
//! Keys are sorted in runs and stored in pages, in a table that belongs to the import. Reading the pages in
//! the order of their first keys merges the runs. A key takes 16 bytes, and dropping the table returns them.

use std::collections::{BTreeMap, HashSet};

use dedup_core::{Digest, FOREVER_MS, Key72};
use futures_util::pin_mut;
use tokio_postgres::binary_copy::BinaryCopyInWriter;
use tokio_postgres::types::Type;
use tokio_postgres::{Portal, Transaction};
use uuid::Uuid;

use super::class::{CLASSES_MAX, Class};
use super::import::{Import, ImportRow};
use super::rounding::Rounding;
use super::{Janitor, JanitorError};

/// Entries that fill one Postgres page.
const PAGE_ENTRIES: usize = 500;
const ENTRY_BYTES: usize = size_of::<u128>();
/// Runs grow from the first size to the second, so that a small import can resume too.
const RUN_ENTRIES: (u64, u64) = (50_000, 1 << 20);
/// Pages that are read at a time, at least.
const READ_PAGES: usize = 128;
/// The 48 bits of an expiry reach the year 10889. Anything later counts as forever.
const EXPIRY_MAX: i64 = (1 << 48) - 1;

/// A staged key: 72 bits of digest, 48 of expiry and 8 of flags. Entries sort by digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry(u128);

impl Entry {
    fn of(row: &ImportRow) -> Self {
        let expiry = u128::from(row.expires_ms.clamp(0, EXPIRY_MAX).unsigned_abs());
        let flags = u128::from(Class::flags(row.failed, row.has_result).unsigned_abs());
        Self(row.digest.0.as_u128() >> 56 << 56 | expiry << 8 | flags)
    }

    fn key(self) -> Key72 {
        Key72::of(&Digest(Uuid::from_u128(self.0)))
    }

    /// Returns `None` if the key expired before the horizon.
    fn class(self, rounding: Rounding) -> Option<Class> {
        let [.., a, b, c, d, e, f, flags] = self.0.to_be_bytes();
        let expires_ms = Some(i64::from_be_bytes([0, 0, a, b, c, d, e, f])).filter(|ms| *ms < EXPIRY_MAX).unwrap_or(FOREVER_MS);
        (expires_ms > rounding.horizon_ms).then(|| Class { expires_ms: rounding.apply(expires_ms), flags: flags.into() })
    }
}

fn entries(page: &[u8]) -> impl Iterator<Item = Entry> {
    page.as_chunks::<ENTRY_BYTES>().0.iter().map(|bytes| Entry(u128::from_be_bytes(*bytes)))
}

/// Totals over all staged keys. They are stored with each run.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub(super) struct Summary {
    pub keys: u64,
    pub first_seen_ms: (i64, i64),
    pub earliest_expiry_ms: i64,
    /// The latest expiry by topic number.
    pub used_until_ms: BTreeMap<i32, i64>,
}

/// The keys of an import on their way into an archive.
#[derive(Debug)]
pub struct Staging {
    pub(super) import: Import,
    pub(super) summary: Summary,
    run: Vec<Entry>,
    /// Bytes of the input that the added keys cover.
    input_bytes: i64,
}

impl Staging {
    fn table(&self) -> String {
        format!("dedup.import_s{}", self.import.number)
    }

    fn add(&mut self, row: &ImportRow) {
        let Summary { keys, first_seen_ms: (from, to), earliest_expiry_ms, used_until_ms } = &mut self.summary;
        *keys += 1;
        (*from, *to) = (row.first_seen_ms.min(*from), row.first_seen_ms.max(*to));
        *earliest_expiry_ms = row.expires_ms.min(*earliest_expiry_ms);
        if let Some(topic) = row.topic {
            let until = used_until_ms.entry(topic).or_insert(i64::MIN);
            *until = row.expires_ms.max(*until);
        }
        self.run.push(Entry::of(row));
    }

    /// Returns the classes of the staged keys, and a rounding that is coarse enough for a block to number them.
    pub(super) async fn classes(&self, tx: &Transaction<'_>, mut rounding: Rounding) -> Result<(Vec<Class>, Rounding), JanitorError> {
        let portal = tx.bind(&format!("SELECT data FROM {} /* dedup: import classes */", self.table()), &[]).await?;
        let (mut classes, mut last) = (HashSet::new(), None);
        loop {
            let pages = tx.query_portal(&portal, READ_PAGES as i32).await?;
            if pages.is_empty() {
                let mut classes: Vec<Class> = classes.into_iter().collect();
                classes.sort_unstable();
                return Ok((classes, rounding));
            }
            for page in &pages {
                let found = entries(page.try_get(0)?).filter_map(|entry| entry.class(rounding));
                classes.extend(found.filter(|class| last.replace(*class) != Some(*class)));
            }
            while classes.len() > CLASSES_MAX {
                rounding = rounding.coarser();
                classes = classes.into_iter().map(|class| Class { expires_ms: rounding.apply(class.expires_ms), ..class }).collect();
            }
        }
    }
}

impl Janitor {
    /// Prepares an import for staging, or continues after its last stored run.
    ///
    /// # Errors
    /// The connection failed.
    pub async fn staging(&self, import: Import) -> Result<Staging, JanitorError> {
        let row = self.client.query_one("SELECT dedup.create_staging_v1($1) /* dedup: import */", &[&import.number]).await?;
        let summary = match row.try_get::<_, Option<&str>>(0)? {
            Some(text) => serde_json::from_str(text).map_err(|_| JanitorError::Verification("invalid import summary".into()))?,
            None => Summary { keys: 0, first_seen_ms: (i64::MAX, i64::MIN), earliest_expiry_ms: i64::MAX, used_until_ms: BTreeMap::new() },
        };
        Ok(Staging { import, summary, run: Vec::new(), input_bytes: import.bytes })
    }

    /// Adds keys, which complete the first `input_bytes` of the input. An interrupted import resumes after the last full run.
    ///
    /// # Errors
    /// The connection failed.
    pub async fn stage(&mut self, staging: &mut Staging, rows: &[ImportRow], input_bytes: i64) -> Result<(), JanitorError> {
        rows.iter().for_each(|row| staging.add(row));
        staging.input_bytes = input_bytes;
        if staging.run.len() as u64 >= (staging.summary.keys / 2).clamp(RUN_ENTRIES.0, RUN_ENTRIES.1) {
            self.store_run(staging).await?;
        }
        Ok(())
    }

    pub(super) async fn store_run(&mut self, staging: &mut Staging) -> Result<(), JanitorError> {
        staging.run.sort_unstable();
        let tx = self.client.transaction().await?;
        let sink = tx.copy_in(&format!("COPY {} (first, data) FROM STDIN (FORMAT binary)", staging.table())).await?;
        let writer = BinaryCopyInWriter::new(sink, &[Type::UUID, Type::BYTEA]);
        pin_mut!(writer);
        for page in staging.run.chunks(PAGE_ENTRIES) {
            let data: Vec<[u8; ENTRY_BYTES]> = page.iter().map(|entry| entry.0.to_be_bytes()).collect();
            writer.as_mut().write(&[&Uuid::from_u128(page[0].0), &data.as_flattened()]).await?;
        }
        writer.finish().await?;
        let summary = serde_json::to_string(&staging.summary).expect("numbers can be written as JSON");
        let sql = "UPDATE dedup.imports SET bytes = $2, summary = $3, touched_ms = dedup.now_ms() WHERE number = $1 /* dedup: import */";
        tx.execute(sql, &[&staging.import.number, &staging.input_bytes, &summary]).await?;
        tx.commit().await?;
        staging.run.clear();
        (self.reached)("import.staged");
        Ok(())
    }
}

/// Reads staged keys in digest order. It holds about one page per run.
pub(super) struct Sorted<'a> {
    tx: &'a Transaction<'a>,
    portal: Portal,
    rounding: Rounding,
    /// Entries that a later page may still precede.
    pending: Vec<Entry>,
}

impl<'a> Sorted<'a> {
    pub async fn open(tx: &'a Transaction<'a>, staging: &Staging, rounding: Rounding) -> Result<Self, JanitorError> {
        // A sort in Postgres would copy the whole table to temporary files.
        tx.batch_execute("SET LOCAL enable_sort = off /* dedup: import */").await?;
        let portal = tx.bind(&format!("SELECT data FROM {} ORDER BY first /* dedup: import */", staging.table()), &[]).await?;
        tx.batch_execute("SET LOCAL enable_sort = on /* dedup: import */").await?;
        Ok(Self { tx, portal, rounding, pending: Vec::new() })
    }

    /// Returns the next keys, or none at the end.
    pub async fn next(&mut self) -> Result<Vec<(Key72, Class)>, JanitorError> {
        loop {
            // Reading at least as much as is pending keeps the cost of sorting it again constant per key.
            let count = i32::try_from(READ_PAGES.max(self.pending.len() / PAGE_ENTRIES)).unwrap_or(i32::MAX);
            let pages = self.tx.query_portal(&self.portal, count).await?;
            let mut last_first = None;
            for page in &pages {
                let start = self.pending.len();
                self.pending.extend(entries(page.try_get(0)?));
                last_first = self.pending.get(start).copied();
            }
            // The stable sort merges the pages, which are sorted already.
            self.pending.sort();
            let complete = self.pending.partition_point(|entry| last_first.is_none_or(|first| *entry <= first));
            let keys: Vec<_> =
                self.pending.drain(..complete).filter_map(|entry| Some((entry.key(), entry.class(self.rounding)?))).collect();
            if !keys.is_empty() || pages.is_empty() {
                return Ok(keys);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_keeps_the_key_its_expiry_and_its_flags() {
        let digest = Digest(Uuid::from_u128(0x0123_4567_89ab_cdef_fedc_ba98_7654_3210));
        let rounding = Rounding { horizon_ms: 5_000, now_ms: 5_000, base_ms: 1 };
        let cases =
            [(5_000, None), (1_800_000_000_123, Some(1_800_000_000_123)), (1 << 50, Some(FOREVER_MS)), (FOREVER_MS, Some(FOREVER_MS))];
        for (expires_ms, expected) in cases {
            let entry = Entry::of(&ImportRow { digest, expires_ms, first_seen_ms: 0, topic: None, failed: true, has_result: true });
            assert_eq!(entry.key(), Key72::of(&digest));
            assert_eq!(entry.class(rounding), expected.map(|expires_ms| Class { expires_ms, flags: 40 }));
        }
    }
}
