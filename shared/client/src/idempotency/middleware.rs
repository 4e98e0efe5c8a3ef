//! The configuration and steps that the `Idempotency-Key` middlewares for actix-web and tower share.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;

use super::paths::WebhookPaths;
use super::{Admission, AnonymousPaths, Api, KeySource, KeyedRequest, Reason, Reply, RequestHead, Rules};
use crate::{Client, Error, Lease};

/// The application's function that names a request's caller (its sender), so that each caller has its own keys.
type Caller<R> = dyn Fn(&R) -> Option<String> + Send + Sync;

/// The configuration of a middleware whose framework has the request type `R`.
pub struct Middleware<R> {
    pub api: Api,
    /// The paths, such as `/signup`, on which a request need not identify its caller.
    pub anonymous_paths: Arc<AnonymousPaths>,
    source: KeySource,
    /// The paths of a webhook. `None` for an `Idempotency-Key` API, where the middleware covers all paths.
    webhook_paths: Option<Arc<WebhookPaths>>,
    caller: Option<Arc<Caller<R>>>,
}

impl<R> Clone for Middleware<R> {
    fn clone(&self) -> Self {
        Self {
            api: self.api.clone(),
            anonymous_paths: self.anonymous_paths.clone(),
            source: self.source.clone(),
            webhook_paths: self.webhook_paths.clone(),
            caller: self.caller.clone(),
        }
    }
}

impl<R> Middleware<R> {
    pub fn new(client: Client, rules: Rules, caller: Option<Arc<Caller<R>>>) -> Self {
        Self { api: Api::new(client, rules), anonymous_paths: Arc::default(), source: KeySource::default(), webhook_paths: None, caller }
    }

    pub fn set_key_source(&mut self, source: KeySource) {
        assert!(!source.is_webhook(), "a webhook needs its paths; call with_webhook(source, paths) instead of with_key_source");
        (self.source, self.webhook_paths) = (source, None);
    }

    pub fn set_webhook(&mut self, source: KeySource, paths: Vec<String>) -> Result<(), Error> {
        if !source.is_webhook() {
            return Err(Error::Argument("a webhook needs a source from KeySource::header, json or form".to_owned()));
        }
        (self.source, self.webhook_paths) = (source, Some(Arc::new(WebhookPaths::new(paths)?)));
        Ok(())
    }

    /// Decides from the method, path and headers whether to deduplicate the request. Returns `None` if its key is in the body.
    pub fn admit_head(&self, head: &RequestHead<'_>) -> Option<Admission> {
        if self.webhook_paths.as_ref().is_some_and(|paths| !paths.contains(head.path())) {
            return Some(Admission::Pass);
        }
        self.source.admit_head(self.api.rules(), head)
    }

    /// Finds the request's key and caller. Returns `None` if it runs without deduplication.
    pub fn identify(&self, request: &R, head: &RequestHead<'_>, body: &[u8]) -> Result<Option<KeyedRequest>, Reply> {
        let rules = self.api.rules();
        let key = match self.source.admit(rules, head, body) {
            Admission::Pass => return Ok(None),
            Admission::Refuse(reply) => return Err(reply),
            Admission::Once(key) => key,
        };
        let missing =
            || Reply::problem(Reason::CALLER_MISSING, "a request with a key must identify its caller, except on an anonymous path");
        let caller = self.caller.as_ref().filter(|_| !self.anonymous_paths.contains(head.path()));
        let caller = caller.map(|caller| caller(request).filter(|name| !name.trim().is_empty()).ok_or_else(missing)).transpose()?;
        Ok(Some(KeyedRequest::new(rules, &self.source, head, body, caller.as_deref(), &key)))
    }
}

/// Renews the lease while the application's response body is read. Returns `None` if reading it fails or panics.
pub async fn read_response<T, E>(lease: &mut Lease, body: impl Future<Output = Result<T, E>>) -> Option<T> {
    // The handler has already returned, so a panic here must not release the key.
    lease.keep_until_done(async { AssertUnwindSafe(body).catch_unwind().await.ok()?.ok() }).await
}

/// Returns the 500 to send if the application's response body cannot be read.
pub fn broken_response() -> Reply {
    Reply::problem(Reason::INTERNAL, "the application's response was cut short; the outcome of the request is unknown")
}
