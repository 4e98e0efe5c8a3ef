//! Sorts the keys of an import by digest (hash) with bounded memory, and builds an archive of them: the compact, immutable form of old
//! keys.
//!
//! Keys are sorted in runs and stored in pages, in a staging table that belongs to the import. Reading the pages in
//! the order of their first keys merges the runs. Dropping the table returns their space.

use std::collections::{BTreeMap, HashSet};

use dedup_store::janitor::TaskError;
use dedup_store::janitor::archive::{ArchivePlan, ArchivedKey, BuiltArchive, CLASSES_MAX, ExpiryClass, ExpiryRounding, SortedKeys};
use futures_util::{StreamExt, pin_mut, stream};
use tokio_postgres::binary_copy::BinaryCopyInWriter;
use tokio_postgres::types::Type;
use tokio_postgres::{Portal, Transaction};
use uuid::Uuid;

use super::staged_key::StagedKey;
use super::{DELETE_IMPORT, KeyRecord, KeySource, Restore, drop_unused_staging};
use crate::{Error, Session};

/// A page of staged keys fits one Postgres page. It holds this many keys without a fingerprint or inbox receipt, in this many bytes.
const PAGE_ENTRIES: usize = 500;
const PAGE_BYTES: usize = 8_000;
/// The least and the most keys per sorted run. Progress is saved after each run, so runs start small to let a small import resume too.
const RUN_ENTRIES: (u64, u64) = (50_000, 1 << 20);
/// Pages that are read at a time, at least.
const READ_PAGES: usize = 128;

/// Totals over all staged keys. They are stored with each run.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct StagedTotals {
    keys: u64,
    /// The earliest and the latest.
    first_seen_ms: (i64, i64),
    earliest_expiry_ms: i64,
    /// The latest expiry by topic number.
    used_until_ms: BTreeMap<i32, i64>,
}

/// The keys of a future archive.
pub(super) struct Staging {
    import: i32,
    summary: StagedTotals,
    run: Vec<StagedKey>,
    /// Bytes of the input that the added keys cover.
    input_bytes: i64,
}

impl Staging {
    /// Creates the import's table, or continues after its last stored run.
    pub async fn open(home: &Session, import: i32, input_bytes: i64) -> Result<Self, Error> {
        let summary = match home.scalar::<Option<String>>("SELECT dedup.create_staging_v1($1) /* dedup: import */", &[&import]).await? {
            Some(text) => serde_json::from_str(&text).map_err(|_| TaskError::Verification("invalid import summary".into()))?,
            None => {
                StagedTotals { keys: 0, first_seen_ms: (i64::MAX, i64::MIN), earliest_expiry_ms: i64::MAX, used_until_ms: BTreeMap::new() }
            }
        };
        Ok(Self { import, summary, run: Vec::new(), input_bytes })
    }

    fn table(&self) -> String {
        format!("dedup.import_s{}", self.import)
    }

    pub async fn add(&mut self, home: &mut Session, keys: &[KeyRecord], input_bytes: i64) -> Result<(), Error> {
        let StagedTotals { keys: count, first_seen_ms: (from, to), earliest_expiry_ms, used_until_ms } = &mut self.summary;
        for key in keys {
            (*from, *to) = (key.first_seen_ms.min(*from), key.first_seen_ms.max(*to));
            *earliest_expiry_ms = key.expires_ms.min(*earliest_expiry_ms);
            key.update_latest_expiry(used_until_ms);
            self.run.push(StagedKey::of(key));
        }
        (*count, self.input_bytes) = (*count + keys.len() as u64, input_bytes);
        if self.run.len() as u64 >= (*count / 2).clamp(RUN_ENTRIES.0, RUN_ENTRIES.1) {
            self.store_run(home).await?;
        }
        Ok(())
    }

    async fn store_run(&mut self, home: &mut Session) -> Result<(), Error> {
        self.run.sort_unstable_by_key(StagedKey::order);
        let tx = home.connection.client.transaction().await?;
        let sink = tx.copy_in(&format!("COPY {} (first, data) FROM STDIN (FORMAT binary)", self.table())).await?;
        let writer = BinaryCopyInWriter::new(sink, &[Type::UUID, Type::BYTEA]);
        pin_mut!(writer);
        let mut keys = self.run.iter().peekable();
        while let Some(first) = keys.peek().map(|key| Uuid::from_u128(key.order())) {
            let mut page = Vec::with_capacity(PAGE_BYTES);
            while let Some(key) = keys.next_if(|key| page.len() + key.bytes() <= PAGE_BYTES) {
                key.write(&mut page);
            }
            writer.as_mut().write(&[&first, &page]).await?;
        }
        writer.finish().await?;
        let summary = serde_json::to_string(&self.summary).expect("numbers can be written as JSON");
        let sql = "UPDATE dedup.imports SET bytes = $2, summary = $3, touched_ms = dedup.now_ms() WHERE number = $1 /* dedup: import */";
        tx.execute(sql, &[&self.import, &self.input_bytes, &summary]).await?;
        tx.commit().await?;
        self.run.clear();
        home.failpoint("import.staged");
        Ok(())
    }

    /// Builds and publishes the archive, unless all keys have expired. Returns its number of keys.
    pub async fn finish(mut self, home: &mut Session, key_source: KeySource) -> Result<u64, Error> {
        self.store_run(home).await?;
        let (builder, mut rounding) = (home.connection.archive_builder(), home.connection.times().await?);
        // The archive omits keys that had expired by `horizon_ms`. Only a restore keeps recently expired keys: another home may have
        // accepted the same key during a network partition, and when it reports that, the expired key reveals the duplicate.
        rounding.horizon_ms = match key_source.restore {
            None => rounding.now_ms,
            // The home's own cutoff is up to a week back. Raising it to just before the export's earliest expiry omits no further key, and
            // lets expiry times be rounded more finely.
            Some(_) => (self.summary.earliest_expiry_ms - 1).clamp(rounding.horizon_ms.min(rounding.now_ms), rounding.now_ms),
        };
        let tx = home.connection.client.transaction().await?;
        let (classes, rounding) = self.classes(&tx, rounding).await?;
        let mut built = None;
        if !classes.is_empty() {
            for (topic, until_ms) in &self.summary.used_until_ms {
                tx.execute("SELECT dedup.import_used_v1($1, $2) /* dedup: import */", &[topic, &rounding.apply(*until_ms)]).await?;
            }
            let mut plan = ArchivePlan::new(&tx, Vec::new(), rounding).await?;
            (plan.keys, plan.classes, (plan.from_ms, plan.to_ms)) = (self.summary.keys, classes, self.summary.first_seen_ms);
            plan.to_ms = plan.to_ms.max(key_source.seen_until_ms.unwrap_or(i64::MIN).min(rounding.now_ms));
            let source = || SortedKeyReader::open(&tx, &self, rounding);
            let archive = built.insert(builder.build(&tx, &plan, source).await?).archive;
            if let Some(Restore { source, run }) = key_source.restore {
                let sql = "UPDATE dedup.archives SET import_source = $2, import_run = $3 WHERE archive_id = $1 /* dedup: import */";
                tx.execute(sql, &[&archive, &source, &run]).await?;
            }
        }
        tx.execute(DELETE_IMPORT, &[&self.import]).await?;
        tx.commit().await?;
        drop_unused_staging(home).await?;
        home.failpoint("import.built");
        let Some(BuiltArchive { archive, keys, .. }) = built else { return Ok(0) };
        home.connection.publish(archive).await?;
        Ok(keys)
    }

    /// Returns the classes (distinct pairs of rounded expiry and flags) of the staged keys, and a rounding that is coarse enough to leave
    /// at most [`CLASSES_MAX`].
    async fn classes(&self, tx: &Transaction<'_>, mut rounding: ExpiryRounding) -> Result<(Vec<ExpiryClass>, ExpiryRounding), Error> {
        let portal = tx.bind(&format!("SELECT data FROM {} /* dedup: import classes */", self.table()), &[]).await?;
        let (mut classes, mut last, mut keys) = (HashSet::new(), None, Vec::new());
        loop {
            let pages = tx.query_portal(&portal, READ_PAGES as i32).await?;
            if pages.is_empty() {
                let mut classes: Vec<ExpiryClass> = classes.into_iter().collect();
                classes.sort_unstable();
                return Ok((classes, rounding));
            }
            for page in &pages {
                StagedKey::read_page(page.try_get(0)?, &mut keys)?;
                let found = keys.drain(..).filter_map(|key| key.class(rounding));
                classes.extend(found.filter(|class| last.replace(*class) != Some(*class)));
            }
            while classes.len() > CLASSES_MAX {
                rounding = rounding.coarser();
                classes = classes.into_iter().map(|class| ExpiryClass { expires_ms: rounding.apply(class.expires_ms), ..class }).collect();
            }
        }
    }
}

/// Reads staged keys in digest order. It holds about one page per run.
struct SortedKeyReader<'a> {
    tx: &'a Transaction<'a>,
    portal: Portal,
    rounding: ExpiryRounding,
    /// Keys that a later page may still precede.
    pending: Vec<StagedKey>,
}

impl<'a> SortedKeyReader<'a> {
    async fn open(tx: &'a Transaction<'a>, staging: &Staging, rounding: ExpiryRounding) -> Result<SortedKeys<'a>, TaskError> {
        // A sort in Postgres would copy the whole table to temporary files.
        tx.batch_execute("SET LOCAL enable_sort = off /* dedup: import */").await?;
        let portal = tx.bind(&format!("SELECT data FROM {} ORDER BY first /* dedup: import */", staging.table()), &[]).await?;
        tx.batch_execute("SET LOCAL enable_sort = on /* dedup: import */").await?;
        Ok(stream::try_unfold(Self { tx, portal, rounding, pending: Vec::new() }, Self::next).boxed())
    }

    async fn next(mut self) -> Result<Option<(Vec<ArchivedKey>, Self)>, TaskError> {
        loop {
            // Reading at least as much as is pending keeps the cost of sorting it again constant per key.
            let count = i32::try_from(READ_PAGES.max(self.pending.len() / PAGE_ENTRIES)).unwrap_or(i32::MAX);
            let pages = self.tx.query_portal(&self.portal, count).await?;
            let mut last_first = None;
            for page in &pages {
                let start = self.pending.len();
                StagedKey::read_page(page.try_get(0)?, &mut self.pending)?;
                last_first = self.pending.get(start).map(StagedKey::order);
            }
            // The stable sort merges the pages, which are sorted already.
            self.pending.sort_by_key(StagedKey::order);
            // No unread page starts before the last one read, so the keys up to that page's first key are in their final order.
            let complete = self.pending.partition_point(|key| last_first.is_none_or(|first| key.order() <= first));
            let keys: Vec<_> = self.pending.drain(..complete).filter_map(|key| key.archived(self.rounding)).collect();
            if !keys.is_empty() || pages.is_empty() {
                return Ok((!keys.is_empty()).then_some((keys, self)));
            }
        }
    }
}
