//! Console sessions that were signed out. Every home stores them, so that any one home can answer.

use std::time::{Duration, Instant};

use futures_util::future::join_all;

use super::Homes;
use crate::postgres::{call_end_session, call_session_ended};
use crate::{Refusal, RefusalKind};

const TIMEOUT: Duration = Duration::from_secs(2);

impl Homes {
    /// Records in every reachable home that a session has ended. Its cookie is valid for `seconds` more.
    ///
    /// # Errors
    /// No home has recorded it.
    pub async fn end_session(&self, session: &str, seconds: i64) -> Result<(), Refusal> {
        let deadline = Instant::now() + TIMEOUT;
        let calls = self.iter().map(|home| home.direct(deadline, async |client, _| call_end_session(client, session, seconds).await));
        join_all(calls).await.into_iter().reduce(Result::or).unwrap_or(Err(Refusal::not_applied(RefusalKind::HomeUnavailable)))
    }

    /// Returns whether a session has ended, according to the nearest home that answers.
    /// If none answers, the session stays valid: operators need the console most during an outage.
    pub async fn session_has_ended(&self, session: &str) -> bool {
        let mut homes: Vec<_> = self.iter().collect();
        homes.sort_by_key(|home| home.round_trip());
        for home in homes {
            if let Ok(ended) = home.direct(Instant::now() + TIMEOUT, async |client, _| call_session_ended(client, session).await).await {
                return ended;
            }
        }
        false
    }
}
