//! The filter of a sealed segment: its digests are streamed once or more, the filter is stored and published in one transaction.

use dedup_core::{Digest, FILTER_BLOCK_BYTES, FilterHead, FilterPart, filter_blocks};
use futures_util::{TryStreamExt, pin_mut};
use sha2::{Digest as _, Sha256};
use tokio_postgres::Transaction;
use tokio_postgres::binary_copy::BinaryCopyOutStream;
use tokio_postgres::types::Type;
use uuid::Uuid;

use super::pace::Pace;
use super::{Janitor, JanitorError, Round};

/// Blocks of a stored chunk: 256 KiB. `functions/claims/filters.sql` relies on it for archives.
pub(super) const CHUNK_BLOCKS: u32 = 8_192;

/// Writes the chunks of one filter, in order.
pub(super) struct FilterWriter {
    pub id: Uuid,
    pub chunks: i32,
    blocks: u32,
    sum: Sha256,
}

impl FilterWriter {
    pub fn new(id: Uuid, blocks: u32) -> Self {
        Self { id, blocks, chunks: 0, sum: Sha256::new() }
    }

    pub async fn chunk(&mut self, tx: &Transaction<'_>, bytes: &[u8]) -> Result<(), JanitorError> {
        self.sum.update(bytes);
        tx.execute(
            "SELECT dedup.store_filter_chunk_v1($1, $2, $3, $4) /* dedup: filter chunk */",
            &[&self.id, &i64::from(self.blocks), &self.chunks, &bytes],
        )
        .await?;
        self.chunks += 1;
        Ok(())
    }

    pub async fn finish(self, tx: &Transaction<'_>, janitor: &Whose, place: i32, keys: u64) -> Result<(Uuid, [u8; 32]), JanitorError> {
        let body_sum = self.sum.finalize().into();
        let head = FilterHead {
            filter_id: self.id,
            home_id: janitor.home_id,
            secret_id: janitor.secret_id,
            place,
            blocks: self.blocks,
            keys,
            fpr_ppb: (janitor.fpr * 1e9) as u32,
            body_sum,
        };
        let (keys, bytes) = (i64::try_from(keys).unwrap_or(i64::MAX), i64::try_from(head.body_bytes()).unwrap_or(i64::MAX));
        tx.execute(
            "INSERT INTO dedup.filters (filter_id, place, keys, bytes, chunks, head) VALUES ($1, $2, $3, $4, $5, $6) /* dedup: filter */",
            &[&self.id, &place, &keys, &bytes, &self.chunks, &head.to_bytes().as_slice()],
        )
        .await?;
        Ok((self.id, body_sum))
    }
}

/// What a filter's head says of its maker.
#[derive(Debug, Clone, Copy)]
pub(super) struct Whose {
    pub home_id: Uuid,
    pub secret_id: [u8; 8],
    pub fpr: f64,
}

impl Janitor {
    pub(super) fn whose(&self) -> Whose {
        Whose { home_id: self.home_id, secret_id: self.secret_id, fpr: self.settings.filter_fpr }
    }

    /// Sealed segments without a filter, oldest first; not before they are settled: until then, those who read of an open one still write there.
    pub(super) async fn unfiltered(&self) -> Result<Vec<i32>, JanitorError> {
        let rows = self
            .client
            .query(
                "SELECT segment_id FROM dedup.segments WHERE state = 'sealed' AND settled AND filter_id IS NULL ORDER BY 1 /* dedup: unfiltered */",
                &[],
            )
            .await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    pub(super) async fn build_filters(&mut self, round: &mut Round) -> Result<(), JanitorError> {
        for segment in self.unfiltered().await? {
            let mut pace = Pace::new();
            let (keys, bytes) = self.build_filter(segment).await?;
            pace.rest().await;
            round.deeds.push(format!("built the filter of segment {segment}: {keys} keys, {bytes} bytes"));
        }
        Ok(())
    }

    /// Splits one archive filter that an earlier release stored as whole chunks into pages, which SQL callers can probe.
    pub(super) async fn split_old_filter(&mut self, round: &mut Round) -> Result<(), JanitorError> {
        let sql = "SELECT f.filter_id, f.head, f.place FROM dedup.filters_v1() f
            WHERE f.place < 0 AND f.filter_id <> ALL ($1)
              AND (SELECT c.checksum IS NULL FROM dedup.filter_chunks c WHERE (c.filter_id, c.n, c.page) = (f.filter_id, 0, 0))
            LIMIT 1 /* dedup: split filter */";
        let Some(row) = self.client.query_opt(sql, &[&self.damaged_filters]).await? else { return Ok(()) };
        let (id, place): (Uuid, i32) = (row.try_get(0)?, row.try_get(2)?);
        let head = FilterHead::parse(row.try_get(1)?).ok().filter(|head| (head.filter_id, head.place) == (id, place));
        let tx = self.client.transaction().await?;
        if let Some(head) = head
            && split_chunks(&tx, &head).await?
        {
            tx.commit().await?;
            round.deeds.push(format!("split the filter of archive {} into pages", -place));
        } else {
            self.damaged_filters.push(id);
            round.deeds.push(format!("the filter of archive {} is damaged; lookups read the archive instead", -place));
        }
        Ok(())
    }

    async fn build_filter(&mut self, segment: i32) -> Result<(u64, u64), JanitorError> {
        let (whose, reached, budget) = (self.whose(), self.reached, self.settings.filter_build_bytes);
        let tx = self.client.transaction().await?;
        // Nothing enters a sealed and settled segment any more, so what is counted now is the most it will ever hold.
        let keys: i64 = tx.query_one(&format!("SELECT count(*) FROM dedup.claims_s{segment} /* dedup: filter size */"), &[]).await?.get(0);
        let keys = u64::try_from(keys).unwrap_or_default();
        let blocks = filter_blocks(keys, whose.fpr);
        let stretch = u32::try_from(budget / FILTER_BLOCK_BYTES as u64).unwrap_or(u32::MAX).max(CHUNK_BLOCKS);
        let mut writer = FilterWriter::new(Uuid::new_v4(), blocks);
        let mut first = 0;
        while first < blocks {
            let mut part = FilterPart::new(blocks, first, stretch);
            let sql = format!("COPY (SELECT digest FROM dedup.claims_s{segment}) TO STDOUT (FORMAT binary)");
            let rows = BinaryCopyOutStream::new(tx.copy_out(&sql).await?, &[Type::UUID]);
            pin_mut!(rows);
            while let Some(row) = rows.try_next().await? {
                part.insert(&Digest(row.try_get(0)?));
            }
            for chunk in part.to_bytes().chunks(CHUNK_BLOCKS as usize * FILTER_BLOCK_BYTES) {
                writer.chunk(&tx, chunk).await?;
            }
            first = part.end();
        }
        let (id, _) = writer.finish(&tx, &whose, segment, keys).await?;
        // The compare-and-set that publishes it. Whoever does not have it yet looks into the segment, as before.
        let set = tx
            .execute(
                "UPDATE dedup.segments SET filter_id = $2 WHERE segment_id = $1 AND state = 'sealed' AND filter_id IS NULL /* dedup: publish filter */",
                &[&segment, &id],
            )
            .await?;
        if set != 1 {
            return Err(JanitorError::Verification(format!("segment {segment} already has a filter or is no longer sealed")));
        }
        tx.execute("SELECT dedup.changed('segments') /* dedup: publish filter */", &[]).await?;
        reached("filter.built");
        tx.commit().await?;
        reached("filter.published");
        Ok((keys, u64::from(blocks) * FILTER_BLOCK_BYTES as u64))
    }
}

/// Rewrites a filter's chunks. Returns whether they were intact; otherwise the caller must roll back.
async fn split_chunks(tx: &Transaction<'_>, head: &FilterHead) -> Result<bool, JanitorError> {
    let take = "DELETE FROM dedup.filter_chunks WHERE filter_id = $1 AND n = $2 AND page = 0 RETURNING data /* dedup: split filter */";
    let (mut writer, mut pace) = (FilterWriter::new(head.filter_id, head.blocks), Pace::new());
    for first in (0..head.blocks).step_by(CHUNK_BLOCKS as usize) {
        let Some(row) = tx.query_opt(take, &[&writer.id, &writer.chunks]).await? else { return Ok(false) };
        let bytes: &[u8] = row.try_get(0)?;
        if bytes.len() != CHUNK_BLOCKS.min(head.blocks - first) as usize * FILTER_BLOCK_BYTES {
            return Ok(false);
        }
        writer.chunk(tx, bytes).await?;
        pace.rest().await;
    }
    Ok(writer.sum.finalize()[..] == head.body_sum)
}
