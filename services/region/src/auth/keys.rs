//! Caches the issuer's public keys (JWKS) from a file or URL, and fetches them again when a token names an unknown key.

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use dedup_runtime::whole_file;
use dedup_store::{chain, longer_in_tests};
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::sync::Mutex;

/// The minimum interval between fetches that unknown key ids trigger.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(3);
const BYTES_MAX: usize = 1 << 20;

/// The cached key set and its source.
pub struct Keys {
    source: Source,
    cached: ArcSwap<Vec<Key>>,
    /// The digest of the JWKS document that the cached keys came from.
    last_digest: Mutex<[u8; 32]>,
    version: AtomicU64,
    /// The time and success of the last fetch on demand. Concurrent requests wait on this lock and share one fetch.
    fetched: Mutex<Option<(Instant, bool)>>,
}

enum Source {
    File(PathBuf),
    Url { url: String, client: reqwest::Client },
}

/// One public key.
#[derive(Clone)]
pub struct Key {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the issuer specifies one.
    algorithm: Option<Algorithm>,
    pub key: DecodingKey,
}

/// The reason that a key was not found.
#[derive(Debug, PartialEq, Eq)]
pub enum KeyError {
    /// The key set has no matching key.
    Unknown,
    /// The key set could not be fetched.
    Unreachable,
}

impl Keys {
    /// `from` is a path, or an `http://` or `https://` URL.
    pub fn new(from: &str) -> Result<Self, reqwest::Error> {
        let source = if from.contains("://") {
            let client = reqwest::Client::builder().timeout(longer_in_tests(TIMEOUT)).redirect(reqwest::redirect::Policy::none());
            // Common firewall rules reject requests without a User-Agent.
            let client = client.user_agent(concat!("dedup/", env!("CARGO_PKG_VERSION")));
            // Plain HTTP skips the root certificates, because building a client that uses them fails on a system that has none.
            let client = if from.starts_with("http://") { client.tls_certs_only([]).no_proxy() } else { client };
            Source::Url { url: from.to_owned(), client: client.build()? }
        } else {
            Source::File(from.into())
        };
        Ok(Self {
            source,
            cached: ArcSwap::default(),
            last_digest: Mutex::default(),
            version: AtomicU64::new(0),
            fetched: Mutex::default(),
        })
    }

    /// Returns the key with this id. A token without a key id is accepted only if exactly one key fits its algorithm.
    pub async fn find(&self, id: Option<&str>, algorithm: Algorithm) -> Result<Key, KeyError> {
        if let Some(key) = self.cached(id, algorithm) {
            return Ok(key);
        }
        let mut fetched = self.fetched.lock().await;
        if fetched.is_none_or(|(at, _)| at.elapsed() > FETCH_INTERVAL_MIN) {
            *fetched = Some((Instant::now(), self.fetch().await));
        }
        let succeeded = fetched.is_some_and(|(_, succeeded)| succeeded);
        self.cached(id, algorithm).ok_or(if succeeded { KeyError::Unknown } else { KeyError::Unreachable })
    }

    /// Returns a counter that starts at 0 and increases whenever the key set changes, so that cached tokens are verified again.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    fn cached(&self, id: Option<&str>, algorithm: Algorithm) -> Option<Key> {
        let cached = self.cached.load();
        let mut matching = cached.iter().filter(|key| {
            key.key.family() == algorithm.family()
                && key.algorithm.is_none_or(|only| only == algorithm)
                && (id.is_none() || key.id.as_deref() == id)
        });
        let first = matching.next()?;
        (id.is_some() || matching.next().is_none()).then(|| first.clone())
    }

    /// Fetches the key set and returns whether that succeeded. After a failure, the cached keys stay in use.
    pub async fn fetch(&self) -> bool {
        let mut last_digest = self.last_digest.lock().await;
        match self.read().await {
            Ok((_, digest)) if digest == *last_digest => true,
            Ok((keys, _)) if keys.is_empty() && self.version() == 0 => {
                tracing::warn!("jwt.jwks has no public signing key yet");
                false
            }
            Ok((keys, digest)) => {
                if keys.is_empty() {
                    tracing::warn!("jwt.jwks has no public signing key, so every token of the issuer is rejected");
                }
                self.cached.store(Arc::new(keys));
                *last_digest = digest;
                self.version.fetch_add(1, Ordering::Release);
                true
            }
            Err(why) => {
                tracing::warn!(why, "failed to load signing keys from jwt.jwks");
                false
            }
        }
    }

    #[cfg(test)]
    pub async fn reset_fetch_interval(&self) {
        *self.fetched.lock().await = None;
    }

    async fn read(&self) -> Result<(Vec<Key>, [u8; 32]), String> {
        let text = match &self.source {
            Source::File(path) => {
                let file = path.clone();
                let read = move || whole_file::read_text(std::fs::File::open(file)?, BYTES_MAX as u64);
                let read = tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())?;
                read.map_err(|error| format!("{}: {error}", path.display()))?.into_bytes()
            }
            Source::Url { url, client } => {
                let download = async {
                    let mut response = client.get(url).send().await?.error_for_status()?;
                    let mut text = Vec::new();
                    while let Some(chunk) = response.chunk().await? {
                        text.extend_from_slice(&chunk);
                        if text.len() > BYTES_MAX {
                            break;
                        }
                    }
                    Ok(text)
                };
                download.await.map_err(|error: reqwest::Error| chain(&error))?
            }
        };
        if text.len() > BYTES_MAX {
            return Err(format!("the key set is larger than {BYTES_MAX} bytes"));
        }
        let set: KeySetDocument = serde_json::from_slice(&text).map_err(|error| format!("invalid JSON Web Key Set: {error}"))?;
        let keys: Vec<Key> = set.keys.into_iter().filter_map(Key::read).collect();
        // An empty set is valid: the issuer has withdrawn its last key.
        Ok((keys, Sha256::digest(&text).into()))
    }
}

/// Fetches an issuer's key set and returns the number of its public signing keys.
///
/// # Errors
/// Returns the reason if the key set cannot be read or has no such key.
pub async fn count(jwks: &str) -> Result<usize, String> {
    let keys = Keys::new(jwks).map_err(|error| chain(&error))?;
    let (keys, _) = keys.read().await?;
    if keys.is_empty() { Err("the key set has no public signing key".to_owned()) } else { Ok(keys.len()) }
}

/// A JWKS document. Each key is parsed separately, so that a key of an unknown type does not invalidate the others.
#[derive(Deserialize)]
struct KeySetDocument {
    keys: Vec<Value>,
}

impl Key {
    fn read(value: Value) -> Option<Self> {
        let jwk: Jwk = serde_json::from_value(value).ok()?;
        let signs = jwk.common.public_key_use.as_ref().is_none_or(|usage| *usage == PublicKeyUse::Signature);
        // With a shared secret, every verifier could also sign tokens.
        let is_public = !matches!(jwk.algorithm, AlgorithmParameters::OctetKey(_));
        let algorithm = jwk.common.key_algorithm.map(|name| Algorithm::from_str(&name.to_string())).transpose().ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok().filter(|_| signs && is_public)?;
        Some(Self { id: jwk.common.key_id, algorithm, key: without_sign_bytes(key) })
    }
}

/// Some issuers publish RSA numbers with a leading zero (RFC 7518, section 6.3.1.1), which the verifier rejects.
fn without_sign_bytes(key: DecodingKey) -> DecodingKey {
    let DecodingKeyKind::RsaModulusExponent { n, e } = key.kind() else { return key };
    let [n, e] = [n, e].map(|number| &number[number.iter().take_while(|byte| **byte == 0).count()..]);
    DecodingKey::from_rsa_raw_components(n, e)
}
