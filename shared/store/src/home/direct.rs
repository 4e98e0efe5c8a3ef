//! Calls by themselves: whatever is no check, claim or end of one.

use std::sync::Arc;
use std::time::Instant;

use deadpool_postgres::PoolError;
use dedup_core::Digest;

use super::Home;
use super::status::ResponseInfo;
use crate::machines::calls::call_entity;
use crate::postgres::{CallError, CallResult, Connection, Identity, call_lookup, call_segments};
use crate::{Entity, Looked, Rejection, RejectionKind, SegmentInfo, chain};

/// Calls of operators that may wait for their line, at most.
pub const OPERATORS_MAX: usize = 256;

impl Home {
    /// A place among the operators' calls, of which few wait at once.
    pub(crate) fn operators_place(&self) -> Option<tokio::sync::SemaphorePermit<'_>> {
        self.operators.try_acquire().ok()
    }

    /// One call outside the batcher, with its own deadline.
    pub async fn direct<T, F>(&self, deadline: Instant, call: F) -> Result<T, Rejection>
    where
        F: AsyncFnOnce(&deadpool_postgres::Client, &Identity) -> Result<T, CallError>,
    {
        if let Some(refusal) = self.rejection() {
            return Err(refusal);
        }
        let Some(_place) = self.operators_place() else { return Err(Rejection::not_applied(RejectionKind::Overloaded)) };
        self.on_line(self.operators_line().await, deadline, call).await
    }

    /// One call on a line.
    pub(crate) async fn on_line<T, F>(&self, line: Result<Arc<Connection>, PoolError>, deadline: Instant, call: F) -> Result<T, Rejection>
    where
        F: AsyncFnOnce(&deadpool_postgres::Client, &Identity) -> Result<T, CallError>,
    {
        let line = line.inspect_err(|why| self.cannot_connect(&chain(why)));
        let (None, Some(known), Ok(line)) = (self.rejection(), self.identity(), line) else {
            return Err(Rejection::not_applied(RejectionKind::HomeUnavailable));
        };
        let left = deadline.saturating_duration_since(Instant::now());
        let warnings = self.connections.warnings();
        let done = tokio::time::timeout(left, call(line.client(), &known.identity))
            .await
            .unwrap_or_else(|_| Err(CallError::Unknown("timed out waiting for Postgres".into())));
        let done = match done {
            Ok(_) if self.connections.warnings() != warnings => {
                self.mark_unconfirmed(line.client()).await;
                Err(CallError::Unknown("Postgres raised a warning during the commit".into()))
            }
            other => other,
        };
        self.connections.done(&line, done.is_ok());
        done.map_err(|error| {
            tracing::warn!(home = %self.spec.name, error = chain(&error), "call to home database failed");
            match error {
                CallError::Unknown(_) => Rejection::unknown(),
                CallError::NotApplied { is_retryable: true, .. } => Rejection::not_applied(RejectionKind::KeyBusy),
                CallError::NotApplied { .. } => Rejection::not_applied(RejectionKind::StoreUnavailable),
                CallError::NotSent(_) | CallError::WrongNode => Rejection::not_applied(RejectionKind::HomeUnavailable),
            }
        })
    }

    /// Segments and archives, for people.
    pub async fn segments(&self, deadline: Instant) -> Result<Vec<SegmentInfo>, Rejection> {
        self.direct(deadline, async |client, _| call_segments(client).await).await
    }

    /// Reads one record.
    pub async fn lookup(&self, digest: Digest, deadline: Instant) -> Result<Looked, Rejection> {
        let sent = Instant::now();
        let called = self.direct(deadline, async |client, who| call_lookup(client, who, digest).await).await?;
        self.believed(called, sent)
    }

    /// Reads one entity of a machine; `None`: there is none.
    pub async fn entity(&self, entity: Digest, deadline: Instant) -> Result<Option<Entity>, Rejection> {
        let sent = Instant::now();
        let called = self.direct(deadline, async |client, who| call_entity(client, who, entity).await).await?;
        self.believed(called, sent)
    }

    /// What a home said, if it is the one that is meant, and no older primary of it.
    fn believed<T>(&self, called: CallResult<T>, sent: Instant) -> Result<T, Rejection> {
        if !self.observe(&ResponseInfo { home_ms: called.home_ms, incarnation: called.incarnation, sent }) {
            return Err(Rejection::not_applied(RejectionKind::HomeUnavailable));
        }
        called.value.ok_or_else(|| {
            self.mark_wrong_server(&called.status);
            Rejection::not_applied(RejectionKind::HomeUnavailable)
        })
    }
}
