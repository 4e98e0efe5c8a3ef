//! Lists of paths with special rules: those whose requests need not identify their caller (sender), and those that receive webhooks.

use crate::{Error, Result};

/// Paths, such as `/signup`, on which all clients share one set of keys, and a retry must have the first request's credential headers.
///
/// The caller is ignored on these paths. A retry may carry the login that the first request created, and would otherwise get another key
/// and run again.
#[derive(Clone, Debug, Default)]
pub struct AnonymousPaths(Vec<String>);

impl AnonymousPaths {
    /// The paths are exact, apart from one trailing slash.
    ///
    /// # Errors
    /// [`Error::Argument`] if a path does not start with `/`, or has a query or a wildcard.
    pub fn new(paths: impl IntoIterator<Item = impl Into<String>>) -> Result<Self> {
        let paths: Vec<String> = paths.into_iter().map(Into::into).collect();
        match paths.iter().find(|path| !path.starts_with('/') || path.contains(['?', '*'])) {
            Some(path) => Err(Error::Argument(format!("the anonymous path {path:?} must start with / and have no query or wildcard"))),
            None => Ok(Self(paths)),
        }
    }

    /// Whether a request's path, without its query, is one of these paths.
    #[must_use]
    pub fn contains(&self, path: &str) -> bool {
        self.0.iter().any(|listed| without_trailing_slash(listed) == without_trailing_slash(path))
    }
}

/// The paths on which a middleware expects webhook deliveries.
#[cfg(any(feature = "actix", feature = "tower"))]
pub struct WebhookPaths(Vec<String>);

#[cfg(any(feature = "actix", feature = "tower"))]
impl WebhookPaths {
    pub fn new(paths: Vec<String>) -> Result<Self> {
        let is_valid = |path: &String| path.starts_with('/') && !path.strip_suffix("/**").unwrap_or(path).contains(['?', '*']);
        if paths.is_empty() || !paths.iter().all(is_valid) {
            return Err(Error::Argument(format!(
                "a webhook needs paths such as /hooks/stripe or /hooks/**, without a query, not {paths:?}"
            )));
        }
        Ok(Self(paths))
    }

    pub fn contains(&self, path: &str) -> bool {
        self.0.iter().any(|listed| match listed.strip_suffix("/**") {
            Some(parent) => path.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            None => without_trailing_slash(listed) == without_trailing_slash(path),
        })
    }
}

fn without_trailing_slash(path: &str) -> &str {
    path.strip_suffix('/').unwrap_or(path)
}
