//! Console sessions that were signed out. Every home stores them, so that they survive the loss of one.

use std::time::{Duration, Instant};

use futures_util::future::join_all;

use super::Homes;
use crate::longer_in_tests;
use crate::postgres::{call_end_session, call_session_ended};
use crate::{Rejection, RejectionKind};

const TIMEOUT: Duration = Duration::from_secs(1);

impl Homes {
    /// Records in every reachable home that a session has ended. Its cookie is valid for `seconds` more.
    ///
    /// # Errors
    /// No home has recorded it.
    pub async fn end_session(&self, session: &str, seconds: i64) -> Result<(), Rejection> {
        let deadline = Instant::now() + longer_in_tests(TIMEOUT) + self.longest_round_trip() * 2;
        let calls = self.iter().map(|home| home.direct(deadline, async |client, _| call_end_session(client, session, seconds).await));
        join_all(calls).await.into_iter().reduce(Result::or).unwrap_or(Err(Rejection::not_applied(RejectionKind::HomeUnavailable)))
    }

    /// Returns whether any reachable home knows that a session has ended. A home misses a sign-out while it is unreachable.
    /// If none answers, the session stays valid: operators need the console most during an outage.
    pub async fn session_has_ended(&self, session: &str) -> bool {
        let deadline = Instant::now() + longer_in_tests(TIMEOUT) + self.longest_round_trip() * 2;
        let calls = self.iter().map(|home| home.direct(deadline, async |client, _| call_session_ended(client, session).await));
        join_all(calls).await.contains(&Ok(true))
    }
}
