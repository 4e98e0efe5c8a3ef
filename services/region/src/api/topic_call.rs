//! The first steps of a request about a topic's stored keys: authenticate the caller, parse the body and load the topic's policy.

use std::sync::Arc;
use std::time::Instant;

use actix_web::HttpRequest;
use actix_web::web::Payload;
use dedup_core::TopicPolicy;
use dedup_runtime::config::Role;
use serde::de::DeserializeOwned;

use crate::auth::Caller;
use crate::http::body;
use crate::http::problem::Problem;
use crate::service::Service;

/// An authorized request about one topic, with its parsed body.
pub struct TopicCall<T> {
    pub caller: Caller,
    pub deadline: Instant,
    pub input: T,
    pub policy: Arc<TopicPolicy>,
}

impl<T> TopicCall<T> {
    /// Builds a call for the console, which has already authenticated the caller and parsed its form.
    pub async fn new(service: &Service, caller: Caller, role: Role, topic: &str, input: T) -> Result<Self, Problem> {
        caller.needs(role)?;
        let policy = service.topic(&caller, topic).await?;
        Ok(Self { caller, deadline: Instant::now() + service.deadline, input, policy })
    }
}

/// Reads a request, and validates it in the documented order: the caller, the structure of the body, then the topic.
pub async fn read_call<T: DeserializeOwned>(
    service: &Service,
    request: &HttpRequest,
    payload: Payload,
    topic: &str,
    role: Role,
) -> Result<TopicCall<T>, Problem> {
    let (caller, deadline, input) = read_input(service, request, payload, role).await?;
    let policy = service.topic(&caller, topic).await?;
    Ok(TopicCall { caller, deadline, input, policy })
}

/// Like [`read_call`], for an operator who releases or resolves a claim. Also accepts `machine/<name>`, the topic that has the claims of a
/// state machine's events.
pub async fn read_claim_call<T: DeserializeOwned>(
    service: &Service,
    request: &HttpRequest,
    payload: Payload,
    topic: &str,
) -> Result<TopicCall<T>, Problem> {
    let (caller, deadline, input) = read_input(service, request, payload, Role::Operate).await?;
    let policy = service.topic_or_machine(&caller, topic).await?;
    Ok(TopicCall { caller, deadline, input, policy })
}

/// Authenticates the caller and parses the body.
pub async fn read_input<T: DeserializeOwned>(
    service: &Service,
    request: &HttpRequest,
    payload: Payload,
    role: Role,
) -> Result<(Caller, Instant, T), Problem> {
    let caller = service.caller(request).await?;
    caller.needs(role)?;
    let deadline = service.deadline_of(request)?;
    let input = body::parse(&body::read(request, payload, service.limits().body_bytes).await?, service.limits().json_depth)?;
    Ok((caller, deadline, input))
}
