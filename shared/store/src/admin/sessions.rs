//! Console sessions that were signed out. Every home stores them, so that they survive the loss of one.

use std::time::{Duration, Instant};

use futures_util::future::join_all;

use super::Admin;
use crate::postgres::calls::{one, scalar};
use crate::rejection::Rejection;
use crate::tools::timeouts::longer_in_tests;

const TIMEOUT: Duration = Duration::from_secs(1);

impl Admin {
    /// Records in every reachable home that a session has ended. Its cookie is valid for `seconds` more.
    ///
    /// # Errors
    /// No home has recorded it.
    pub async fn end_session(&self, session: &str, seconds: i64) -> Result<(), Rejection> {
        let deadline = Instant::now() + longer_in_tests(TIMEOUT) + self.tiers.homes.longest_round_trip() * 2;
        let sql = "SELECT dedup.end_session_v1($1, $2) /* dedup: end session */";
        let calls = self
            .tiers
            .homes
            .iter()
            .map(|home| home.direct(deadline, async |client, _| one(client, sql, &[&session, &seconds]).await.map(drop)));
        join_all(calls).await.into_iter().reduce(Result::or).unwrap_or(Err(Rejection::HOME_UNAVAILABLE))
    }

    /// Returns whether any reachable home knows that a session has ended. A home misses a sign-out while it is unreachable.
    /// If none responds, the session stays valid: operators need the console most during an outage.
    pub async fn session_has_ended(&self, session: &str) -> bool {
        let deadline = Instant::now() + longer_in_tests(TIMEOUT) + self.tiers.homes.longest_round_trip() * 2;
        let sql = "SELECT dedup.session_ended_v1($1) /* dedup: session */";
        let calls = self.tiers.homes.iter().map(|home| home.direct(deadline, async |client, _| scalar(client, sql, &[&session]).await));
        join_all(calls).await.contains(&Ok(true))
    }
}
