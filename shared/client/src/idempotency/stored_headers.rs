//! Encodes response headers for storage, and defines the internal headers that are stored with a response but never replayed.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::OF_A_CONNECTION;

/// Holds the request's fingerprint (its hash), to detect a reused key even if the service has no fingerprint for it, as for a key that
/// release 0.3.0 archived.
pub const FINGERPRINT: &str = "dedup-fingerprint";
/// Distinguishes a webhook's fingerprint from those of release 0.4.0, which omit the body and would match a request with an empty one.
pub const WEBHOOK_PREFIX: &str = "webhook:";
/// Marks a response whose stored key begins with a digest that this library added: of the sender, of a webhook's endpoint, or of zeros
/// (see `key.rs`). `earlier.rs` skips such a record when it looks for a key that release 0.1.0 stored without a digest.
pub const SCOPED: &str = "dedup-scoped";
const BASE64_PREFIX: &str = "dedup-base64-";

/// Whether a replay (the stored response that a retry receives) may contain the header with this lowercase name.
pub fn is_replayable(name: &str) -> bool {
    !matches!(name, "content-length" | "set-cookie") && !OF_A_CONNECTION.contains(&name)
}

/// Whether this is a header of the stored record, which clients never see.
pub fn is_internal(name: &str) -> bool {
    matches!(name, FINGERPRINT | SCOPED)
}

/// Encodes a header for the service, which accepts only text without control characters.
pub fn encode(name: String, value: &[u8]) -> (String, String) {
    let is_reserved = is_internal(&name) || name.starts_with(BASE64_PREFIX);
    match std::str::from_utf8(value) {
        Ok(text) if !is_reserved && !text.contains(char::is_control) => (name, text.to_owned()),
        _ => (format!("{BASE64_PREFIX}{name}"), STANDARD.encode(value)),
    }
}

/// Reverses [`encode`]. Returns `None` if the value is not valid in an HTTP header.
pub fn decode<'a>(name: &'a str, value: &str) -> Option<(&'a str, Vec<u8>)> {
    let Some(name) = name.strip_prefix(BASE64_PREFIX) else { return Some((name, value.into())) };
    let value = STANDARD.decode(value).ok()?;
    value.iter().all(|byte| *byte == b'\t' || !byte.is_ascii_control()).then_some((name, value))
}
