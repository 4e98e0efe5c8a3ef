//! What an archive, the compact long-term store of completed keys, holds for one key.

use dedup_core::{KeyDetails, ShortDigest};

/// The limit on classes (combinations of expiry and flags) in an archive. A block refers to each by a 16-bit index.
pub const CLASSES_MAX: usize = 65_536;

/// One key of an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchivedKey {
    /// The first 72 bits of its digest (hash).
    pub key: ShortDigest,
    /// Its expiry and flags.
    pub class: ExpiryClass,
    /// The fingerprint of its payload, and the receipt that identifies the consumer's inbox table, if it has them.
    pub details: KeyDetails,
}

impl ArchivedKey {
    /// Combines two records of one key, and keeps the later expiry.
    ///
    /// Two records are live at once only after an import, which must not hide the details of a key that the home had already.
    pub(super) fn combine(self, other: Self, now_ms: i64) -> Self {
        let (later, earlier) = if other.class > self.class { (other, self) } else { (self, other) };
        let inherits = later.details.is_empty() && earlier.class.expires_ms > now_ms;
        Self { details: if inherits { earlier.details } else { later.details }, ..later }
    }
}

/// The expiry and flags that many keys of an archive share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ExpiryClass {
    /// The end of the window, rounded up.
    pub expires_ms: i64,
    /// The bits for failed work (8) and a stored result (32), as in `meta`, the column with a record's state, flags and attempt number.
    pub flags: i32,
}

impl ExpiryClass {
    const FAILED: i32 = 8;
    const HAS_RESULT: i32 = 32;

    /// Takes the flags from a record's `meta`, as `dedup.archive_flags` does.
    pub fn of_meta(expires_ms: i64, meta: i32) -> Self {
        Self { expires_ms, flags: meta & (Self::FAILED | Self::HAS_RESULT) }
    }

    /// Pairs the columns `class_expires` and `class_flags` of an archive.
    pub fn zip(expires: Vec<i64>, flags: Vec<i32>) -> Vec<Self> {
        expires.into_iter().zip(flags).map(|(expires_ms, flags)| Self { expires_ms, flags }).collect()
    }

    /// Encodes the flags of a record.
    pub fn flags(failed: bool, has_result: bool) -> i32 {
        i32::from(failed) * Self::FAILED + i32::from(has_result) * Self::HAS_RESULT
    }

    /// Whether the work failed.
    pub fn is_failed(self) -> bool {
        self.flags & Self::FAILED != 0
    }

    /// Whether a result was stored.
    pub fn has_result(self) -> bool {
        self.flags & Self::HAS_RESULT != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_import_extends_a_live_key_without_hiding_its_fingerprint() {
        let record = |expires_ms, fingerprint| {
            let details = KeyDetails::of_record(fingerprint, None, 0);
            ArchivedKey { key: ShortDigest([0; 9]), class: ExpiryClass { expires_ms, flags: 0 }, details }
        };
        for (earlier, later, fingerprint) in
            [(record(20, 1), record(30, 0), 1), (record(10, 1), record(30, 0), 0), (record(20, 1), record(30, 2), 2)]
        {
            assert_eq!([earlier.combine(later, 10), later.combine(earlier, 10)], [record(30, fingerprint); 2]);
        }
    }
}
