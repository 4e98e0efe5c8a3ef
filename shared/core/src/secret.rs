//! The secret that all instances and homes share, and the HMAC keys derived from it.

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest as _, Sha256};

/// 32 random bytes per deployment. It keys the digests (the hashes under which message keys are stored), request id hashes, claim tokens
/// and cached values, so that without it an attacker cannot guess keys offline, forge a token or write a cache entry.
#[derive(Clone)]
pub struct Secret {
    id: [u8; 8],
    bytes: [u8; 32],
    keyed: Hmac<Sha256>,
    tokens: Hmac<Sha256>,
    requests: Hmac<Sha256>,
    fingerprints: Hmac<Sha256>,
    cache: Hmac<Sha256>,
    issued: Hmac<Sha256>,
    sessions: Hmac<Sha256>,
}

/// Encodes a secret, id or checksum as lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// Decodes 64 hexadecimal digits.
pub fn parse_hex_32(text: &str) -> Option<[u8; 32]> {
    let text = text.as_bytes();
    if text.len() != 64 {
        return None;
    }
    let mut bytes = [0; 32];
    for (byte, &[high, low]) in bytes.iter_mut().zip(text.as_chunks().0) {
        let digit = |c: u8| char::from(c).to_digit(16);
        *byte = u8::try_from(digit(high)? * 16 + digit(low)?).ok()?;
    }
    Some(bytes)
}

impl Secret {
    /// Creates the secret and derives its keys.
    pub fn new(bytes: [u8; 32]) -> Self {
        let keyed: Hmac<Sha256> = KeyInit::new_from_slice(&bytes).expect("HMAC takes keys of any length");
        // Every purpose except the digest has a derived key, so that a MAC for one purpose is not valid for another.
        let derive = |label: &[u8]| {
            let mut mac = keyed.clone();
            mac.update(label);
            <Hmac<Sha256> as KeyInit>::new_from_slice(&mac.finalize().into_bytes()).expect("HMAC takes keys of any length")
        };
        let id = Sha256::new().chain_update(b"dedup-secret-id").chain_update(bytes).finalize();
        Self {
            id: id[..8].try_into().expect("8 of 32 bytes"),
            bytes,
            tokens: derive(b"dedup claim token v1"),
            requests: derive(b"dedup request id v1"),
            fingerprints: derive(b"dedup fingerprint v1"),
            cache: derive(b"dedup cached value v1"),
            issued: derive(b"dedup issued key v1"),
            sessions: derive(b"dedup console session v1"),
            keyed,
        }
    }

    /// Parses 64 hexadecimal digits.
    pub fn parse_hex(text: &str) -> Option<Self> {
        parse_hex_32(text).map(Self::new)
    }

    /// Returns an id that identifies the secret without revealing it.
    pub fn id(&self) -> [u8; 8] {
        self.id
    }

    /// Returns the raw bytes, which `dedup migrate` stores in a home.
    pub fn expose(&self) -> &[u8; 32] {
        &self.bytes
    }

    pub(crate) fn digest_mac(&self) -> Hmac<Sha256> {
        self.keyed.clone()
    }

    pub(crate) fn token_mac(&self) -> Hmac<Sha256> {
        self.tokens.clone()
    }

    pub(crate) fn request_mac(&self) -> Hmac<Sha256> {
        self.requests.clone()
    }

    pub(crate) fn fingerprint_mac(&self) -> Hmac<Sha256> {
        self.fingerprints.clone()
    }

    pub(crate) fn issued_mac(&self) -> Hmac<Sha256> {
        self.issued.clone()
    }

    /// Returns the MAC of a cached value: the first 16 bytes of the HMAC over `parts`.
    pub fn cache_mac(&self, parts: &[&[u8]]) -> [u8; 16] {
        let mut mac = self.cache.clone();
        for part in parts {
            mac.update(part);
        }
        mac.finalize().into_bytes()[..16].try_into().expect("16 of 32 bytes")
    }

    /// Returns the MAC that authenticates console sessions and forms. Each part is length-prefixed.
    pub fn session_mac(&self, parts: &[&[u8]]) -> [u8; 32] {
        let mut mac = self.sessions.clone();
        for part in parts {
            mac.update(&(part.len() as u64).to_be_bytes());
            mac.update(part);
        }
        mac.finalize().into_bytes().into()
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(…)")
    }
}
