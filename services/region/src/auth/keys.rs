//! The issuer's public keys, from a file or a URL: kept, and fetched again when a token names one that is not among them.

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use dedup_runtime::whole_file;
use dedup_store::{chain, longer_in_tests};
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::sync::Mutex;

/// However many tokens name unknown keys, the issuer is asked no more often.
const PAUSE: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(3);
const BYTES: usize = 1 << 20;

/// The keys, and where they come from.
pub struct Keys {
    source: Source,
    known: ArcSwap<Vec<Key>>,
    /// Digest of what they were read from, and how often that was something new.
    text: Mutex<[u8; 32]>,
    changes: AtomicU64,
    /// When they were fetched last, and whether that worked. Whoever needs a key waits here for the one fetch.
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
    /// The one algorithm it is for, if the issuer says so.
    algorithm: Option<Algorithm>,
    pub key: DecodingKey,
}

/// Why there is no key.
#[derive(Debug, PartialEq, Eq)]
pub enum NoKey {
    /// The issuer has none of this name.
    Unknown,
    /// The issuer could not be asked.
    Away,
}

impl Keys {
    /// `from`: a path, or an `http://` or `https://` URL.
    pub fn new(from: &str) -> Result<Self, reqwest::Error> {
        let source = if from.contains("://") {
            let client = reqwest::Client::builder().timeout(longer_in_tests(TIMEOUT)).redirect(reqwest::redirect::Policy::none());
            // Common firewall rules reject requests without one.
            let client = client.user_agent(concat!("dedup/", env!("CARGO_PKG_VERSION")));
            // (Where there are no root certificates at all, a client for them cannot be made.)
            let client = if from.starts_with("http://") { client.tls_certs_only([]).no_proxy() } else { client };
            Source::Url { url: from.to_owned(), client: client.build()? }
        } else {
            Source::File(from.into())
        };
        Ok(Self { source, known: ArcSwap::default(), text: Mutex::default(), changes: AtomicU64::new(0), fetched: Mutex::default() })
    }

    /// The key that a token names; without a name the only one there is.
    pub async fn find(&self, id: Option<&str>, algorithm: Algorithm) -> Result<Key, NoKey> {
        if let Some(key) = self.known(id, algorithm) {
            return Ok(key);
        }
        let mut fetched = self.fetched.lock().await;
        if fetched.is_none_or(|(at, _)| at.elapsed() > PAUSE) {
            *fetched = Some((Instant::now(), self.fetch().await));
        }
        let worked = fetched.is_some_and(|(_, worked)| worked);
        self.known(id, algorithm).ok_or(if worked { NoKey::Unknown } else { NoKey::Away })
    }

    /// Rises when there are other keys: what was verified by the ones before has to be verified again.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    fn known(&self, id: Option<&str>, algorithm: Algorithm) -> Option<Key> {
        let known = self.known.load();
        let mut fit = known.iter().filter(|key| {
            key.key.family() == algorithm.family()
                && key.algorithm.is_none_or(|only| only == algorithm)
                && (id.is_none() || key.id.as_deref() == id)
        });
        let first = fit.next()?;
        (id.is_some() || fit.next().is_none()).then(|| first.clone())
    }

    /// Fetches them; `true`: they were there. What was known goes on where they were not.
    pub async fn fetch(&self) -> bool {
        let mut text = self.text.lock().await;
        match self.read().await {
            Ok((_, digest)) if digest == *text => true,
            Ok((keys, _)) if keys.is_empty() && self.changes() == 0 => {
                tracing::warn!("jwt.jwks has no public signing key yet");
                false
            }
            Ok((keys, digest)) => {
                if keys.is_empty() {
                    tracing::warn!("jwt.jwks has no public signing key, so every token of the issuer is rejected");
                }
                self.known.store(Arc::new(keys));
                *text = digest;
                self.changes.fetch_add(1, Ordering::Release);
                true
            }
            Err(why) => {
                tracing::warn!(why, "failed to load signing keys from jwt.jwks");
                false
            }
        }
    }

    #[cfg(test)]
    pub async fn forget_pause(&self) {
        *self.fetched.lock().await = None;
    }

    async fn read(&self) -> Result<(Vec<Key>, [u8; 32]), String> {
        let text = match &self.source {
            Source::File(path) => {
                let file = path.clone();
                let read = move || whole_file::read_text(std::fs::File::open(file)?, BYTES as u64);
                let read = tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())?;
                read.map_err(|error| format!("{}: {error}", path.display()))?.into_bytes()
            }
            Source::Url { url, client } => {
                let asked = async {
                    let mut response = client.get(url).send().await?.error_for_status()?;
                    let mut text = Vec::new();
                    while let Some(piece) = response.chunk().await? {
                        text.extend_from_slice(&piece);
                        if text.len() > BYTES {
                            break;
                        }
                    }
                    Ok(text)
                };
                asked.await.map_err(|error: reqwest::Error| chain(&error))?
            }
        };
        if text.len() > BYTES {
            return Err(format!("the key set is larger than {BYTES} bytes"));
        }
        let set: Set = serde_json::from_slice(&text).map_err(|error| format!("invalid JSON Web Key Set: {error}"))?;
        let keys: Vec<Key> = set.keys.into_iter().filter_map(Key::read).collect();
        // An empty set is valid: the issuer has withdrawn its last key.
        Ok((keys, Sha256::digest(&text).into()))
    }
}

/// How many public keys an issuer has.
///
/// # Errors
/// They cannot be read, and why.
pub async fn count(jwks: &str) -> Result<usize, String> {
    let keys = Keys::new(jwks).map_err(|error| chain(&error))?;
    let (keys, _) = keys.read().await?;
    if keys.is_empty() { Err("the key set has no public signing key".to_owned()) } else { Ok(keys.len()) }
}

/// Keys are read one by one: one of a kind that nobody knows yet must not take the others along.
#[derive(Deserialize)]
struct Set {
    keys: Vec<Value>,
}

impl Key {
    fn read(value: Value) -> Option<Self> {
        let jwk: Jwk = serde_json::from_value(value).ok()?;
        let signs = jwk.common.public_key_use.as_ref().is_none_or(|what| *what == PublicKeyUse::Signature);
        let is_public = !matches!(jwk.algorithm, AlgorithmParameters::OctetKey(_));
        let algorithm = jwk.common.key_algorithm.map(|word| Algorithm::from_str(&word.to_string())).transpose().ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok().filter(|_| signs && is_public)?;
        Some(Self { id: jwk.common.key_id, algorithm, key })
    }
}
