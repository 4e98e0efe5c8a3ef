//! Digests: the keyed hashes that identify a key within its topic and group. Postgres and the caches store these in place of the keys.

use hmac::{Hmac, Mac};
use sha2::Sha256;
use uuid::Uuid;

use crate::{Group, Key, Secret, Topic};

/// First 128 bits of HMAC-SHA-256(secret, topic ‖ topic generation ‖ group ‖ group generation ‖ key), every part length-prefixed (u16,
/// big-endian), generations as 8 bytes big-endian. Records are stored under this digest, and `dedup.digest_v1` computes it in SQL. A
/// generation is a counter that rises when a whole topic or group is forgotten, which gives all its keys new digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Digest(pub Uuid);

/// The HMAC state after the topic and group, computed once and reused for all their keys.
#[derive(Clone)]
pub struct DigestScope(Hmac<Sha256>);

impl DigestScope {
    /// Creates the scope of one topic and group.
    pub fn new(secret: &Secret, topic: &Topic, topic_generation: i64, group: &Group<'_>, group_generation: i64) -> Self {
        let mut mac = secret.digest_mac();
        update_with_length(&mut mac, topic.as_str().as_bytes());
        update_with_length(&mut mac, &topic_generation.to_be_bytes());
        update_with_length(&mut mac, group.as_str().as_bytes());
        update_with_length(&mut mac, &group_generation.to_be_bytes());
        Self(mac)
    }

    /// Returns the digest of a key in this scope.
    pub fn digest(&self, key: &Key<'_>) -> Digest {
        self.of(key.as_str())
    }

    /// Returns the digest of a state machine event's record: the entity's key followed by the event id.
    /// `dedup.event_key` builds the same text in SQL.
    pub fn event(&self, entity: &Key<'_>, event_id: &str) -> Digest {
        // The separator is a control character, which cannot occur in a key or event id.
        self.of(&format!("{}\u{1f}{event_id}", entity.as_str()))
    }

    fn of(&self, text: &str) -> Digest {
        let mut mac = self.0.clone();
        update_with_length(&mut mac, text.as_bytes());
        let out = mac.finalize().into_bytes();
        Digest(Uuid::from_bytes(out[..16].try_into().expect("16 of 32 bytes")))
    }
}

fn update_with_length(mac: &mut Hmac<Sha256>, bytes: &[u8]) {
    mac.update(&u16::try_from(bytes.len()).expect("every part is shorter than 64 KiB").to_be_bytes());
    mac.update(bytes);
}

impl Digest {
    /// Returns the digest of one key in one topic and group.
    pub fn of(secret: &Secret, topic: &Topic, topic_generation: i64, group: &Group<'_>, group_generation: i64, key: &Key<'_>) -> Self {
        DigestScope::new(secret, topic, topic_generation, group, group_generation).digest(key)
    }

    /// The 16 bytes.
    pub fn as_bytes(&self) -> &[u8; 16] {
        self.0.as_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{HomeSpec, HomeTable};

    fn digest(topic: &str, group: &str, key: &str) -> Digest {
        let homes = HomeTable::new(vec![HomeSpec { name: "a".into(), region: "a".into(), prefixes: vec!["a".into(), "eu".into()] }])
            .expect("one home");
        let secret = Secret::new([7; 32]);
        Digest::of(
            &secret,
            &Topic::parse(topic).expect("topic"),
            0,
            &Group::parse(group).expect("group"),
            0,
            &Key::parse(key, 512, None, &homes).expect("key"),
        )
    }

    #[test]
    fn part_boundaries_affect_the_digest() {
        // Similar bytes with different boundaries between the parts.
        assert_ne!(digest("t", "ga", "a:b"), digest("t", "g", "a:ab"));
        assert_ne!(digest("ta", "g", "a:b"), digest("t", "ag", "a:b"));
        assert_ne!(digest("t", "g", "a:b"), digest("t", "g", "a:b "));
        assert_ne!(digest("t", "g", "eu:x"), digest("t", "g", "eu:eu:x"));
    }
}
