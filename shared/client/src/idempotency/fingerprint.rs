//! Request fingerprints, which detect a key that is reused for a different request.

use std::fmt::Write;

use sha2::{Digest, Sha256};

use super::head::without_empty_query;

/// A SHA-256 digest of a request's method, target and body. The proxy and the clients in all languages compute the same value
/// (`docs/internals/http-storage.md`). The body can be added in chunks.
#[derive(Clone, Debug)]
pub struct Fingerprint(Sha256);

impl Fingerprint {
    /// Starts a fingerprint, without the body. `target` is the path and query.
    #[must_use]
    pub fn new(method: &str, target: &str) -> Self {
        Self::authorized(method, target, b"")
    }

    /// Like [`Fingerprint::new`], but includes the value of `Authorization`. Use it for requests whose sender is not named
    /// (no `caller` in [`Rules::claim`](super::Rules::claim)), so that one client does not receive another's response.
    #[must_use]
    pub fn authorized(method: &str, target: &str, authorization: &[u8]) -> Self {
        let mut digest = Sha256::new();
        for part in [method.as_bytes(), without_empty_query(target).as_bytes(), authorization] {
            digest.update(part);
            digest.update(b"\n");
        }
        Self(digest)
    }

    /// Adds the next chunk of the body.
    pub fn update(&mut self, chunk: &[u8]) {
        self.0.update(chunk);
    }

    /// Adds a whole body, without its multipart boundary, which clients generate anew for each retry.
    pub(super) fn with_body(mut self, body: &[u8], boundary: Option<&str>) -> Self {
        let Some(delimiter) = boundary.map(|boundary| format!("--{boundary}")) else {
            self.update(body);
            return self;
        };
        let mut start = 0;
        for end in memchr::memmem::find_iter(body, &delimiter).chain([body.len()]) {
            self.update(format!("{}\n", end - start).as_bytes());
            self.update(&body[start..end]);
            start = end + delimiter.len();
        }
        self
    }

    /// Returns the fingerprint as `sha256:` followed by hexadecimal digits.
    #[must_use]
    pub fn finish(self) -> String {
        format!("sha256:{}", hex(&self.0.finalize()))
    }
}

/// Returns the SHA-256 of a text in hexadecimal.
pub fn sha256_hex(text: &str) -> String {
    hex(&Sha256::digest(text))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut text, byte| {
        // Writing to a `String` cannot fail.
        _ = write!(text, "{byte:02x}");
        text
    })
}
