//! Encodes the optional details of archived keys: a fingerprint (a hash of the payload), and an inbox receipt (which identifies the table
//! in which a consumer also recorded the key). They form this section of an archive's block (`block.rs`):
//!
//! | bytes | content |
//! |---|---|
//! | ⌈n / 8⌉ | a bit for each key, lowest bit first: it has a fingerprint |
//! | ⌈n / 8⌉ | a bit for each key: it has an inbox receipt |
//! | 4 each | the fingerprints, in key order |
//! | 16 each | the receipts, each followed by the time at which its key was first seen |
//!
//! n is the number of keys in the block. Numbers are big-endian. `dedup.details_in_block` reads the same bytes in SQL.

use crate::{Fingerprint, InboxReceipt};

const FINGERPRINT_BYTES: usize = 4;
const INBOX_BYTES: usize = 16;

/// The optional parts of a record that later responses depend on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyDetails {
    /// Reveals that the key is reused with another payload.
    pub fingerprint: Option<Fingerprint>,
    /// Lets a consumer in inbox mode notice that its database has lost the key's row.
    pub inbox: Option<InboxDetails>,
}

/// What identifies a key's row in a consumer's inbox table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InboxDetails {
    /// Identifies the inbox table, as the consumer reported it with the completion.
    pub receipt: InboxReceipt,
    /// The exact time of the grant, which distinguishes this row from one of an earlier window.
    pub first_seen_ms: i64,
}

impl KeyDetails {
    /// Takes the details from the columns of a completed record.
    pub fn of_record(fingerprint: i32, receipt: Option<InboxReceipt>, first_seen_ms: i64) -> Self {
        Self { fingerprint: Fingerprint::from_stored(fingerprint), inbox: receipt.map(|receipt| InboxDetails { receipt, first_seen_ms }) }
    }

    /// Returns whether the key has no details.
    pub fn is_empty(&self) -> bool {
        self.fingerprint.is_none() && self.inbox.is_none()
    }

    /// Returns the size of the values, without the bitmaps.
    pub fn bytes(&self) -> usize {
        self.fingerprint.map_or(0, |_| FINGERPRINT_BYTES) + self.inbox.map_or(0, |_| INBOX_BYTES)
    }

    /// Appends the values, which [`KeyDetails::read`] reads.
    pub fn write(&self, out: &mut Vec<u8>) {
        if self.fingerprint.is_some() {
            out.extend(Fingerprint::to_stored(self.fingerprint).to_be_bytes());
        }
        if let Some(inbox) = self.inbox {
            out.extend(inbox.receipt.0.to_be_bytes());
            out.extend(inbox.first_seen_ms.to_be_bytes());
        }
    }

    /// Consumes the values that a key is known to have. Returns `None` if `bytes` is too short.
    pub fn read(bytes: &mut &[u8], has_fingerprint: bool, has_inbox: bool) -> Option<Self> {
        let mut details = Self::default();
        if has_fingerprint {
            details.fingerprint = Fingerprint::from_stored(i32::from_be_bytes(take(bytes)?));
        }
        if has_inbox {
            let receipt = InboxReceipt(i64::from_be_bytes(take(bytes)?));
            details.inbox = Some(InboxDetails { receipt, first_seen_ms: i64::from_be_bytes(take(bytes)?) });
        }
        Some(details)
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

/// Returns the size of both bitmaps of a block.
pub(super) fn bitmap_bytes(keys: usize) -> usize {
    2 * keys.div_ceil(8)
}

/// Appends the details of all keys of a block.
pub(super) fn write_section(details: impl ExactSizeIterator<Item = KeyDetails>, out: &mut Vec<u8>) {
    let (start, length) = (out.len(), details.len().div_ceil(8));
    out.resize(start + 2 * length, 0);
    let mut receipts = Vec::new();
    for (index, KeyDetails { fingerprint, inbox }) in details.enumerate() {
        out[start + index / 8] |= u8::from(fingerprint.is_some()) << (index % 8);
        out[start + length + index / 8] |= u8::from(inbox.is_some()) << (index % 8);
        KeyDetails { fingerprint, inbox: None }.write(out);
        KeyDetails { fingerprint: None, inbox }.write(&mut receipts);
    }
    out.extend(receipts);
}

/// Fills in the details of all keys of a block. Returns `None` unless the section has exactly the right length.
pub(super) fn read_section<'a>(mut section: &[u8], details: impl ExactSizeIterator<Item = &'a mut KeyDetails>) -> Option<()> {
    let length = details.len().div_ceil(8);
    let (has_fingerprint, has_inbox) = (section.split_off(..length)?, section.split_off(..length)?);
    let fingerprint_count: usize = has_fingerprint.iter().map(|byte| byte.count_ones() as usize).sum();
    let (mut fingerprints, mut receipts) = section.split_at_checked(fingerprint_count * FINGERPRINT_BYTES)?;
    for (index, key) in details.enumerate() {
        let is_set = |bitmap: &[u8]| bitmap[index / 8] >> (index % 8) & 1 == 1;
        key.fingerprint = KeyDetails::read(&mut fingerprints, is_set(has_fingerprint), false)?.fingerprint;
        key.inbox = KeyDetails::read(&mut receipts, false, is_set(has_inbox))?.inbox;
    }
    (fingerprints.is_empty() && receipts.is_empty()).then_some(())
}
