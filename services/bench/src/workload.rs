//! Describes a benchmark load (kind of keys, batch size and connections), and generates its keys.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};

/// The size of a stored result's body.
pub const RESULT_BYTES: usize = 100;

/// The kind of keys to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keys {
    /// New keys. Every verdict must be `first`.
    New,
    /// Random picks from a fixed set of completed keys. Every verdict must be `duplicate`.
    Known,
    /// Random picks from this many archived [`scattered_key`]s. Every verdict must be `duplicate`.
    Archived(u64),
    /// New keys, which are claimed and then completed.
    Pairs,
    /// Like `Pairs`, but each completion stores a result of [`RESULT_BYTES`].
    PairsWithResults,
    /// New events of existing entities.
    Events,
}

/// The shape of a load.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// The kind of keys to send.
    pub keys: Keys,
    /// Keys per request. With 1, the load uses the single-key route.
    pub batch: usize,
    /// The number of concurrent connections.
    pub connections: usize,
}

/// Appends the JSON item for key number `n` of connection `caller`. `home` is the region prefix, and `salt` sets runs apart.
pub fn key(body: &mut Vec<u8>, home: &str, salt: u64, caller: u64, n: u64) {
    use std::io::Write;
    write!(body, "{{\"key\":\"{home}:order-{salt:x}-{caller}-{n}\"}}").expect("writing to a Vec cannot fail");
}

/// Returns a key that looks random and differs for each number.
pub fn scattered_key(n: u64) -> String {
    // Each step is reversible, so no two numbers collide.
    let mixed = (n ^ n >> 31).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    BASE64_URL_SAFE_NO_PAD.encode((mixed ^ mixed >> 29).wrapping_mul(0xD6E8_FEB8_6659_FD93).to_be_bytes())
}
