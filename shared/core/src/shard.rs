//! Maps a key to one of its shards, the homes over which its prefix is spread. `dedup.shard_index` in SQL computes the same.
//!
//! The shard depends on the key's text, not its digest. SQL callers must choose a database without knowing the secret, and digests change
//! whenever a whole topic or group is forgotten.

use sha2::{Digest, Sha256};

/// The most homes that one prefix can be spread over.
pub const SHARDS_MAX: usize = 32;

/// Returns the position of a stored key's shard in a list of `shards` homes.
///
/// Stored keys depend on this function, so it must never change.
pub fn shard_index(key: &str, shards: usize) -> usize {
    let sum = Sha256::digest(hash_tag(key).unwrap_or(key));
    u32::from_be_bytes([sum[0], sum[1], sum[2], sum[3]]) as usize % shards
}

/// Returns the text between the first `{` and the next `}`, unless it is empty. As in Redis Cluster, keys with the same tag share a shard.
fn hash_tag(key: &str) -> Option<&str> {
    let (tag, _) = key.split_once('{')?.1.split_once('}')?;
    Some(tag).filter(|tag| !tag.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_pair_of_braces_is_the_tag() {
        let cases = [("eu:{c7}-1", Some("c7")), ("eu:{a}{b}", Some("a")), ("eu:{{a}}", Some("{a")), ("eu:{}{b}", None), ("eu:}{", None)];
        for (key, tag) in cases {
            assert_eq!(hash_tag(key), tag, "{key}");
        }
    }

    #[test]
    fn the_hash_is_the_start_of_sha_256() {
        // SHA-256("abc") starts with ba7816bf.
        assert_eq!([shard_index("abc", 32), shard_index("eu:{abc}-1", 7)], [0xba78_16bf % 32, 0xba78_16bf % 7]);
    }

    #[test]
    fn sequential_keys_spread_within_two_percent() {
        for shards in [3, 4, SHARDS_MAX] {
            let mut counts = vec![0_usize; shards];
            (0..shards * 40_000).for_each(|n| counts[shard_index(&format!("eu:order-{n}"), shards)] += 1);
            assert!(counts.iter().all(|count| count.abs_diff(40_000) <= 800), "{counts:?}");
        }
    }
}
