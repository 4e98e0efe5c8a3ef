//! Parses the file for `dedup topics apply`.
//!
//! ```toml
//! [topics.payments]
//! window_ms = 604800000          # milliseconds, or "forever"; required
//! lease_ms = 30000               # default lease of a claim, ms (default: 30000, or lease_max_ms if that is less)
//! lease_max_ms = 86400000        # longest lease a claim may request, ms (default: 86400000)
//! keep_key = "open"              # when to store a key itself, besides its hash: "open" (default, open claims), "always", "never"
//! default_region = "eu"          # prefix for keys without one (default: none, such keys are rejected)
//! # pinned_region = "eu"         # instead of default_region: store every key there and treat keys as opaque
//! keep_results_ms = 2592000000   # retention of results after completion, ms (default: until the key is archived or expires)
//! keys = "any"                   # "any" (default), or "issued": only keys that the service issued for it
//! token_lifetime_ms = 1800000    # time within which an issued key must first be used, ms (default: 1800000)
//! max_attempts = 0               # maximum attempts per key (default: 0, unlimited)
//! on_failure = "retry"           # after a failure or an expired lease: "retry" (default), or "hold" until the key is
//!                                # verified or resolved
//! mode = "enforce"               # "enforce" (default), or "observe": always return `first`, and only report the real verdict
//! consistency = "strong"         # which region decides: "strong" (default, the key's home), "available" (the serving
//!                                # region while that home is unreachable), "eventual" (always the serving region)
//! ```
//!
//! Defaults are filled in here and sent, so that a topic's settings depend on the file alone. An omitted `on_failure` stays
//! omitted, so that the service can reject an update that would remove a hold policy.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow, bail};
use dedup_client::{TopicPolicy, Window};
use dedup_core::{Consistency, KeepKey, Keys, Mode, OnFailure, TOKEN_LIFETIME_MS, Topic};
use serde::Deserialize;

const LEASE_MS: u64 = 30_000;
const LEASE_MAX_MS: u64 = 86_400_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    topics: BTreeMap<String, toml::Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table of settings")]
struct Entry {
    window_ms: Window,
    lease_ms: Option<u64>,
    lease_max_ms: Option<u64>,
    #[serde(default)]
    keep_key: Option<String>,
    default_region: Option<String>,
    pinned_region: Option<String>,
    keep_results_ms: Option<u64>,
    keys: Option<String>,
    token_lifetime_ms: Option<u64>,
    max_attempts: Option<u64>,
    on_failure: Option<OnFailure>,
    mode: Option<String>,
    consistency: Option<String>,
}

/// Returns the file's topics with their complete policies, sorted by name.
///
/// # Errors
/// The file is invalid. One message lists the errors of all invalid topics.
pub fn parse(text: &str) -> anyhow::Result<Vec<(String, TopicPolicy)>> {
    let file: File = toml::from_str(text).context("invalid topics file")?;
    let mut topics = Vec::with_capacity(file.topics.len());
    let mut errors = Vec::new();
    for (name, value) in file.topics {
        match policy(&name, value) {
            Ok(policy) => topics.push((name, policy)),
            Err(error) => errors.push(format!("topics.{name}: {error:#}")),
        }
    }
    if !errors.is_empty() {
        bail!("{}", errors.join("; "));
    }
    Ok(topics)
}

fn policy(name: &str, value: toml::Value) -> anyhow::Result<TopicPolicy> {
    Topic::parse(name).context("invalid topic name")?;
    let entry: Entry = value.try_into().map_err(|error: toml::de::Error| {
        anyhow!(error.to_string().trim_end().replace("expected u64", "expected a non-negative integer"))
    })?;
    let lease_max_ms = entry.lease_max_ms.unwrap_or(LEASE_MAX_MS);
    let keep_key = entry.keep_key.as_deref().unwrap_or("open");
    if KeepKey::parse(keep_key).is_none() {
        bail!("keep_key: {keep_key:?} is not allowed; use \"open\", \"always\" or \"never\"");
    }
    // Validates a setting against its allowed values, of which the first is the default.
    let choice = |name: &str, given: Option<String>, choices: &[&str]| -> anyhow::Result<Option<String>> {
        let choice = given.unwrap_or_else(|| choices[0].to_owned());
        if !choices.contains(&choice.as_str()) {
            bail!("{name}: {choice:?} is not allowed; use one of {choices:?}");
        }
        Ok(Some(choice))
    };
    let mut base = TopicPolicy::default().with_pinned_region(entry.pinned_region.as_deref());
    if let Some(on_failure) = entry.on_failure {
        base = base.with_on_failure(on_failure.as_str());
    }
    Ok(TopicPolicy {
        window_ms: Some(entry.window_ms),
        lease_ms: Some(entry.lease_ms.unwrap_or(LEASE_MS.min(lease_max_ms))),
        lease_max_ms: Some(lease_max_ms),
        keep_key: Some(keep_key.to_owned()),
        default_region: entry.default_region,
        keep_results_ms: entry.keep_results_ms,
        keys: choice("keys", entry.keys, &choices(Keys::ALL, Keys::as_str))?,
        token_lifetime_ms: Some(entry.token_lifetime_ms.unwrap_or(TOKEN_LIFETIME_MS.unsigned_abs())),
        max_attempts: Some(entry.max_attempts.unwrap_or(0)),
        mode: choice("mode", entry.mode, &choices(Mode::ALL, Mode::as_str))?,
        consistency: choice("consistency", entry.consistency, &choices(Consistency::ALL, Consistency::as_str))?,
        ..base
    })
}

fn choices<T: Copy>(all: &[T], choice: fn(T) -> &'static str) -> Vec<&'static str> {
    all.iter().map(|one| choice(*one)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_filled_in() {
        let topics = parse("[topics.clicks]\nwindow_ms = 86400000").expect("valid");
        let (name, policy) = &topics[0];
        assert_eq!(name, "clicks");
        assert_eq!(policy.window_ms, Some(Window::Ms(86_400_000)));
        assert_eq!(policy.lease_ms, Some(30_000));
        assert_eq!(policy.lease_max_ms, Some(86_400_000));
        assert_eq!(policy.keep_key.as_deref(), Some("open"));
        assert_eq!(policy.default_region, None);
    }

    #[test]
    fn explicit_settings_are_used() {
        let text = "[topics.\"a.b\"]\nwindow_ms = \"forever\"\nlease_ms = 1000\nlease_max_ms = 2000\nkeep_key = \"never\"\ndefault_region = \"eu\"";
        let topics = parse(text).expect("valid");
        let (name, policy) = &topics[0];
        assert_eq!(name, "a.b");
        assert_eq!(policy.window_ms, Some(Window::Forever));
        assert_eq!(policy.lease_ms, Some(1000));
        assert_eq!(policy.lease_max_ms, Some(2000));
        assert_eq!(policy.keep_key.as_deref(), Some("never"));
        assert_eq!(policy.default_region.as_deref(), Some("eu"));
    }

    #[test]
    fn hold_policies_are_sent_only_if_the_file_names_them() {
        let topics = parse("[topics.a]\nwindow_ms = 5000\non_failure = \"retry\"\n[topics.b]\nwindow_ms = 5000").expect("valid");
        assert_eq!(topics[0].1.other["on_failure"], "retry");
        assert!(topics[1].1.other.is_empty());
    }

    #[test]
    fn a_low_lease_max_shortens_the_default_lease() {
        let topics = parse("[topics.t]\nwindow_ms = 5000\nlease_max_ms = 4000").expect("valid");
        assert_eq!(topics[0].1.lease_ms, Some(4000));
    }

    #[test]
    fn every_error_names_its_topic() {
        let text = "[topics.a]\nwindow_ms = 1000\nleese_ms = 1\n[topics.b]\nlease_ms = 1000\n[topics.c]\nwindow_ms = \"never\"\n[topics.d]\nwindow_ms = 1000\nkeep_key = \"maybe\"\n[topics.\"e e\"]\nwindow_ms = 1000";
        let error = format!("{:#}", parse(text).expect_err("five topics are invalid"));
        for expected in ["topics.a: ", "leese_ms", "topics.b: ", "window_ms", "topics.c: ", "topics.d: keep_key", "topics.e e: "] {
            assert!(error.contains(expected), "{expected} is not in {error}");
        }
    }

    #[test]
    fn invalid_files_are_rejected() {
        assert!(parse("[topic.a]\nwindow_ms = 1000").is_err());
        assert!(parse("[topics.a]\nwindow_ms = -1").is_err());
        assert!(parse("").is_err());
    }
}
