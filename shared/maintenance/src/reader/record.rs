//! Reads the records of a segment, a partition of `dedup.claims`. To export another column, add it to [`RecordRow`], its `COLUMNS` and its
//! `decode`.

use dedup_core::{Digest, KeyDetails, Outcome, ShortDigest, State, decode_time};
use tokio_postgres::Row;
use uuid::Uuid;

use super::{Page, PageSink, ROWS, Snapshot};
use crate::Error;

/// A row of `dedup.claims`. `digest` is the hash of its key. Times are in ms. `expires` is the end of the window, and `ends` is the end of
/// the lease, or the time of the completion or release. `meta` packs the state, flags and attempt.
///
/// This is part of the export format, so a new field needs `#[serde(default)]`. SQL reads it as the type `dedup.fact`, so the field names
/// must match that type.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub struct RecordRow {
    digest: Uuid,
    fence: i64,
    request_hash: i64,
    fingerprint: i32,
    first_seen: i64,
    expires: i64,
    ends: i64,
    meta: i32,
}

impl RecordRow {
    /// In a query, these follow the three columns of [`OriginalKey`].
    const COLUMNS: &str = "c.digest, c.fence, c.request_hash, c.fingerprint, c.first_seen, c.expires, c.ends, c.meta";

    /// Returns the optional fields that an archive, the compact form of an old segment, would keep: the fingerprint and inbox receipt.
    pub fn details(&self) -> KeyDetails {
        KeyDetails::of_record(self.fingerprint, dedup_core::Record::unpack_request(self.request_hash, self.meta).1, self.first_seen)
    }

    fn decode(row: &Row, base_time_ms: i64) -> Result<Self, Error> {
        let time = |column: usize| row.try_get(column).map(|stored| decode_time(base_time_ms, stored));
        Ok(Self {
            digest: row.try_get(3)?,
            fence: row.try_get(4)?,
            request_hash: row.try_get(5)?,
            fingerprint: row.try_get(6)?,
            first_seen: time(7)?,
            expires: time(8)?,
            ends: time(9)?,
            meta: row.try_get(10)?,
        })
    }
}

/// The digest of a record.
#[derive(Debug, Clone, Copy)]
pub enum RecordId {
    Digest(Digest),
    /// An archive keeps only the first 72 bits.
    Short(ShortDigest),
}

impl RecordId {
    pub fn matches(self, digest: &Digest) -> bool {
        match self {
            Self::Digest(own) => own == *digest,
            Self::Short(key) => key == ShortDigest::of(digest),
        }
    }
}

/// A record's key before hashing, with its topic and group. The home stores it only as long as the topic's `keep_key` says.
#[derive(Debug)]
pub struct OriginalKey {
    /// The topic's number in the home.
    pub topic: i32,
    pub group: String,
    pub key: String,
}

impl OriginalKey {
    /// Reads the first three columns.
    pub(super) fn decode(row: &Row) -> Result<Option<Self>, Error> {
        let Some(topic) = row.try_get(0)? else { return Ok(None) };
        Ok(Some(Self { topic, group: row.try_get(1)?, key: row.try_get(2)? }))
    }
}

/// A record of a segment or an archive.
#[derive(Debug)]
pub struct Record {
    pub id: RecordId,
    pub original_key: Option<OriginalKey>,
    /// For an archived record without an inbox receipt, this is the earliest time in its archive.
    pub first_seen_ms: i64,
    pub expires_ms: i64,
    pub failed: bool,
    pub has_result: bool,
    pub details: KeyDetails,
    /// It is archived, or it is done and has not expired.
    pub is_duplicate: bool,
    /// The whole row, unless the record is archived.
    pub row: Option<RecordRow>,
}

/// A segment that lookups read.
pub(super) struct Segment {
    pub id: i32,
    /// Its rows store times relative to this (the column `origin_ms`).
    pub base_time_ms: i64,
    /// It is being archived and its rows no longer change, so `dedup.tombstones` lists its forgotten keys, with its id as their `place`.
    pub is_frozen: bool,
}

impl Snapshot<'_> {
    pub(super) async fn read_segment(&self, segment: &Segment, sink: &mut impl PageSink) -> Result<(), Error> {
        let (Segment { id, base_time_ms, is_frozen }, columns) = (segment, RecordRow::COLUMNS);
        // As in a lookup, a frozen segment contributes only done records that have not been forgotten.
        let forgotten = format!("SELECT 1 FROM dedup.tombstones t WHERE t.digest = c.digest AND t.place = {id}");
        let is_visible = if *is_frozen { format!("dedup.is_done(c.meta) AND NOT EXISTS ({forgotten})") } else { "true".into() };
        // The view `dedup.all_texts` has the original keys.
        let sql = format!(
            "SELECT x.topic_id, x.grp, x.key, {columns}
               FROM dedup.claims_s{id} c
               LEFT JOIN dedup.all_texts x ON x.digest = c.digest AND x.key IS NOT NULL
              WHERE {is_visible}
                AND ($1::int IS NULL OR x.topic_id = $1 AND ($2::text IS NULL OR x.grp = $2)) /* dedup: export */"
        );
        let portal = self.tx.bind(&sql, &[&self.scope.topic, &self.scope.group]).await?;
        loop {
            let rows = self.tx.query_portal(&portal, ROWS).await?;
            if rows.is_empty() {
                return Ok(());
            }
            let records = rows.iter().filter_map(|row| self.record(row, *base_time_ms).transpose());
            sink(Page::Records(records.collect::<Result<_, _>>()?)).await?;
        }
    }

    /// Returns `None` for a record that had expired by the snapshot's `horizon_ms`. An open claim never counts as expired, because its
    /// topic may hold it in doubt.
    fn record(&self, found: &Row, base_time_ms: i64) -> Result<Option<Record>, Error> {
        let row = RecordRow::decode(found, base_time_ms)?;
        let Some((state, outcome, _, has_result, _)) = dedup_core::Record::unpack_meta(row.meta) else { return Ok(None) };
        if row.expires <= self.horizon_ms && !matches!(state, State::InProgress | State::InDoubt) {
            return Ok(None);
        }
        Ok(Some(Record {
            id: RecordId::Digest(Digest(row.digest)),
            original_key: OriginalKey::decode(found)?,
            first_seen_ms: row.first_seen,
            expires_ms: row.expires,
            failed: outcome == Outcome::Failed,
            has_result,
            details: row.details(),
            is_duplicate: state == State::Done && self.at_ms < row.expires,
            row: Some(row),
        }))
    }
}
