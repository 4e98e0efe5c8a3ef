//! The expiry and flags that the keys of an archive share.

/// Classes that a block can number.
pub const CLASSES_MAX: usize = 65_536;

/// What an archive knows of a key besides its digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Class {
    /// Window's end, rounded up.
    pub expires_ms: i64,
    /// 8 failed, 32 a result was stored.
    pub flags: i32,
}

impl Class {
    const FAILED: i32 = 8;
    const HAS_RESULT: i32 = 32;

    /// Encodes flags as `dedup.archive_flags` does.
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
