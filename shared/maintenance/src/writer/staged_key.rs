//! The binary form in which an import sorts keys and stores (stages) them, until `staging.rs` builds an archive of them. An archive is the
//! compact, immutable form of old keys.
//!
//! A key takes 16 bytes: 72 bits of its digest (hash), 48 of expiry and 8 of flags. Its details (fingerprint and inbox receipt) follow, if
//! the flags announce any.

use dedup_core::{Digest, FOREVER_MS, KeyDetails, ShortDigest};
use dedup_store::janitor::TaskError;
use dedup_store::janitor::archive::{ArchivedKey, ExpiryClass, ExpiryRounding};
use uuid::Uuid;

use super::KeyRecord;

const HEAD_BYTES: usize = size_of::<u128>();
/// The 48 bits of an expiry reach the year 10889. Anything later counts as forever.
const EXPIRY_MAX: i64 = (1 << 48) - 1;
const HAS_INBOX: u8 = 64;
const HAS_FINGERPRINT: u8 = 128;

/// A staged key. It is small, because an import sorts a million at a time.
#[derive(Debug)]
pub(super) struct StagedKey {
    head: [u8; HEAD_BYTES],
    details: Option<Box<KeyDetails>>,
}

impl StagedKey {
    pub fn of(record: &KeyRecord) -> Self {
        let KeyDetails { fingerprint, inbox } = record.details;
        let expiry = u128::from(record.expires_ms.clamp(0, EXPIRY_MAX).unsigned_abs());
        let flags = u128::from(ExpiryClass::flags(record.failed, record.has_result).unsigned_abs())
            | u128::from(fingerprint.map_or(0, |_| HAS_FINGERPRINT) | inbox.map_or(0, |_| HAS_INBOX));
        let head = record.digest.0.as_u128() >> 56 << 56 | expiry << 8 | flags;
        Self { head: head.to_be_bytes(), details: boxed(record.details) }
    }

    /// Returns a sort key that orders by digest.
    pub fn order(&self) -> u128 {
        u128::from_be_bytes(self.head)
    }

    /// Returns the size of its stored form.
    pub fn bytes(&self) -> usize {
        HEAD_BYTES + self.details.as_ref().map_or(0, |details| details.bytes())
    }

    pub fn write(&self, page: &mut Vec<u8>) {
        page.extend(self.head);
        if let Some(details) = &self.details {
            details.write(page);
        }
    }

    /// Appends the keys of a stored page to `keys`.
    pub fn read_page(mut page: &[u8], keys: &mut Vec<Self>) -> Result<(), TaskError> {
        let truncated = || TaskError::Verification("a page of staged keys is truncated".into());
        while !page.is_empty() {
            let head: &[u8; HEAD_BYTES];
            (head, page) = page.split_first_chunk().ok_or_else(truncated)?;
            let flags = head[HEAD_BYTES - 1];
            let details = KeyDetails::read(&mut page, flags & HAS_FINGERPRINT != 0, flags & HAS_INBOX != 0).ok_or_else(truncated)?;
            keys.push(Self { head: *head, details: boxed(details) });
        }
        Ok(())
    }

    /// Returns the key's class: its rounded expiry and its flags, which an archive stores once for all keys that share them. Returns `None`
    /// if the key had expired by `rounding.horizon_ms`.
    pub fn class(&self, rounding: ExpiryRounding) -> Option<ExpiryClass> {
        let [.., a, b, c, d, e, f, flags] = self.head;
        let expires_ms = Some(i64::from_be_bytes([0, 0, a, b, c, d, e, f])).filter(|ms| *ms < EXPIRY_MAX).unwrap_or(FOREVER_MS);
        (expires_ms > rounding.horizon_ms).then(|| ExpiryClass::of_meta(rounding.apply(expires_ms), flags.into()))
    }

    /// Converts the key for an archive. Returns `None` if it had expired by `rounding.horizon_ms`.
    pub fn archived(self, rounding: ExpiryRounding) -> Option<ArchivedKey> {
        let (key, class) = (ShortDigest::of(&Digest(Uuid::from_bytes(self.head))), self.class(rounding)?);
        Some(ArchivedKey { key, class, details: self.details.map_or_else(KeyDetails::default, |details| *details) })
    }
}

fn boxed(details: KeyDetails) -> Option<Box<KeyDetails>> {
    (!details.is_empty()).then(|| Box::new(details))
}

#[cfg(test)]
mod tests {
    use dedup_core::InboxReceipt;

    use super::*;

    #[test]
    fn a_stored_key_keeps_its_expiry_flags_and_details() {
        let digest = Digest(Uuid::from_u128(0x0123_4567_89ab_cdef_fedc_ba98_7654_3210));
        let rounding = ExpiryRounding { horizon_ms: 5_000, now_ms: 5_000, step_ms: 1 };
        let receipt = Some(InboxReceipt(-2));
        let cases = [
            (5_000, None, KeyDetails::default()),
            (1_800_000_000_123, Some(1_800_000_000_123), KeyDetails::of_record(-1, None, 0)),
            (1 << 50, Some(FOREVER_MS), KeyDetails::of_record(0, receipt, 3)),
            (FOREVER_MS, Some(FOREVER_MS), KeyDetails::of_record(4, receipt, 5)),
        ];
        let (mut page, mut keys) = (Vec::new(), Vec::new());
        for (expires_ms, _, details) in cases {
            let record = KeyRecord { digest, expires_ms, first_seen_ms: 0, topic: None, failed: true, has_result: true, details };
            StagedKey::of(&record).write(&mut page);
        }
        assert_eq!(page.len(), 4 * 16 + 4 + 16 + 20);
        StagedKey::read_page(&page, &mut keys).expect("a whole page");
        let archived =
            |expires_ms, details| ArchivedKey { key: ShortDigest::of(&digest), class: ExpiryClass { expires_ms, flags: 40 }, details };
        let expected = cases.map(|(_, rounded, details)| rounded.map(|expires_ms| archived(expires_ms, details)));
        assert_eq!(keys.into_iter().map(|key| key.archived(rounding)).collect::<Vec<_>>(), expected);
        assert!(StagedKey::read_page(&page[..page.len() - 1], &mut Vec::new()).is_err());
    }
}
