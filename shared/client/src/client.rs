//! The client and its settings: URLs, authentication, timeouts and retries.

mod address;
mod admin;
mod attempts;
mod backlog;
mod conflicts;
mod delayed_task;
mod finish;
mod keys;
pub(crate) mod lease;
mod machines;
mod missing_id;
mod once;
mod operators;
mod renewal;
mod response_check;
mod send;
mod token;
mod unstarted;
mod verification;
#[cfg(feature = "idempotency")]
mod web_request;

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use reqwest::header::HeaderValue;
use tokio::sync::Semaphore;

pub use lease::Lease;
pub use once::{End, Processed};
pub use renewal::Renewal;
pub use verification::Verified;

use crate::{Error, Result, trace};
use address::Address;
use backlog::Backlog;
use token::Token;

/// A client for the service's REST API. It is cheap to clone, and clones share their connections.
///
/// After a temporary failure, a call is retried with the same request id until its [deadline](Client::with_deadline).
#[derive(Clone, Debug)]
pub struct Client {
    /// In order of preference, starting with the local region. Never empty.
    addresses: Vec<Arc<Address>>,
    token: Option<Arc<Token>>,
    traceparent: Option<HeaderValue>,
    timeout: Duration,
    /// `None` means three times the timeout.
    deadline: Option<Duration>,
    retries: u32,
    /// Whether a call of the HTTP middleware has met an outage, and no call has succeeded since. See `web_request.rs`.
    is_unavailable: Arc<AtomicBool>,
    backlog: Backlog,
    /// Limits the concurrent calls that undo claims. See `unstarted.rs`.
    undo_calls: Arc<Semaphore>,
    stores_error_text: bool,
    #[cfg(feature = "idempotency")]
    pub(crate) current_topics: crate::idempotency::CurrentTopics,
}

impl Client {
    /// Creates a client for the instance at `base_url`, such as `http://127.0.0.1:8080`, without a bearer token.
    ///
    /// # Errors
    /// [`Error::Argument`] if `base_url` is not an HTTP or HTTPS URL; [`Error::Http`] if TLS cannot be set up.
    pub fn new(base_url: &str) -> Result<Self> {
        Ok(Self::of(Address::parse(base_url)?))
    }

    /// Creates a client for health checks of an instance on the same machine. It does not verify the TLS certificate, which usually names
    /// the public host, so do not give it a bearer token.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn of_this_machine(base_url: &str) -> Result<Self> {
        Ok(Self::of(Address::parse_unverified(base_url)?))
    }

    fn of(address: Address) -> Self {
        Self {
            addresses: vec![Arc::new(address)],
            token: None,
            traceparent: None,
            timeout: Duration::from_secs(10),
            deadline: None,
            retries: u32::MAX,
            is_unavailable: Arc::default(),
            backlog: Backlog::default(),
            undo_calls: Arc::new(Semaphore::new(unstarted::UNDO_CALLS_MAX)),
            stores_error_text: false,
            #[cfg(feature = "idempotency")]
            current_topics: Default::default(),
        }
    }

    /// Adds the URL of another region or instance, used when the earlier URLs fail. The client returns to an earlier URL once it recovers.
    ///
    /// ```
    /// # fn main() -> Result<(), dedup_client::Error> {
    /// use dedup_client::Client;
    ///
    /// let client = Client::new("http://eu.dedup:8080")?.with_fallback("http://us.dedup:8080")?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn with_fallback(mut self, base_url: &str) -> Result<Self> {
        self.addresses.push(Arc::new(Address::parse(base_url)?));
        Ok(self)
    }

    /// Sets the bearer token.
    ///
    /// # Errors
    /// [`Error::Argument`] if the token contains characters that are not allowed in an HTTP header.
    pub fn with_token(self, token: &str) -> Result<Self> {
        Ok(Self { token: Some(Arc::new(Token::fixed(token)?)), ..self })
    }

    /// Gets the bearer token from a function, for tokens that expire. The client calls it now, after a 401, and once a minute.
    /// It must return quickly. If a later call fails, the previous token stays in use.
    ///
    /// # Errors
    /// [`Error::Argument`] if the first call fails.
    pub fn with_token_fn<E: Display>(self, read: impl Fn() -> Result<String, E> + Send + Sync + 'static) -> Result<Self> {
        let token = Token::replaceable(move || read().map_err(|error| Error::Argument(format!("token function: {error}"))))?;
        Ok(Self { token: Some(Arc::new(token)), ..self })
    }

    /// Like [`Client::with_token_fn`], for a file that holds the token.
    ///
    /// # Errors
    /// [`Error::Argument`] if the file cannot be read or does not hold a token.
    pub fn with_token_file(self, path: impl Into<PathBuf>) -> Result<Self> {
        let path = path.into();
        Ok(Self { token: Some(Arc::new(Token::replaceable(move || token::read_file(&path))?)), ..self })
    }

    /// Sets the timeout of one attempt (default 10 s). It is capped at half the deadline, and a claim's `wait_ms` is added to it.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the time limit of a call, including retries (default: three times the timeout, so 30 s). A claim's `wait_ms` is added to it.
    /// Without this setting, the HTTP middlewares wait for at most 5 s, and for at most 1 s once they have noticed an outage.
    /// Also without it, recording a finished handler's outcome takes at most 10 s, and further retries continue in the background.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// Sets the maximum number of retries per call (default: limited only by the deadline; 0 disables retries). A retry sends the same
    /// request id. Calls that are not idempotent, such as forgetting a key or deleting a topic, are retried only if the failed attempt
    /// certainly had no effect.
    #[must_use]
    pub fn with_retries(self, retries: u32) -> Self {
        Self { retries, ..self }
    }

    /// Adds the text of a handler's error to the key's note, which by default has only the error's type. Operators and the next attempt
    /// can read a note, so use this only if your errors contain no secrets, such as a URL with an API key.
    #[must_use]
    pub fn store_error_text(self) -> Self {
        Self { stores_error_text: true, ..self }
    }

    /// Returns a client that sends this W3C `traceparent` header, for example that of the request being served. A value that is not valid
    /// in an HTTP header is ignored. Otherwise it overrides the current span, which the `opentelemetry` feature uses by default.
    #[must_use]
    pub fn in_trace(&self, traceparent: &str) -> Self {
        Self { traceparent: HeaderValue::from_str(traceparent).ok(), ..self.clone() }
    }

    fn deadline(&self) -> Duration {
        self.deadline.unwrap_or(self.timeout * 3)
    }

    /// Returns a client whose deadline is at most `limit`, unless the program has set one.
    fn with_default_deadline(&self, limit: Duration) -> Self {
        Self { deadline: self.deadline.or(Some(self.deadline().min(limit))), ..self.clone() }
    }

    /// Returns a client that stays in the current trace when it moves to another task.
    fn in_current_trace(&self) -> Self {
        Self { traceparent: self.traceparent.clone().or_else(trace::current), ..self.clone() }
    }

    /// Whether the error is a 401 that a refreshed token may fix.
    fn awaits_new_token(&self, error: &Error) -> bool {
        error.is_unauthenticated() && self.token.as_ref().is_some_and(|token| token.is_replaceable())
    }

    /// Returns the first base URL.
    #[must_use]
    pub fn base_url(&self) -> &str {
        self.addresses[0].base.as_str()
    }
}
