//! Checks and claims. A check marks a new key as done at once. A claim leases the key to the caller, who completes or releases it later.
//!
//! The handlers in `single` and `batch` read a [`Call`], parse its body and pass the requests to the store. `response` converts
//! each decision (a verdict with its details) or rejection (an error instead of a verdict) into a response.

mod batch;
mod response;
mod single;

use std::sync::Arc;
use std::time::Instant;

use actix_web::HttpRequest;
use actix_web::web::{BytesMut, Payload};
use dedup_core::{Op, TopicPolicy};
use dedup_runtime::config::Role;

pub use batch::{__path_check_batch, __path_claim_batch, check_batch, claim_batch};
pub use single::{__path_check, __path_claim, check, claim};

use crate::auth::{Caller, quota};
use crate::http::body;
use crate::http::problem::Problem;
use crate::service::Service;
use crate::wire::parse::Parser;

const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// An authenticated HTTP request with its unparsed body.
struct Call<'a> {
    service: &'a Service,
    http: &'a HttpRequest,
    op: Op,
    caller: Caller,
    started: Instant,
    deadline: Instant,
    body: BytesMut,
}

impl<'a> Call<'a> {
    /// Authenticates the caller, checks its role and reads the body.
    async fn read(service: &'a Service, http: &'a HttpRequest, payload: Payload, op: Op) -> Result<Self, Problem> {
        let started = Instant::now();
        let caller = service.caller(http).await?;
        caller.needs(Role::Use)?;
        let deadline = started + service.timeout_of(http)?;
        let body = body::read(http, payload, service.limits().body_bytes).await?;
        Ok(Self { service, http, op, caller, started, deadline, body })
    }

    /// Loads the topic and charges the items to the caller's quota.
    async fn admit(&self, topic: &str, items: usize) -> Result<Arc<TopicPolicy>, Problem> {
        let policy = self.service.topic(&self.caller, topic).await.map_err(|problem| problem.with_create_hint(topic))?;
        self.caller.charge_keys(quota::QuotaKind::Decide, items)?;
        Ok(policy)
    }

    /// Returns a parser without a header key or batch defaults.
    fn parser<'p>(&'p self, policy: &'p TopicPolicy) -> Parser<'p> {
        Parser { store: &self.service.store, limits: self.service.limits(), policy, header_key: None, group: None, window: None }
    }
}
