//! The interface between a batcher, the task that combines requests to one home, and the SQL call that it makes.
//!
//! A digest is the hash that identifies a request's key.

use deadpool_postgres::Client;
use dedup_core::{Digest, Topic};

use crate::home::filter_set::FilterSet;
use crate::metrics::StoreMetrics;
use crate::postgres::{CallError, CallResult, CommittedWrite, Identity, SegmentStatements};
use crate::rejection::RejectionKind;

/// What an operation needs besides its requests.
pub struct Call<'a, S> {
    pub client: &'a Client,
    pub statements: &'a SegmentStatements,
    pub identity: &'a Identity,
    /// The home does nothing after this time on its clock.
    pub not_after_ms: i64,
    /// The Bloom filters of the home's older keys.
    pub filters: &'a FilterSet,
    /// Whether large requests of any topic may be in the call. It must then not wait for locked keys one by one.
    pub is_shared: bool,
    /// Whether it retries keys that another transaction had locked.
    pub has_locked_keys: bool,
    pub state: &'a S,
}

/// The home's reply to one request. Only `Done` can have changed anything.
pub enum Reply<R> {
    Done(R),
    /// Another transaction has locked the key.
    Locked(LockHolder),
    /// The call has left the request for a retry, because of a locked key or a changed topic that may be another request's.
    Blocked,
    Rejected(RejectionKind),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockHolder {
    /// No application that calls the SQL functions has an open transaction, so the lock is that of an instance or janitor and ends soon.
    Service,
    /// Possibly an application, whose transaction can stay open for any time.
    Any,
}

/// A kind of request that is sent in batches.
pub trait Operation: Send + Sync + 'static {
    type Request: Send + Sync + 'static;
    type Response: Send + 'static;
    /// What the operation remembers about a home between calls.
    type State: Send + Sync + 'static;

    /// The name in traces, and that of its batcher.
    const NAME: &'static str;
    /// Whether the home handles several requests for one digest in a call, one after another.
    const ALLOWS_EQUAL_KEYS: bool = false;

    fn digest(request: &Self::Request) -> Digest;
    fn topic(request: &Self::Request) -> &Topic;
    /// Returns a number that only retries of this request share.
    fn request_id(request: &Self::Request) -> i64;
    /// Only requests of one kind share a call.
    fn kind(request: &Self::Request) -> u32;
    /// Returns the most work that the request can cause, in units of one new key.
    fn size(_: &Self::Request) -> usize {
        1
    }
    /// Whether only a locked key can make the request slow, and its call then replies [`Reply::Blocked`].
    /// Large requests of different topics share a call only if so.
    fn can_share(_: &Self::Request) -> bool {
        false
    }
    /// Prepares the statement, which takes a round trip once per connection.
    fn prepare(client: &Client) -> impl Future<Output = Result<(), CallError>> + Send;
    /// Sends one or more requests, sorted by digest, in one transaction. The replies have the same order.
    fn call(
        call: &Call<'_, Self::State>,
        requests: &[&Self::Request],
    ) -> impl Future<Output = Result<CallResult<Vec<Reply<Self::Response>>>, CallError>> + Send;
    /// Returns the response to a request if it follows from an earlier response for the same digest.
    fn derive(_earlier: &Self::Response, _: &Self::Request) -> Option<Self::Response> {
        None
    }
    /// Whether the response tells the caller that its request changed nothing.
    fn denies_any_effect(_: &Self::Response) -> bool {
        false
    }
    /// Whether the key is claimed by another worker, in which case the schedule delays its next lookup.
    fn is_in_progress(_: &Self::Response) -> bool {
        false
    }
    /// Returns the new record or completion in the key's own home that the response acknowledges. It is used to detect data loss.
    fn write(_: &Self::Request, _: &Self::Response) -> Option<CommittedWrite> {
        None
    }
    /// Updates the metrics for one response.
    fn count(response: &Self::Response, metrics: &StoreMetrics);
}
