//! REST client of the deduplication service, for Rust consumers and HTTP APIs.
//!
//! [`Client::process_once`] claims a message's key, runs your handler and records the outcome. [`Advice`] says whether to acknowledge the
//! message. In this example, the topic `payments` has `on_failure: hold`, so that no error can cause a second charge:
//!
//! ```no_run
//! # async fn charge(_fence: Option<&str>) -> Result<(), String> { Ok(()) }
//! # async fn handle() -> Result<(), dedup_client::Error> {
//! use dedup_client::{Advice, ClaimRequest, Client};
//!
//! let client = Client::new("http://eu.dedup:8080")?.with_fallback("http://us.dedup:8080")?; // local region first
//! let claim = ClaimRequest::new("eu:acme/idem-8e03");
//! let processed = client.process_once("payments", "billing", &claim, async |grant| charge(grant.fence()).await).await;
//! match Advice::from(&processed) {
//!     Advice::Ack => { /* acknowledge it */ }
//!     Advice::Hold(_after) => { /* have it redelivered */ }
//!     Advice::DeadLetter => { /* dead-letter it and raise an alert */ }
//!     Advice::Stop => { /* this program or its configuration is wrong */ }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Claim, work, complete
//!
//! If a worker crashes, the next delivery runs the handler again after the lease expires, unless the topic has `on_failure: hold`. A crash
//! between the effect and the completion repeats the effect, so the guarantee is *at least once, by one owner at a time*. To stop an
//! outdated owner, make your store reject an older [`Grant::fence`]. For exactly-once effects, your store also needs a unique constraint.
//!
//! To run the steps yourself, use [`Client::claim`], [`Client::complete`] and [`Client::release`]. A claim returns a [`Decision`], so the
//! compiler checks that you handle every verdict.
//!
//! ```no_run
//! # fn charge(_fence: Option<&str>) -> Result<String, String> { Ok(String::new()) }
//! # async fn handle(client: dedup_client::Client) -> Result<(), dedup_client::Error> {
//! use dedup_client::{ClaimRequest, Decision, Outcome, Refusal, StoredResult};
//!
//! let claim = ClaimRequest { lease_ms: Some(30_000), ..ClaimRequest::new("eu:acme/idem-8e03") };
//! match client.claim("payments", &claim).await? {
//!     Decision::First(grant) => match charge(grant.fence()) {
//!         Ok(receipt) => {
//!             let result = StoredResult::from_bytes("application/json", receipt.as_bytes());
//!             client.complete(&grant.claim_token, Outcome::Succeeded, Some(result)).await?;
//!         }
//!         // The card may have been charged, so the topic holds the key.
//!         Err(why) => _ = client.release(&grant.claim_token, Some(&why)).await?,
//!     },
//!     Decision::Refused(Refusal::Duplicate(response)) => { /* already done: response.result has the stored result */ }
//!     Decision::Refused(other) => { /* other.advice() */ }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Retries
//!
//! Each check, claim and event has a random *request id*, which the client generates unless you set one. A retry after a lost response
//! sends the same id, also to a fallback URL, so it recovers the original grant. Never derive a request id from the message: a stalled
//! worker and its successor would then share one grant.
//!
//! # Features
//!
//! No feature is enabled by default.
//!
//! - `actix`: actix-web middleware that adds `Idempotency-Key` support to an API.
//! - `tower`: the same as a tower layer, for axum and others.
//! - `idempotency`: the framework-independent logic of both, for other frameworks.
//! - `opentelemetry`: propagates the current span's trace context. Without this feature, use [`Client::in_trace`].

#[cfg(feature = "actix")]
pub mod actix;
mod broker;
mod client;
mod decision;
mod error;
#[cfg(feature = "idempotency")]
pub mod idempotency;
mod open_enum;
mod outcome;
mod owner;
#[cfg(feature = "tower")]
pub mod tower;
mod trace;
mod wire;

pub use broker::Advice;
pub use client::{Client, End, Lease, Processed, Renewal, Verified};
pub use decision::{Decision, Grant, Refusal};
pub use error::{Error, Result};
pub use outcome::{Failure, is_unknown_outcome};
pub use wire::admin::{PutOptions, PutTopic, Readiness, TopicPolicy, TopicView, Topics};
pub use wire::batch::{Batch, BatchAnswer, BatchItem, Detail};
pub use wire::bulk::{ForgetAll, ForgetJob, ForgottenAll, Job, JobInHome, JobStarted, Unfinished};
pub use wire::conflicts::{Acknowledge, AcknowledgeMany, Acknowledged, AcknowledgedMany, Conflict, ConflictFilter, Conflicts, Granted};
pub use wire::filter_runs::{RunReport, RunState, Runs, UnfinishedRun};
pub use wire::finish::{CompleteRequest, ExtendRequest, Outcome, ReleaseKind, ReleaseRequest, Settled};
pub use wire::held::{FindKey, FoundKey, KeyMatch, ResolveBatch, ResolveItem, ResolveResult, ResolvedBatch};
pub use wire::issue::{Ids, IssueTokens, IssuedToken, IssuedTokens, NextIds};
pub use wire::machines::{
    Entity, Event, EventAnswer, EventBatch, EventName, EventVerdict, Machine, MachineView, Machines, PastEvent, Transitions,
};
pub use wire::operators::{Audit, AuditEntry, AuditFilter, ClaimFilter, ForceReleased, OpenClaim, OpenClaims, Resolve, Resolved};
pub use wire::problem::{Applied, Problem};
pub use wire::record::{Forgotten, Lookup, RecordRef};
pub use wire::request::{CheckRequest, ClaimRequest, Window};
pub use wire::response::{Answer, Certainty, Previous, Tier, Verdict};
pub use wire::result::StoredResult;

/// Compiles the README's examples as doc tests.
#[cfg(all(doctest, feature = "tower"))]
#[doc = include_str!("../README.md")]
struct Readme;

/// Generates a request id of 32 random hexadecimal digits. Set it on a request that you may retry yourself after the call has returned.
#[must_use]
pub fn new_request_id() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}
