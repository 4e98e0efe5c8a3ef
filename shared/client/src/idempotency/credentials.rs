//! Finds a request's credential headers, by words in their names. If the application does not name the request's sender (its caller),
//! they are hashed into the request's fingerprint, so that one client cannot receive another's stored response.

use super::RequestHead;

const CREDENTIAL_WORDS: &[&str] = &[
    "account",
    "auth",
    "cert",
    "client-id",
    "clientid",
    "consumer",
    "cookie",
    "credential",
    "customer",
    "email",
    "identity",
    "jwt",
    "key",
    "merchant",
    "oidc",
    "org",
    "password",
    "principal",
    "project",
    "secret",
    "session",
    "ssl-client",
    "stripe-context",
    "tenant",
    "token",
    "user",
];
/// Headers with these words change between retries, or do not identify the client.
const EXCLUDED_WORDS: &[&str] = &["csrf", "idempotency", "nonce", "sec-fetch", "signature", "timestamp", "user-agent", "xsrf"];

/// Returns the line that the fingerprint hashes after method and target: `Authorization`, then the other credentials sorted by name.
pub fn fingerprint_line(head: &RequestHead<'_>) -> Vec<u8> {
    let headers = head.headers.iter().map(|(name, value)| (name.to_ascii_lowercase(), *value));
    let mut credentials: Vec<_> = headers.filter(|(name, _)| is_credential(name)).collect();
    credentials.sort_by(|a, b| a.0.cmp(&b.0));
    let authorization = credentials.iter().position(|(name, _)| name == "authorization");
    let mut line = authorization.map(|index| credentials.remove(index).1.to_vec()).unwrap_or_default();
    for (name, value) in credentials {
        line.extend([b"\r", name.as_bytes(), b":", value].concat());
    }
    line
}

fn is_credential(name: &str) -> bool {
    let name = name.replace('_', "-");
    let has_any = |words: &[&str]| words.iter().any(|word| name.contains(word));
    has_any(CREDENTIAL_WORDS) && !has_any(EXCLUDED_WORDS)
}
