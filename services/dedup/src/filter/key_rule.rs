//! Turns any input line or field of `dedup filter` into a key that the service accepts.

use dedup_core::hex;
use sha2::{Digest, Sha256};

/// The longest key that the service accepts, in bytes, including the region prefix.
const KEY_BYTES_MAX: usize = 512;
/// The longest region prefix, in bytes, without the colon.
const PREFIX_BYTES_MAX: usize = 32;
/// Precedes the digest of a value that is not a valid key.
const DIGEST_PREFIX: &str = "line-sha256-";

/// Converts values to keys. A value that is not a valid key becomes `<region>:line-sha256-<64 hex digits>`. A value that already looks
/// like such a digest is hashed too, so that the two cannot collide.
#[derive(Debug)]
pub struct KeyRule {
    /// `<region>:` from `--region`, or empty.
    prefix: String,
    /// The length of the prefix that the service may add to a key without a region.
    default_prefix_bytes: usize,
    legacy_keys: bool,
}

impl KeyRule {
    /// Creates a rule that prefixes each key with `region`, if given. `default_region` is the topic's setting.
    pub fn new(region: Option<&str>, default_region: Option<&str>) -> Self {
        let default_prefix_bytes = default_region.map_or(0, |region| region.len() + 1);
        Self { prefix: region.map(|region| format!("{region}:")).unwrap_or_default(), default_prefix_bytes, legacy_keys: false }
    }

    /// For topics migrated from release 0.1.0-alpha: sends a line such as `Note:` unchanged, as that release did, instead of hashing it.
    pub fn with_legacy_keys(self, legacy_keys: bool) -> Self {
        Self { legacy_keys, ..self }
    }

    /// Appends the key of a value to `keys`.
    pub fn append(&self, text: &[u8], keys: &mut String) {
        if self.legacy_keys
            && self.prefix.is_empty()
            && let Ok(text) = std::str::from_utf8(text)
            && text.len() + self.default_prefix_bytes <= KEY_BYTES_MAX
            && can_be_a_key(text)
        {
            return keys.push_str(text);
        }
        let (prefix, rest) = if self.prefix.is_empty() { split_prefix(text) } else { (self.prefix.as_str(), text) };
        let bytes_max = KEY_BYTES_MAX - prefix.len() - if prefix.is_empty() { self.default_prefix_bytes } else { 0 };
        keys.push_str(prefix);
        match std::str::from_utf8(rest) {
            Ok(rest) if rest.len() <= bytes_max && can_be_a_key(rest) => keys.push_str(rest),
            _ => {
                keys.push_str(DIGEST_PREFIX);
                keys.push_str(&hex(&Sha256::digest(rest)));
            }
        }
    }
}

/// Splits a value after its first colon, if the text before it could be a region. Otherwise the prefix is empty.
fn split_prefix(text: &[u8]) -> (&str, &[u8]) {
    let Some(at) = text.iter().take(PREFIX_BYTES_MAX + 1).position(|byte| *byte == b':').filter(|at| *at > 0) else { return ("", text) };
    let (prefix, rest) = text.split_at(at + 1);
    let is_word = prefix[..at].iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-'));
    std::str::from_utf8(prefix).ok().filter(|_| is_word).map_or(("", text), |prefix| (prefix, rest))
}

/// Returns whether the service accepts the text as a key, and it cannot be confused with a digest.
fn can_be_a_key(rest: &str) -> bool {
    // ASCII without control characters is the common case and needs no decoding.
    let controls = !rest.bytes().all(|byte| (0x20..0x7f).contains(&byte)) && rest.contains(char::is_control);
    !controls && !rest.trim().is_empty() && !rest.starts_with(DIGEST_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key_with(rule: &KeyRule, line: &[u8]) -> String {
        let mut keys = "before".to_owned();
        rule.append(line, &mut keys);
        keys.strip_prefix("before").expect("the existing keys are kept").to_owned()
    }

    fn key(region: Option<&str>, line: &[u8]) -> String {
        key_with(&KeyRule::new(region, None), line)
    }

    fn digested(prefix: &str, rest: &[u8]) -> String {
        format!("{prefix}line-sha256-{}", hex(&Sha256::digest(rest)))
    }

    #[test]
    fn the_key_is_the_region_prefix_and_the_whole_line() {
        assert_eq!(key(Some("eu"), b"a b"), "eu:a b");
        assert_eq!(key(None, b"us:a"), "us:a");
        assert_eq!(key(Some("eu"), " é ".as_bytes()), "eu: é ", "spaces are kept");
        assert_eq!(key(Some("eu"), &[b'x'; 509]).len(), 512);
    }

    /// Lines that are not valid keys must be deduplicated too, rather than dropped.
    #[test]
    fn an_invalid_key_is_replaced_by_its_digest() {
        let invalid_keys: [&[u8]; 9] =
            [b"", b" \t ", "\u{a0}".as_bytes(), b"a\xff", b"ab\tc", "a\u{85}".as_bytes(), b"a\x7f", &[b'x'; 510], b"line-sha256-00"];
        for line in invalid_keys {
            assert_eq!(key(Some("eu"), line), digested("eu:", line), "{line:?}");
            assert_eq!(key(None, &[b"eu:", line].concat()), digested("eu:", line), "{line:?}: the same key with the region in the line");
        }
        // A value that looks like a digest is hashed again, so that it cannot collide with another line.
        let tab = key(Some("eu"), b"a\tb");
        assert_ne!(key(None, tab.as_bytes()), tab);
        assert_eq!(key(None, b"a\tb"), digested("", b"a\tb"), "the service adds the topic's default region");
        assert_eq!(key(None, b"a b:c\td"), digested("", b"a b:c\td"), "the text before a colon need not be a region");
        assert_eq!(key(None, b":a\t"), digested("", b":a\t"));
    }

    #[test]
    fn the_default_region_counts_toward_the_length_limit() {
        let rule = KeyRule::new(None, Some("eu"));
        let rest = [b'x'; 509];
        assert_eq!(key_with(&rule, &rest).len(), 509);
        assert_eq!(key_with(&rule, &[b"eu:", &rest[..]].concat()).len(), 512);
        let long = [b'x'; 510];
        assert_eq!(key_with(&rule, &long), digested("", &long));
        assert_eq!(
            key_with(&rule, &[b"eu:", &long[..]].concat()),
            digested("eu:", &long),
            "the digest is the same with and without the prefix"
        );
    }
}
