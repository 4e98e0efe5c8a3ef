//! Digests of keys that were asked about lately, found by a quicker hash of the same.
//!
//! A digest costs two or three rounds of SHA-256, which is a third of a batch of duplicates on processors without instructions for that. It depends on nothing but what it
//! is the digest of, so nothing here is ever out of date; what was pushed out is computed again.

use std::array;
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher, RandomState};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use dedup_core::{Digest, DigestScope, Group, Key, Secret, TopicPolicy};
use uuid::Uuid;

/// Both halves of a name, each mixed with that half of the digest, and the digest. Readers and writers need no lock: of halves that do not belong together none is
/// the name that is looked for.
type Slot = [AtomicU64; 4];

/// Slots that get their memory together, when the first of them is used.
const PAGE: usize = 1024;

/// A table in which a newer key takes the place of an older one.
pub struct Digests {
    /// Of this process alone: nobody outside can look for two keys of one name.
    secrets: [RandomState; 2],
    pages: Box<[OnceLock<Box<[Slot]>>]>,
}

impl Digests {
    /// For so many keys at most; a table of fewer than [`PAGE`] is none.
    pub fn new(keys: usize) -> Self {
        let pages = (keys / PAGE).checked_ilog2().map_or(0, |power| 1 << power);
        Self { secrets: array::from_fn(|_| RandomState::new()), pages: (0..pages).map(|_| OnceLock::new()).collect() }
    }

    /// Bytes it takes once it is full.
    pub fn bytes(&self) -> usize {
        self.pages.len() * PAGE * size_of::<Slot>()
    }

    /// For the keys of one topic and group.
    pub fn of<'a>(&'a self, policy: &'a TopicPolicy, group: &'a Group<'a>, secret: &'a Secret) -> Scoped<'a> {
        let scope = (policy.topic.as_str(), policy.generation, group.as_str(), policy.group_generation(group));
        let begun = self.secrets.each_ref().map(|secret| {
            let mut hasher = secret.build_hasher();
            scope.hash(&mut hasher);
            hasher
        });
        Scoped { digests: self, begun, policy, group, secret, scope: None }
    }

    fn slot(&self, name: [u64; 2]) -> Option<(&OnceLock<Box<[Slot]>>, usize)> {
        let at = usize::try_from(name[0] & (u64::MAX >> 1)).ok()? & (self.pages.len() * PAGE).checked_sub(1)?;
        Some((&self.pages[at / PAGE], at % PAGE))
    }

    fn find(&self, name: [u64; 2]) -> Option<Digest> {
        let (page, at) = self.slot(name)?;
        let [a, b, high, low] = page.get()?[at].each_ref().map(|part| part.load(Ordering::Relaxed));
        ([a ^ high, b ^ low] == name).then(|| Digest(Uuid::from_u64_pair(high, low)))
    }

    fn keep(&self, name: [u64; 2], digest: Digest) {
        if let Some((page, at)) = self.slot(name) {
            let (high, low) = digest.0.as_u64_pair();
            let page = page.get_or_init(|| (0..PAGE).map(|_| Slot::default()).collect());
            for (part, value) in page[at].iter().zip([name[0] ^ high, name[1] ^ low, high, low]) {
                part.store(value, Ordering::Relaxed);
            }
        }
    }
}

/// What all keys of one topic and group begin with is hashed once.
pub struct Scoped<'a> {
    digests: &'a Digests,
    begun: [DefaultHasher; 2],
    policy: &'a TopicPolicy,
    pub group: &'a Group<'a>,
    secret: &'a Secret,
    scope: Option<DigestScope>,
}

impl Scoped<'_> {
    /// The digest of a key.
    pub fn digest(&mut self, key: &Key<'_>) -> Digest {
        let name = self.begun.each_ref().map(|begun| {
            let mut hasher = begun.clone();
            key.as_str().hash(&mut hasher);
            hasher.finish()
        });
        self.digests.find(name).unwrap_or_else(|| {
            let digest = self.scope.get_or_insert_with(|| self.policy.scope(self.secret, self.group)).digest(key);
            self.digests.keep(name, digest);
            digest
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest_of(name: [u64; 2]) -> Digest {
        Digest(Uuid::from_u64_pair(name[0].rotate_left(9) ^ 0x5555, name[1].wrapping_mul(0x9E37_79B9_7F4A_7C15)))
    }

    /// A digest is that of its own key or none, though many write to the same few slots. Seen to fail where the names were kept as they are.
    #[test]
    fn halves_of_two_digests_are_no_digest() {
        let digests = Digests::new(PAGE);
        let found = std::thread::scope(|threads| {
            let writers: Vec<_> = (0..4_u64)
                .map(|seed| {
                    let digests = &digests;
                    threads.spawn(move || {
                        let mut found = 0;
                        for n in 0..400_000_u64 {
                            // One slot, eight names.
                            let name = [((n * 7 + seed) % 8) << 32, (n * 7 + seed) % 8];
                            match digests.find(name) {
                                Some(digest) => {
                                    assert_eq!(digest, digest_of(name));
                                    found += 1;
                                }
                                None => digests.keep(name, digest_of(name)),
                            }
                        }
                        found
                    })
                })
                .collect();
            writers.into_iter().map(|writer| writer.join().expect("no digest was another's")).sum::<u64>()
        });
        assert!(found > 0, "something is found");
    }

    #[test]
    fn a_table_for_few_keys_finds_none() {
        let digests = Digests::new(PAGE - 1);
        digests.keep([1, 2], digest_of([1, 2]));
        assert_eq!((digests.find([1, 2]), digests.bytes()), (None, 0));
    }
}
