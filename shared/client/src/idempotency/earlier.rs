//! Finds the record that an earlier version of this software stored for a request, where the format of stored keys has changed since.
//!
//! The old key can also belong to another request, so it is looked up and never claimed. A fingerprint, the hash of a request that is
//! stored with its response, tells requests apart. `docs/internals/http-storage.md` has the formats.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::Value;

use super::stored_headers::{FINGERPRINT, SCOPED, WEBHOOK_PREFIX};
use super::{Reason, Reply};
use crate::broker::DEFAULT_RETRY_DELAY;
use crate::{Client, Error, Outcome, RecordRef, Result, StoredResult};

/// An import can bring older keys into a topic, so the client checks again after this time.
const CURRENT_TOPIC_TTL: Duration = Duration::from_secs(10);

/// The topics that hold no keys of earlier formats, with the time at which the service reported that.
#[derive(Clone, Debug, Default)]
pub struct CurrentTopics(Arc<Mutex<HashMap<String, Instant>>>);

impl CurrentTopics {
    fn contains(&self, topic: &str) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(topic).is_some_and(|since| since.elapsed() < CURRENT_TOPIC_TTL)
    }

    fn insert(&self, topic: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(topic.to_owned(), Instant::now());
    }
}

/// The key that an earlier release gave a request.
#[derive(Clone, Debug)]
pub enum EarlierKey {
    /// Release 0.1.0 stored a key unchanged even if it began like the digest that prefixes the keys of a named caller (sender).
    /// Such a key is now escaped; see `key.rs`.
    Unescaped { key: String, has_credentials: bool },
    /// Up to release 0.4.0, a webhook's key did not depend on the URL's query.
    WithoutQuery { key: String },
}

/// The `home` field of a lookup response: the key's state in its home region's Postgres.
#[derive(Deserialize)]
struct HomeState {
    state: String,
    /// The database's time.
    #[serde(rename = "at")]
    now: Option<String>,
    #[serde(default)]
    record: Option<Record>,
}

#[derive(Default, Deserialize)]
struct Record {
    ends_at: Option<String>,
    outcome: Option<Outcome>,
    result: Option<StoredResult>,
}

impl EarlierKey {
    /// Returns the reply if the request with this fingerprint may already have run under this key.
    pub async fn reply(&self, client: &Client, topic: &str, fingerprint: &str) -> Result<Option<Reply>> {
        let (Self::Unescaped { key, .. } | Self::WithoutQuery { key }) = self;
        if client.current_topics.contains(topic) {
            return Ok(None);
        }
        let mut found = client.lookup(topic, &RecordRef { key: key.clone(), ..RecordRef::default() }).await?;
        if found.extra.get("legacy_topic") == Some(&Value::Bool(false)) {
            client.current_topics.insert(topic);
            return Ok(None);
        }
        let home = found.extra.remove("home").unwrap_or_default();
        let HomeState { state, now, record } = serde_json::from_value(home).map_err(|error| Error::Decode(error.to_string()))?;
        let record = record.unwrap_or_default();
        Ok(match state.as_str() {
            // Only an unexpired lease (`ends_at`) blocks the request, because no retry claims the old key to take an expired one over.
            // Both times are in UTC with milliseconds, so they compare as text.
            "in_progress" if record.ends_at > now => Some(Reply::in_progress(DEFAULT_RETRY_DELAY)),
            "in_doubt" => Some(Reply::in_doubt(DEFAULT_RETRY_DELAY)),
            "done" => self.reply_to_done(&record, fingerprint),
            _ => None,
        })
    }

    fn reply_to_done(&self, Record { outcome, result, .. }: &Record, fingerprint: &str) -> Option<Reply> {
        let header = |name| result.as_ref().and_then(|result| result.headers.get(name));
        match self {
            // A record in the current format belongs to a delivery that had no query.
            Self::WithoutQuery { .. } if header(FINGERPRINT).is_some_and(|stored| stored.starts_with(WEBHOOK_PREFIX)) => None,
            Self::WithoutQuery { .. } => Some(Reply::duplicate_delivery()),
            // Release 0.1.0 never set this marker, so the record belongs to another request.
            Self::Unescaped { .. } if header(SCOPED).is_some() => None,
            Self::Unescaped { has_credentials, .. } => Some(match header(FINGERPRINT) {
                Some(stored) if stored != fingerprint => Reply::key_reused(),
                // Only requests without a named caller hash their credentials, so a match proves that the same client sent both.
                Some(_) if *has_credentials => {
                    result.as_ref().and_then(|result| Reply::replayed(result, outcome.as_ref())).unwrap_or_else(response_withheld)
                }
                _ => response_withheld(),
            }),
        }
    }
}

fn response_withheld() -> Reply {
    Reply::problem(Reason::ANSWER_NOT_KEPT, "a request with this key has already run, but its response may belong to another client")
}
