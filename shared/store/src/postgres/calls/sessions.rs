//! Console sessions that were ended before their cookies expire.

use deadpool_postgres::Client;

use super::{one, unreadable};
use crate::postgres::outcome::CallError;

/// Records the end of a session whose cookie is valid for `seconds` more.
pub async fn call_end_session(client: &Client, session: &str, seconds: i64) -> Result<(), CallError> {
    one(client, "SELECT dedup.end_session_v1($1, $2) /* dedup: end session */", &[&session, &seconds]).await.map(drop)
}

/// Returns whether the session was ended.
pub async fn call_session_ended(client: &Client, session: &str) -> Result<bool, CallError> {
    one(client, "SELECT dedup.session_ended_v1($1) /* dedup: session */", &[&session]).await?.try_get(0).map_err(unreadable)
}
