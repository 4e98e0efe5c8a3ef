//! Where the digests of a new archive come from, rising: a frozen segment, or archives that are merged.

use std::collections::{HashSet, VecDeque};

use dedup_core::{BlockRow, Digest, Key72, read_block};
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use tokio_postgres::{Portal, Row, Transaction};
use uuid::Uuid;

use super::JanitorError;
use super::class::Class;
use super::rounding::Rounding;

/// Rows read from a frozen segment at a time.
const ROWS: i32 = 20_000;
/// Blocks read from an archive at a time.
const BLOCKS: i64 = 16;

/// Pages of keys in digest order. None of them is empty.
pub type SortedKeys<'a> = BoxStream<'a, Result<Vec<(Key72, Class)>, JanitorError>>;

/// A rising stream of digests; the same one may come twice.
#[expect(missing_docs, reason = "only `Sorted` is made outside this crate")]
pub enum Source<'a> {
    Segment { tx: &'a Transaction<'a>, portal: Portal, rounding: Rounding, ended: bool },
    Sorted(SortedKeys<'a>),
    Archives { tx: &'a Transaction<'a>, inputs: Vec<ArchiveReader>, as_of: i64 },
}

/// An archive that is read from its beginning to its end.
#[derive(Clone)]
pub struct ArchiveReader {
    pub(super) archive: i32,
    pub(super) classes: Vec<Class>,
    /// What was forgotten of it.
    pub(super) forgotten: HashSet<Key72>,
    next: Option<Uuid>,
    ended: bool,
    entries: VecDeque<(Key72, Class)>,
}

impl ArchiveReader {
    /// Creates a reader that skips the `forgotten` keys.
    pub fn new(archive: i32, classes: Vec<Class>, forgotten: HashSet<Key72>) -> Self {
        Self { archive, classes, forgotten, next: Some(Uuid::nil()), ended: false, entries: VecDeque::new() }
    }

    /// Returns the next keys that expire after `as_of`, in digest order, or none at the end.
    pub async fn next(&mut self, tx: &Transaction<'_>, as_of: i64) -> Result<VecDeque<(Key72, Class)>, JanitorError> {
        self.fill(tx, as_of).await?;
        Ok(std::mem::take(&mut self.entries))
    }

    /// Reads on until there is an entry or the end.
    async fn fill(&mut self, tx: &Transaction<'_>, as_of: i64) -> Result<(), JanitorError> {
        while self.entries.is_empty() && !self.ended {
            for row in read_blocks(tx, self.archive, self.next).await? {
                let (row, sum) = row;
                // The chain from `until` to `first` shows a block that is missing.
                if Some(row.first) != self.next {
                    return Err(JanitorError::Block { archive: self.archive, source: dedup_core::BlockError::Order });
                }
                self.next = row.until;
                let entries =
                    read_block(self.archive, &row, &sum).map_err(|source| JanitorError::Block { archive: self.archive, source })?;
                for (key, class) in entries {
                    let class = *self
                        .classes
                        .get(usize::from(class))
                        .ok_or(JanitorError::Block { archive: self.archive, source: dedup_core::BlockError::Shape })?;
                    if class.expires_ms > as_of && !self.forgotten.contains(&key) {
                        self.entries.push_back((key, class));
                    }
                }
                self.ended = self.next.is_none();
            }
        }
        Ok(())
    }
}

/// Some blocks of an archive from `first` on, with their sums.
pub(super) async fn read_blocks(tx: &Transaction<'_>, archive: i32, first: Option<Uuid>) -> Result<Vec<(BlockRow, Vec<u8>)>, JanitorError> {
    let rows = tx
        .query(
            "SELECT first, until, sum, data FROM dedup.blocks WHERE archive_id = $1 AND first >= $2 ORDER BY first LIMIT $3 /* dedup: read blocks */",
            &[&archive, &first.unwrap_or(Uuid::max()), &BLOCKS],
        )
        .await?;
    if rows.is_empty() {
        return Err(JanitorError::Block { archive, source: dedup_core::BlockError::Order });
    }
    rows.iter()
        .map(|row| Ok((BlockRow { first: row.try_get(0)?, until: row.try_get(1)?, data: row.try_get(3)? }, row.try_get(2)?)))
        .collect()
}

impl<'a> Source<'a> {
    /// The done records of a frozen segment whose windows had not ended at the drop horizon.
    pub(super) async fn segment(tx: &'a Transaction<'a>, segment: i32, rounding: Rounding) -> Result<Self, JanitorError> {
        let as_of = rounding.horizon_ms;
        let sql = format!(
            "SELECT c.digest, dedup.t_out(s.origin_ms, c.expires), dedup.archive_flags(c.meta) FROM dedup.claims_s{segment} c \
             JOIN dedup.segments s ON s.segment_id = {segment} \
             WHERE dedup.is_done(c.meta) AND dedup.t_out(s.origin_ms, c.expires) > $1 ORDER BY c.digest /* dedup: archive */"
        );
        let statement = tx.prepare(&sql).await?;
        Ok(Self::Segment { tx, portal: tx.bind(&statement, &[&as_of]).await?, rounding, ended: false })
    }

    /// The next digests; none: the end.
    pub(super) async fn next(&mut self) -> Result<Vec<(Key72, Class)>, JanitorError> {
        match self {
            Self::Segment { tx, portal, rounding, ended } => {
                if *ended {
                    return Ok(Vec::new());
                }
                let rows = tx.query_portal(portal, ROWS).await?;
                *ended = rows.is_empty();
                entries(&rows, *rounding)
            }
            Self::Sorted(keys) => Ok(keys.try_next().await?.unwrap_or_default()),
            Self::Archives { tx, inputs, as_of } => {
                let mut out = Vec::with_capacity(ROWS as usize);
                while out.len() < ROWS as usize {
                    for input in inputs.iter_mut() {
                        input.fill(tx, *as_of).await?;
                    }
                    let lowest = inputs.iter_mut().filter(|i| !i.entries.is_empty()).min_by_key(|i| i.entries[0].0);
                    match lowest.and_then(|input| input.entries.pop_front()) {
                        Some(entry) => out.push(entry),
                        None => break,
                    }
                }
                Ok(out)
            }
        }
    }
}

/// Digest, window's end, flags.
fn entries(rows: &[Row], rounding: Rounding) -> Result<Vec<(Key72, Class)>, JanitorError> {
    let entry = |row: &Row| {
        let class = Class { expires_ms: rounding.apply(row.try_get(1)?), flags: row.try_get(2)? };
        Ok((Key72::of(&Digest(row.try_get(0)?)), class))
    };
    rows.iter().map(entry).collect()
}
