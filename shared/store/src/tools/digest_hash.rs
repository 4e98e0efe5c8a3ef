//! A fast hasher for maps whose keys are digests, the cryptographic hashes of deduplication keys.

use std::hash::{BuildHasherDefault, Hasher};

/// Uses a digest's first 8 bytes as its hash, because digests are already uniformly random.
#[derive(Default)]
pub struct DigestHasher(u64);

impl Hasher for DigestHasher {
    fn write(&mut self, bytes: &[u8]) {
        if let Some(first) = bytes.first_chunk::<8>() {
            self.0 ^= u64::from_le_bytes(*first);
        }
    }

    fn write_usize(&mut self, _: usize) {}

    fn finish(&self) -> u64 {
        self.0
    }
}

pub type DigestBuild = BuildHasherDefault<DigestHasher>;
