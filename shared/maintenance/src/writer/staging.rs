//! Sorts keys with bounded memory, and makes an archive of them.
//!
//! Keys are sorted in runs and stored in pages, in a table that belongs to the import. Reading the pages in
//! the order of their first keys merges the runs. A key takes 16 bytes, and dropping the table returns them.

use std::collections::{BTreeMap, HashSet};

use dedup_core::{Digest, FOREVER_MS, Key72};
use dedup_store::JanitorError;
use dedup_store::segments::{Built, CLASSES_MAX, Class, Plan, Rounding, Source};
use futures_util::{StreamExt, pin_mut, stream};
use tokio_postgres::binary_copy::BinaryCopyInWriter;
use tokio_postgres::types::Type;
use tokio_postgres::{Portal, Transaction};
use uuid::Uuid;

use super::{DELETE_IMPORT, KeyRecord, Origin, Restore, drop_unused_staging};
use crate::{Error, Session};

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
    fn of(row: &KeyRecord) -> Self {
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
struct Summary {
    keys: u64,
    first_seen_ms: (i64, i64),
    earliest_expiry_ms: i64,
    /// The latest expiry by topic number.
    used_until_ms: BTreeMap<i32, i64>,
}

/// The keys of a future archive.
pub(super) struct Staging {
    import: i32,
    summary: Summary,
    run: Vec<Entry>,
    /// Bytes of the input that the added keys cover.
    input_bytes: i64,
}

impl Staging {
    /// Creates the import's table, or continues after its last stored run.
    pub async fn open(home: &Session, import: i32, input_bytes: i64) -> Result<Self, Error> {
        let summary = match home.scalar::<Option<String>>("SELECT dedup.create_staging_v1($1) /* dedup: import */", &[&import]).await? {
            Some(text) => serde_json::from_str(&text).map_err(|_| JanitorError::Verification("invalid import summary".into()))?,
            None => Summary { keys: 0, first_seen_ms: (i64::MAX, i64::MIN), earliest_expiry_ms: i64::MAX, used_until_ms: BTreeMap::new() },
        };
        Ok(Self { import, summary, run: Vec::new(), input_bytes })
    }

    fn table(&self) -> String {
        format!("dedup.import_s{}", self.import)
    }

    pub async fn add(&mut self, home: &mut Session, keys: &[KeyRecord], input_bytes: i64) -> Result<(), Error> {
        let Summary { keys: count, first_seen_ms: (from, to), earliest_expiry_ms, used_until_ms } = &mut self.summary;
        for key in keys {
            (*from, *to) = (key.first_seen_ms.min(*from), key.first_seen_ms.max(*to));
            *earliest_expiry_ms = key.expires_ms.min(*earliest_expiry_ms);
            key.extend_use(used_until_ms);
            self.run.push(Entry::of(key));
        }
        (*count, self.input_bytes) = (*count + keys.len() as u64, input_bytes);
        if self.run.len() as u64 >= (*count / 2).clamp(RUN_ENTRIES.0, RUN_ENTRIES.1) {
            self.store_run(home).await?;
        }
        Ok(())
    }

    async fn store_run(&mut self, home: &mut Session) -> Result<(), Error> {
        self.run.sort_unstable();
        let tx = home.janitor.client.transaction().await?;
        let sink = tx.copy_in(&format!("COPY {} (first, data) FROM STDIN (FORMAT binary)", self.table())).await?;
        let writer = BinaryCopyInWriter::new(sink, &[Type::UUID, Type::BYTEA]);
        pin_mut!(writer);
        for page in self.run.chunks(PAGE_ENTRIES) {
            let data: Vec<[u8; ENTRY_BYTES]> = page.iter().map(|entry| entry.0.to_be_bytes()).collect();
            writer.as_mut().write(&[&Uuid::from_u128(page[0].0), &data.as_flattened()]).await?;
        }
        writer.finish().await?;
        let summary = serde_json::to_string(&self.summary).expect("numbers can be written as JSON");
        let sql = "UPDATE dedup.imports SET bytes = $2, summary = $3, touched_ms = dedup.now_ms() WHERE number = $1 /* dedup: import */";
        tx.execute(sql, &[&self.import, &self.input_bytes, &summary]).await?;
        tx.commit().await?;
        self.run.clear();
        home.reached("import.staged");
        Ok(())
    }

    /// Builds and publishes the archive, unless all keys have expired. Returns its number of keys.
    pub async fn finish(mut self, home: &mut Session, origin: Origin) -> Result<u64, Error> {
        self.store_run(home).await?;
        let (builder, mut rounding) = (home.janitor.archive_builder(), home.janitor.rounding().await?);
        rounding.horizon_ms = match origin.restore {
            None => rounding.now_ms,
            // A new home's horizon is a week back. The export's is usually later, and allows finer rounding.
            Some(_) => (self.summary.earliest_expiry_ms - 1).clamp(rounding.horizon_ms.min(rounding.now_ms), rounding.now_ms),
        };
        let tx = home.janitor.client.transaction().await?;
        let (classes, rounding) = self.classes(&tx, rounding).await?;
        let mut built = None;
        if !classes.is_empty() {
            for (topic, until_ms) in &self.summary.used_until_ms {
                tx.execute("SELECT dedup.import_used_v1($1, $2) /* dedup: import */", &[topic, &rounding.apply(*until_ms)]).await?;
            }
            let mut plan = Plan::new(&tx, Vec::new()).await?;
            (plan.keys, plan.classes, (plan.from_ms, plan.to_ms)) = (self.summary.keys, classes, self.summary.first_seen_ms);
            plan.to_ms = plan.to_ms.max(origin.seen_until_ms.unwrap_or(i64::MIN).min(rounding.now_ms));
            let source = || Sorted::open(&tx, &self, rounding);
            let archive = built.insert(builder.build(&tx, &plan, rounding.horizon_ms, source).await?).archive;
            if let Some(Restore { source, run }) = origin.restore {
                let sql = "UPDATE dedup.archives SET import_source = $2, import_run = $3 WHERE archive_id = $1 /* dedup: import */";
                tx.execute(sql, &[&archive, &source, &run]).await?;
            }
        }
        tx.execute(DELETE_IMPORT, &[&self.import]).await?;
        tx.commit().await?;
        drop_unused_staging(home).await?;
        home.reached("import.built");
        let Some(Built { archive, keys, .. }) = built else { return Ok(0) };
        home.janitor.publish_built(archive).await?;
        Ok(keys)
    }

    /// Returns the classes of the staged keys, and a rounding that is coarse enough for a block to number them.
    async fn classes(&self, tx: &Transaction<'_>, mut rounding: Rounding) -> Result<(Vec<Class>, Rounding), Error> {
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

/// Reads staged keys in digest order. It holds about one page per run.
struct Sorted<'a> {
    tx: &'a Transaction<'a>,
    portal: Portal,
    rounding: Rounding,
    /// Entries that a later page may still precede.
    pending: Vec<Entry>,
}

impl<'a> Sorted<'a> {
    async fn open(tx: &'a Transaction<'a>, staging: &Staging, rounding: Rounding) -> Result<Source<'a>, JanitorError> {
        // A sort in Postgres would copy the whole table to temporary files.
        tx.batch_execute("SET LOCAL enable_sort = off /* dedup: import */").await?;
        let portal = tx.bind(&format!("SELECT data FROM {} ORDER BY first /* dedup: import */", staging.table()), &[]).await?;
        tx.batch_execute("SET LOCAL enable_sort = on /* dedup: import */").await?;
        Ok(Source::Sorted(stream::try_unfold(Self { tx, portal, rounding, pending: Vec::new() }, Self::next).boxed()))
    }

    async fn next(mut self) -> Result<Option<(Vec<(Key72, Class)>, Self)>, JanitorError> {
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
                return Ok((!keys.is_empty()).then_some((keys, self)));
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
            let entry = Entry::of(&KeyRecord { digest, expires_ms, first_seen_ms: 0, topic: None, failed: true, has_result: true });
            assert_eq!(entry.key(), Key72::of(&digest));
            assert_eq!(entry.class(rounding), expected.map(|expires_ms| Class { expires_ms, flags: 40 }));
        }
    }
}
