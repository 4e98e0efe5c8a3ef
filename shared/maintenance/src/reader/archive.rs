//! Reads the records of archives, the compact form of old segments (partitions of `dedup.claims`). An archive stores only the digests
//! (hashes) of keys, so the original keys are joined from `dedup.claim_texts`.

use std::collections::{HashSet, VecDeque};

use dedup_core::{Digest, ShortDigest};
use dedup_store::janitor::archive::{ArchiveReader, ArchivedKey, ExpiryClass};
use tokio_postgres::{Portal, Row, Transaction};

use super::{OriginalKey, Page, PageSink, ROWS, Record, RecordId, Snapshot};
use crate::Error;

impl Snapshot<'_> {
    pub(super) async fn read_archives(&self, sink: &mut impl PageSink) -> Result<(), Error> {
        let sql = "SELECT archive_id, from_ms, class_expires, class_flags FROM dedup.archives
                    WHERE state = 'live' ORDER BY archive_id /* dedup: export */";
        for row in &self.tx.query(sql, &[]).await? {
            let (archive, classes) = (row.try_get(0)?, ExpiryClass::zip(row.try_get(2)?, row.try_get(3)?));
            self.read_archive(ArchiveReader::new(archive, classes, self.forgotten(archive).await?), row.try_get(1)?, sink).await?;
        }
        Ok(())
    }

    /// Returns the archive's forgotten keys. Archives never change, so `dedup.tombstones` lists these keys, with the negated archive number
    /// in the column `place`. If the archive was built from a segment (level 0), that segment's tombstones apply too until the janitor has
    /// moved them.
    async fn forgotten(&self, archive: i32) -> Result<HashSet<ShortDigest>, Error> {
        let sql = "SELECT t.digest FROM dedup.archives a
                     JOIN dedup.tombstones t ON t.place IN (-a.archive_id, CASE a.level WHEN 0 THEN a.inputs[1] END)
                    WHERE a.archive_id = $1 /* dedup: export */";
        self.tx.query(sql, &[&archive]).await?.iter().map(|row| short_digest(row, 0)).collect()
    }

    /// `from_ms` is the earliest time at which a key of the archive was first seen. A key's class holds its expiry and flags.
    async fn read_archive(&self, mut archive: ArchiveReader, from_ms: i64, sink: &mut impl PageSink) -> Result<(), Error> {
        let sql = "SELECT topic_id, grp, key, digest FROM dedup.claim_texts
                    WHERE key IS NOT NULL AND ($1::int IS NULL OR topic_id = $1 AND ($2::text IS NULL OR grp = $2))
                    ORDER BY digest /* dedup: export */";
        let mut original_keys =
            OriginalKeyCursor { portal: Some(self.tx.bind(sql, &[&self.scope.topic, &self.scope.group]).await?), rows: VecDeque::new() };
        loop {
            let keys = archive.next(&self.tx, self.horizon_ms).await?;
            if keys.is_empty() {
                return Ok(());
            }
            let mut records = Vec::with_capacity(keys.len());
            for ArchivedKey { key, class, details } in keys {
                let original_key = original_keys.take(&self.tx, key).await?;
                if self.scope.topic.is_none() || original_key.is_some() {
                    let (id, expires_ms, failed, has_result) =
                        (RecordId::Short(key), class.expires_ms, class.is_failed(), class.has_result());
                    let first_seen_ms = details.inbox.map_or(from_ms, |inbox| inbox.first_seen_ms);
                    records.push(Record {
                        id,
                        original_key,
                        first_seen_ms,
                        expires_ms,
                        failed,
                        has_result,
                        details,
                        is_duplicate: true,
                        row: None,
                    });
                }
            }
            sink(Page::Records(records)).await?;
        }
    }
}

fn short_digest(row: &Row, column: usize) -> Result<ShortDigest, Error> {
    Ok(ShortDigest::of(&Digest(row.try_get(column)?)))
}

/// Reads the original keys in digest order. Those of archived records remain if their topic has `keep_key = "always"`.
struct OriginalKeyCursor {
    /// `None` after the last row.
    portal: Option<Portal>,
    rows: VecDeque<(ShortDigest, Option<OriginalKey>)>,
}

impl OriginalKeyCursor {
    /// Keys must be taken in digest order.
    async fn take(&mut self, tx: &Transaction<'_>, key: ShortDigest) -> Result<Option<OriginalKey>, Error> {
        loop {
            match (self.rows.front(), &self.portal) {
                (Some((next, _)), _) if *next < key => drop(self.rows.pop_front()),
                (Some((next, _)), _) if *next == key => return Ok(self.rows.pop_front().and_then(|(_, original_key)| original_key)),
                (Some(_), _) | (None, None) => return Ok(None),
                (None, Some(portal)) => {
                    for row in &tx.query_portal(portal, ROWS).await? {
                        self.rows.push_back((short_digest(row, 3)?, OriginalKey::decode(row)?));
                    }
                    self.portal.take_if(|_| self.rows.is_empty());
                }
            }
        }
    }
}
