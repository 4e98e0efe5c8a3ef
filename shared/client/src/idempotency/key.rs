//! Parses the `Idempotency-Key` header and builds the stored key: `[<region>:][<caller digest>/][<endpoint digest>/]<key>`.
//! The caller is the request's sender, as the application names it. A key that has neither digest but begins like one is escaped: it gets
//! a digest of zeros, so that it cannot reach another caller's record.

use super::fingerprint::sha256_hex;
use super::head::without_empty_query;

/// The number of hex digits of a caller's digest in a stored key (128 bits).
const CALLER_DIGITS: usize = 32;
/// Takes the place of a caller's digest in an escaped key.
const NO_CALLER: &str = "00000000000000000000000000000000/";

/// Parses a header value: a quoted string (RFC 8941), whose parameters are ignored, or the unquoted text that many clients send.
pub fn read(value: &[u8]) -> Option<String> {
    let value = std::str::from_utf8(value).ok()?.trim();
    let Some(inner) = value.strip_prefix('"') else { return non_blank(value.to_owned()) };
    let mut key = String::with_capacity(inner.len());
    let mut characters = inner.chars();
    loop {
        match characters.next()? {
            '\\' => key.push(characters.next().filter(|next| matches!(next, '"' | '\\'))?),
            '"' => break,
            other => key.push(other),
        }
    }
    let parameters = characters.as_str().trim_start();
    if parameters.is_empty() || parameters.starts_with(';') { non_blank(key) } else { None }
}

fn non_blank(key: String) -> Option<String> {
    (!key.trim().is_empty()).then_some(key)
}

/// Returns the caller's identity, given all values of the header that carries it. Returns `None` if the header is missing, blank or not
/// UTF-8, or if it occurs more than once, because the client may have forged one of the values.
#[must_use]
pub fn caller<'a>(values: impl IntoIterator<Item = &'a [u8]>) -> Option<String> {
    let mut values = values.into_iter();
    let (Some(value), None) = (values.next(), values.next()) else { return None };
    non_blank(std::str::from_utf8(value).ok()?.trim().to_owned())
}

/// The region, caller and endpoint that prefix a request's stored key.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyScope<'a> {
    /// The region prefix, if the proxy or middleware adds one.
    pub region: Option<&'a str>,
    /// The caller's name. Only its digest is stored, because it may be a secret.
    pub caller: Option<&'a str>,
    /// For a webhook, the method, and the path with its query. A sender may deliver one event to several endpoints.
    pub endpoint: Option<(&'a str, &'a str)>,
}

impl KeyScope<'_> {
    /// Returns the key that the service stores for a client's key or a delivery id.
    #[must_use]
    pub fn stored_key(&self, key: &str) -> String {
        let stored = self.lookup_key(key);
        if self.caller.is_none() && self.endpoint.is_none() { escaped(stored) } else { stored }
    }

    /// Like [`KeyScope::stored_key`], but never escapes `key`, so that an operator can enter a key exactly as it is stored.
    #[must_use]
    pub fn lookup_key(&self, key: &str) -> String {
        let region = self.region.map(|region| format!("{region}:")).unwrap_or_default();
        let caller = self.caller.map(caller_prefix).unwrap_or_default();
        let endpoint = self.endpoint.map(|(method, path)| endpoint_prefix(method, path)).unwrap_or_default();
        format!("{region}{caller}{endpoint}{key}")
    }
}

fn endpoint_prefix(method: &str, target: &str) -> String {
    digest_prefix(&format!("{method} {}", without_empty_query(target)))
}

fn digest_prefix(scope: &str) -> String {
    format!("{}/", &sha256_hex(scope)[..CALLER_DIGITS])
}

/// A caller named like an endpoint (`POST /hook`) is hashed with a newline appended, so that the two digests differ.
fn caller_prefix(caller: &str) -> String {
    let resembles_endpoint = ["GET /", "POST /", "PUT /", "PATCH /", "DELETE /"].iter().any(|start| caller.starts_with(start));
    if resembles_endpoint { digest_prefix(&format!("{caller}\n")) } else { digest_prefix(caller) }
}

/// Keeps a client without a caller from choosing a key that begins with the digest of a caller or an endpoint.
fn escaped(key: String) -> String {
    let (region, rest) = split_region(&key);
    let is_digest = |text: &str| text.len() == CALLER_DIGITS && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if rest.split_once('/').is_some_and(|(first, _)| is_digest(first)) { format!("{region}{NO_CALLER}{rest}") } else { key }
}

/// Returns the key that earlier releases stored in place of this one, if it was escaped.
pub fn unescaped(key: &str) -> Option<String> {
    let (region, rest) = split_region(key);
    Some(format!("{region}{}", rest.strip_prefix(NO_CALLER)?))
}

/// Splits a key after its region prefix and colon, if it has them.
fn split_region(key: &str) -> (&str, &str) {
    key.split_at(key.find([':', '/']).filter(|at| key[*at..].starts_with(':')).map_or(0, |at| at + 1))
}

#[cfg(test)]
mod tests {
    use super::{KeyScope, caller, read, unescaped};

    fn stored_key(region: Option<&str>, caller: Option<&str>, key: &str) -> String {
        KeyScope { region, caller, endpoint: None }.stored_key(key)
    }

    #[test]
    fn a_key_without_a_caller_never_equals_a_scoped_one() {
        let webhook = KeyScope { region: Some("eu"), caller: None, endpoint: Some(("POST", "/hook")) }.stored_key("k");
        let escaped = stored_key(Some("eu"), None, "822b33ad87c148a0a20a5ba7cd5ebcaa/k");
        for scoped in [stored_key(Some("eu"), Some("acme"), "k"), webhook.clone(), escaped] {
            for forged in [stored_key(Some("eu"), None, &scoped["eu:".len()..]), stored_key(None, None, &scoped)] {
                assert_ne!(forged, scoped);
                assert_eq!(unescaped(&forged).as_ref(), Some(&scoped));
            }
        }
        assert_ne!(stored_key(Some("eu"), Some("POST /hook"), "k"), webhook);
        for plain in ["822b33ad87c148a0a20a5ba7cd5ebcaa", "822b33ad/k", "a/822b33ad87c148a0a20a5ba7cd5ebcaa/k", "é:k"] {
            assert_eq!((stored_key(None, None, plain).as_str(), unescaped(plain)), (plain, None));
        }
    }

    #[test]
    fn quoted_and_bare_keys_are_equal() {
        let cases: [(&[u8], Option<&str>); 11] = [
            (b"8e03", Some("8e03")),
            (b" \"8e03\" ", Some("8e03")),
            (b"\"8e03\"; v=1", Some("8e03")),
            (br#""a\"b\\c""#, Some(r#"a"b\c"#)),
            (b"", None),
            (b"\"\"", None),
            (b"\"", None),
            (b"\"open", None),
            (br#""a\n""#, None),
            (b"\"a\"b", None),
            (b"\xff", None),
        ];
        for (value, key) in cases {
            assert_eq!(read(value).as_deref(), key, "{}", String::from_utf8_lossy(value));
        }
    }

    /// These keys match those of `dedup proxy`, so that an API can switch between the proxy and the middleware.
    #[test]
    fn each_caller_has_separate_keys() {
        assert_eq!(stored_key(Some("eu"), Some("acme"), "8e03"), "eu:822b33ad87c148a0a20a5ba7cd5ebcaa/8e03");
        assert_eq!(stored_key(Some("eu"), None, "8e03"), "eu:8e03");
        assert_ne!(stored_key(None, Some("a/b"), "c"), stored_key(None, Some("a"), "b/c"));
    }

    #[test]
    fn the_caller_header_must_occur_exactly_once() {
        let cases: [(&[&[u8]], Option<&str>); 5] =
            [(&[b"acme "], Some("acme")), (&[], None), (&[b" "], None), (&[b"acme", b"bob"], None), (&[b"\xff"], None)];
        for (values, name) in cases {
            assert_eq!(caller(values.iter().copied()).as_deref(), name, "{values:?}");
        }
    }
}
