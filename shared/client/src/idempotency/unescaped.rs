//! Finds records that an earlier release stored under a key which is now escaped.
//!
//! Such a key may also be a caller's, so it is looked up and never claimed.

use serde::Deserialize;

use super::stored_headers::{FINGERPRINT, SCOPED};
use super::{Reason, Reply, key};
use crate::broker::HOLD;
use crate::{ClaimRequest, Client, Error, Outcome, RecordRef, Result, StoredResult};

#[derive(Deserialize)]
struct Home {
    state: String,
    at: Option<String>,
    #[serde(default)]
    record: Option<Record>,
}

#[derive(Default, Deserialize)]
struct Record {
    ends_at: Option<String>,
    outcome: Option<Outcome>,
    result: Option<StoredResult>,
}

/// Returns the reply if this request may already have run under its unescaped key.
pub async fn reply(client: &Client, topic: &str, claim: &ClaimRequest, has_credentials: bool) -> Result<Option<Reply>> {
    let Some(key) = key::unescaped(&claim.key) else { return Ok(None) };
    let mut found = client.lookup(topic, &RecordRef { key, group: claim.group.clone(), ..RecordRef::default() }).await?;
    let home = found.extra.remove("home").unwrap_or_default();
    let Home { state, at, record } = serde_json::from_value(home).map_err(|error| Error::Decode(error.to_string()))?;
    let Record { ends_at, outcome, result } = record.unwrap_or_default();
    let header = |name| result.as_ref().and_then(|result| result.headers.get(name));
    Ok(match state.as_str() {
        // Nobody takes an expired lease over under this key. Both times are RFC 3339 in UTC, so they compare as text.
        "in_progress" if ends_at > at => Some(Reply::in_progress(HOLD)),
        "in_doubt" => Some(Reply::in_doubt(HOLD)),
        "done" if header(SCOPED).is_none() => Some(match header(FINGERPRINT) {
            Some(stored) if Some(stored) != claim.fingerprint.as_ref() => Reply::key_reused(),
            // A caller's fingerprint has no credentials, so an equal one with credentials is this client's own.
            Some(_) if has_credentials => {
                result.as_ref().and_then(|result| Reply::replayed(result, outcome.as_ref())).unwrap_or_else(not_kept)
            }
            _ => not_kept(),
        }),
        _ => None,
    })
}

fn not_kept() -> Reply {
    Reply::problem(Reason::ANSWER_NOT_KEPT, "a request with this key has already run, but its response may belong to another client")
}
