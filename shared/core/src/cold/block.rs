//! Encodes and decodes the blocks of an archive, the compact and immutable form of old keys. A block fits a Postgres page, and holds a
//! sorted range of digests (hashes of keys), each cut to 72 bits. `dedup.entry_in_block` reads the same bytes in SQL.
//!
//! A class is a pair of expiry and flags, which many keys share. The archive lists its classes once, and each key stores only an index into
//! that list. A key's details are its optional payload fingerprint and inbox receipt.
//!
//! | offset | bytes | content |
//! |---|---|---|
//! | 0 | 1 | version: 2 if a key of the block has details, and otherwise 1 |
//! | 1 | 1 | `skip`: leading bytes that all digests of the block share, 0 to 8 |
//! | 2 | 1 | `width` of a class number, 1 or 2 |
//! | 3 | 1 | zero |
//! | 4 | skip | those shared bytes |
//! | … | n × (9 − skip) | the rest of each digest, in strictly ascending order |
//! | … | n × width | their classes, big-endian |
//! | … | … | in version 2, their [details](super::details) |
//! | … | 2 | in version 2, n, big-endian |
//!
//! Releases up to 0.3.0 reject version 2, so they cannot rewrite an archive and drop its details.
//!
//! A block covers the digests from its `first` up to the next block's (`until`), so a missing block is detected. The first block's `first`
//! is zero, and the last block has no `until`. The checksum covers the data, the range and the archive's number.

use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::details::{self, KeyDetails};
use crate::Digest;

/// The maximum size of a block, which fits a Postgres page together with its row header.
pub const BLOCK_BYTES_MAX: usize = 7_900;

const PLAIN: u8 = 1;
const WITH_DETAILS: u8 = 2;
const HEADER_BYTES: usize = 4;
const COUNT_BYTES: usize = 2;

/// The first 72 bits of a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShortDigest(pub [u8; 9]);

impl ShortDigest {
    /// Truncates a digest.
    pub fn of(digest: &Digest) -> Self {
        Self(digest.as_bytes()[..9].try_into().expect("9 of 16 bytes"))
    }

    /// Returns the lowest digest with this prefix.
    pub fn lowest(self) -> Digest {
        let mut bytes = [0; 16];
        bytes[..9].copy_from_slice(&self.0);
        Digest(Uuid::from_bytes(bytes))
    }
}

/// One key of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockEntry {
    /// Its short digest.
    pub key: ShortDigest,
    /// The index of its expiry and flags in the archive's list of classes.
    pub class: u16,
    /// Its fingerprint and inbox receipt, if it has them.
    pub details: KeyDetails,
}

/// Why a block is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    /// The checksum does not match.
    #[error("block checksum mismatch")]
    Sum,
    /// The header or length is invalid.
    #[error("malformed block")]
    Shape,
    /// The digests are not ascending, or are outside the block's range.
    #[error("block digests are out of order or outside the block's range")]
    Order,
    /// No block starts where the previous one ends.
    #[error("the block is missing")]
    Missing,
}

/// A finished block, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockRow {
    /// The inclusive start of its digest range.
    pub first: Uuid,
    /// The start of the next block, or `None` for the last block.
    pub until: Option<Uuid>,
    /// The bytes.
    pub data: Vec<u8>,
}

/// Returns the checksum that detects corrupt and swapped blocks: the first 8 bytes of a SHA-256.
pub fn block_sum(archive: i32, first: &Uuid, until: Option<&Uuid>, data: &[u8]) -> [u8; 8] {
    let mut sum = Sha256::new().chain_update(archive.to_be_bytes()).chain_update(first.as_bytes());
    if let Some(until) = until {
        sum.update(until.as_bytes());
    }
    sum.chain_update(data).finalize()[..8].try_into().expect("8 of 32 bytes")
}

/// Packs keys in digest order into blocks.
#[derive(Debug)]
pub struct BlockBuilder {
    /// The bytes per class index.
    width: usize,
    first: Uuid,
    entries: Vec<BlockEntry>,
    /// The leading bytes that all entries share.
    shared: usize,
    detail_bytes: usize,
}

impl BlockBuilder {
    /// Creates a builder for an archive with this many classes.
    pub fn new(classes: usize) -> Self {
        Self { width: if classes <= 256 { 1 } else { 2 }, first: Uuid::nil(), entries: Vec::new(), shared: 9, detail_bytes: 0 }
    }

    fn size(&self, keys: usize, shared: usize, detail_bytes: usize) -> usize {
        let skip = shared.min(8);
        let details = if detail_bytes == 0 { 0 } else { details::bitmap_bytes(keys) + detail_bytes + COUNT_BYTES };
        HEADER_BYTES + skip + keys * (9 - skip + self.width) + details
    }

    /// Adds the next key. Returns the previous block if the key starts a new one.
    ///
    /// # Errors
    /// The digest is not greater than the previous one.
    pub fn push(&mut self, entry: BlockEntry) -> Result<Option<BlockRow>, BlockError> {
        if self.entries.last().is_some_and(|last| last.key >= entry.key) {
            return Err(BlockError::Order);
        }
        let lowest = self.entries.first().map_or(entry.key, |first| first.key);
        let shared = lowest.0.iter().zip(entry.key.0).take_while(|(a, b)| **a == *b).count().min(self.shared);
        let mut full = None;
        if self.size(self.entries.len() + 1, shared, self.detail_bytes + entry.details.bytes()) <= BLOCK_BYTES_MAX {
            self.shared = shared;
        } else {
            full = Some(self.take(Some(entry.key.lowest().0)));
        }
        self.detail_bytes += entry.details.bytes();
        self.entries.push(entry);
        Ok(full)
    }

    /// Encodes the entries as a block that ends before `until`, and starts the next one.
    fn take(&mut self, until: Option<Uuid>) -> BlockRow {
        let skip = if self.entries.is_empty() { 0 } else { self.shared.min(8) };
        let version = if self.detail_bytes == 0 { PLAIN } else { WITH_DETAILS };
        let mut data = Vec::with_capacity(self.size(self.entries.len(), skip, self.detail_bytes));
        data.extend([version, u8::try_from(skip).expect("at most 8"), u8::try_from(self.width).expect("1 or 2"), 0]);
        if let Some(first) = self.entries.first() {
            data.extend_from_slice(&first.key.0[..skip]);
        }
        for entry in &self.entries {
            data.extend_from_slice(&entry.key.0[skip..]);
        }
        for entry in &self.entries {
            data.extend_from_slice(&entry.class.to_be_bytes()[2 - self.width..]);
        }
        if version == WITH_DETAILS {
            details::write_section(self.entries.iter().map(|entry| entry.details), &mut data);
            data.extend(u16::try_from(self.entries.len()).expect("a block has fewer keys than bytes").to_be_bytes());
        }
        self.entries.clear();
        (self.shared, self.detail_bytes) = (9, 0);
        let row = BlockRow { first: self.first, until, data };
        self.first = until.unwrap_or_default();
        row
    }

    /// Returns the last block, which may be empty.
    pub fn finish(mut self) -> BlockRow {
        self.take(None)
    }
}

/// Verifies a block of the archive numbered `archive` against its stored [`block_sum`], and returns its keys.
///
/// # Errors
/// The block is damaged.
pub fn read_block(archive: i32, row: &BlockRow, sum: &[u8]) -> Result<Vec<BlockEntry>, BlockError> {
    let BlockRow { first, until, data } = row;
    if sum != block_sum(archive, first, until.as_ref(), data) {
        return Err(BlockError::Sum);
    }
    let entries = decode(data).ok_or(BlockError::Shape)?;
    let is_in_range = |entry: &BlockEntry| entry.key.lowest().0 >= *first && until.is_none_or(|until| entry.key.lowest().0 < until);
    if !entries.is_sorted_by(|a, b| a.key < b.key) || !entries.first().into_iter().chain(entries.last()).all(is_in_range) {
        return Err(BlockError::Order);
    }
    Ok(entries)
}

fn decode(data: &[u8]) -> Option<Vec<BlockEntry>> {
    let [version @ (PLAIN | WITH_DETAILS), skip @ 0..=8, width @ (1 | 2), 0, rest @ ..] = data else { return None };
    let (skip, width, mut rest) = (usize::from(*skip), usize::from(*width), rest);
    let shared = rest.split_off(..skip)?;
    let count = if *version == PLAIN {
        rest.len() / (9 - skip + width)
    } else {
        let (body, count) = rest.split_last_chunk::<COUNT_BYTES>()?;
        rest = body;
        u16::from_be_bytes(*count).into()
    };
    let (tails, classes) = (rest.split_off(..count * (9 - skip))?, rest.split_off(..count * width)?);
    let entry = |(tail, class): (&[u8], &[u8])| {
        let mut key = [0; 9];
        key[..skip].copy_from_slice(shared);
        key[skip..].copy_from_slice(tail);
        let class = class.iter().fold(0_u16, |number, byte| number << 8 | u16::from(*byte));
        BlockEntry { key: ShortDigest(key), class, details: KeyDetails::default() }
    };
    let mut entries: Vec<BlockEntry> = tails.chunks_exact(9 - skip).zip(classes.chunks_exact(width)).map(entry).collect();
    if *version == PLAIN {
        return rest.is_empty().then_some(entries);
    }
    details::read_section(rest, entries.iter_mut().map(|entry| &mut entry.details))?;
    Some(entries)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::InboxReceipt;

    fn pack(entries: &[BlockEntry], classes: usize) -> Vec<BlockRow> {
        let mut builder = BlockBuilder::new(classes);
        let mut rows: Vec<BlockRow> = entries.iter().filter_map(|entry| builder.push(*entry).expect("ascending digests")).collect();
        rows.push(builder.finish());
        rows
    }

    fn unpack(rows: &[BlockRow]) -> Vec<BlockEntry> {
        rows.iter()
            .flat_map(|row| read_block(7, row, &block_sum(7, &row.first, row.until.as_ref(), &row.data)).expect("an intact block"))
            .collect()
    }

    fn numbered(count: u32, details: impl Fn(u32) -> KeyDetails) -> Vec<BlockEntry> {
        let key = |n: u32| ShortDigest::of(&Digest(Uuid::from_u128(9 << 88 | u128::from(n) << 56)));
        (0..count).map(|n| BlockEntry { key: key(n), class: 1, details: details(n) }).collect()
    }

    proptest! {
        /// All entries round-trip, in blocks that fit a page and leave no gap.
        #[test]
        fn entries_round_trip(
            mut keys in prop::collection::vec((any::<[u8; 9]>(), 0_u16..700, any::<i64>()), 0..6_000),
            near: bool,
            wide: bool,
            one_in in prop::sample::select(vec![1, 3, 2_000, i64::MAX]),
        ) {
            if near {
                // Neighbours, so that blocks share many leading bytes.
                keys.iter_mut().for_each(|(key, ..)| key[..6].fill(0x41));
            }
            let classes = if wide { 700 } else { 256 };
            let details = |bits: i64| {
                let receipt = ((bits >> 16) % one_in == 0).then_some(InboxReceipt(bits));
                KeyDetails::of_record(if bits % one_in == 0 { (bits >> 32) as i32 } else { 0 }, receipt, !bits)
            };
            let entry = |(key, class, bits)| BlockEntry { key: ShortDigest(key), class: class % classes, details: details(bits) };
            let mut entries: Vec<BlockEntry> = keys.into_iter().map(entry).collect();
            entries.sort_by_key(|entry| entry.key);
            entries.dedup_by_key(|entry| entry.key);
            let rows = pack(&entries, classes.into());
            prop_assert_eq!(unpack(&rows), entries);
            prop_assert_eq!(rows[0].first, Uuid::nil());
            prop_assert!(rows.last().is_some_and(|r| r.until.is_none()));
            prop_assert!(rows.windows(2).all(|w| w[0].until == Some(w[1].first)));
            prop_assert!(rows.iter().all(|r| r.data.len() <= BLOCK_BYTES_MAX));
        }
    }

    #[test]
    fn only_keys_with_details_take_more_space() {
        let block = |details: fn(u32) -> KeyDetails| pack(&numbered(200, details), 2).remove(0).data;
        let plain = block(|_| KeyDetails::default());
        assert_eq!((plain[0], plain.len()), (PLAIN, HEADER_BYTES + 8 + 200 * 2));
        let mixed = block(|n| KeyDetails::of_record(i32::from(n < 3), (n == 7).then_some(InboxReceipt(1)), 0));
        assert_eq!((mixed[0], mixed.len() - plain.len()), (WITH_DETAILS, 3 * 4 + 16 + 200 / 4 + COUNT_BYTES));
    }

    #[test]
    fn a_truncated_block_with_details_is_malformed() {
        let data = pack(&numbered(20, |n| KeyDetails::of_record(1, Some(InboxReceipt(n.into())), 5)), 2).remove(0).data;
        let (body, count) = data.split_at(data.len() - COUNT_BYTES);
        assert!((HEADER_BYTES..body.len()).all(|length| decode(&[&body[..length], count].concat()).is_none()));
    }

    #[test]
    fn every_corrupt_byte_and_every_swap_is_detected() {
        let entries = numbered(3_000, |_| KeyDetails::default());
        let rows = pack(&entries, 2);
        assert!(rows.len() > 1);
        let sum = block_sum(7, &rows[0].first, rows[0].until.as_ref(), &rows[0].data);
        assert!(read_block(7, &rows[0], &sum).is_ok());
        assert_eq!(read_block(8, &rows[0], &sum), Err(BlockError::Sum), "another archive");
        assert_eq!(read_block(7, &rows[1], &sum), Err(BlockError::Sum), "another block");
        for at in 0..rows[0].data.len() {
            let mut bad = rows[0].clone();
            bad.data[at] ^= 1;
            assert_eq!(read_block(7, &bad, &sum), Err(BlockError::Sum), "byte {at}");
            bad.data.truncate(at);
            assert!(read_block(7, &bad, &sum).is_err(), "{at} bytes");
        }
        let mut builder = BlockBuilder::new(1);
        assert_eq!(builder.push(entries[1]), Ok(None));
        assert_eq!(builder.push(entries[1]), Err(BlockError::Order));
        assert_eq!(builder.push(entries[0]), Err(BlockError::Order));
    }
}
