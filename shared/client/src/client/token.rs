//! The bearer token: fixed, or read again when it may have been replaced.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use reqwest::header::HeaderValue;

use crate::{Error, Result};

/// A replaceable token is read again after this time, so that it is usually renewed before it expires.
const MAX_AGE: Duration = Duration::from_secs(60);

type TokenReader = dyn Fn() -> Result<String> + Send + Sync;

/// Provides the value of the `Authorization` header.
pub struct Token {
    /// `None` for a fixed token.
    read: Option<Box<TokenReader>>,
    /// The header value, and when it was last read.
    current: Mutex<(HeaderValue, Instant)>,
}

impl Token {
    pub fn fixed(token: &str) -> Result<Self> {
        Ok(Self { read: None, current: Mutex::new((authorization(token)?, Instant::now())) })
    }

    /// Reads the first token at once, so that a wrong source fails at startup.
    pub fn replaceable(read: impl Fn() -> Result<String> + Send + Sync + 'static) -> Result<Self> {
        let first = Self::fixed(&read()?)?;
        Ok(Self { read: Some(Box::new(read)), ..first })
    }

    pub fn is_replaceable(&self) -> bool {
        self.read.is_some()
    }

    pub fn header(&self) -> HeaderValue {
        self.reread_if(|_, read_at| read_at.elapsed() >= MAX_AGE)
    }

    /// Returns a different header to try after the service rejected `rejected`, if there is one.
    pub fn replace(&self, rejected: &HeaderValue) -> Option<HeaderValue> {
        Some(self.reread_if(|header, _| header == rejected)).filter(|header| header != rejected)
    }

    fn reread_if(&self, is_stale: impl FnOnce(&HeaderValue, Instant) -> bool) -> HeaderValue {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let (header, read_at) = &mut *current;
        if let Some(read) = self.read.as_ref().filter(|_| is_stale(header, *read_at)) {
            // A file can be missing or empty while it is replaced, so the last good token stays in use.
            let token =
                catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(|_| Err(Error::Argument("the token function panicked".to_owned())));
            match token.and_then(|token| authorization(&token)) {
                Ok(newer) => *header = newer,
                Err(error) => tracing::warn!(%error, "failed to read the bearer token; using the previous one"),
            }
            *read_at = Instant::now();
        }
        header.clone()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("replaceable", &self.is_replaceable()).finish_non_exhaustive()
    }
}

/// Reads a token from a file, without surrounding whitespace or a byte order mark.
pub fn read_file(path: &std::path::Path) -> Result<String> {
    let invalid = |cause: &dyn fmt::Display| Error::Argument(format!("token file {}: {cause}", path.display()));
    let text = std::fs::read_to_string(path).map_err(|error| invalid(&error))?;
    let token = text.trim_start_matches('\u{feff}').trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid(&"must contain only the token, on one line"));
    }
    Ok(token.to_owned())
}

fn authorization(token: &str) -> Result<HeaderValue> {
    let mut value = HeaderValue::from_str(&format!("Bearer {token}"))
        .map_err(|_| Error::Argument("token: contains characters that are not allowed in an HTTP header".to_owned()))?;
    // Keeps the token out of Debug.
    value.set_sensitive(true);
    Ok(value)
}
