//! How a call about records of a topic begins.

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

/// Who asks, until when, for what, of which topic.
pub struct Opened<T> {
    pub caller: Caller,
    pub deadline: Instant,
    pub asked: T,
    pub policy: Arc<TopicPolicy>,
}

impl<T> Opened<T> {
    /// The same for a caller that is known already, and a question that did not come as JSON.
    pub async fn by(service: &Service, caller: Caller, role: Role, topic: &str, asked: T) -> Result<Self, Problem> {
        caller.needs(role)?;
        let policy = service.topic(&caller, topic).await?;
        Ok(Self { caller, deadline: Instant::now() + service.deadline, asked, policy })
    }
}

/// Checks in the documented order: the caller, the body's shape, the topic.
pub async fn open<T: DeserializeOwned>(
    service: &Service,
    request: &HttpRequest,
    payload: Payload,
    topic: &str,
    role: Role,
) -> Result<Opened<T>, Problem> {
    let (caller, deadline, asked) = read(service, request, payload, role).await?;
    let policy = service.topic(&caller, topic).await?;
    Ok(Opened { caller, deadline, asked, policy })
}

/// Like [`open`], for an operator who ends a claim. That may be the claim of an event, whose topic is `machine/<name>`.
pub async fn open_claim<T: DeserializeOwned>(
    service: &Service,
    request: &HttpRequest,
    payload: Payload,
    topic: &str,
) -> Result<Opened<T>, Problem> {
    let (caller, deadline, asked) = read(service, request, payload, Role::Operate).await?;
    let policy = service.topic_or_machine(&caller, topic).await?;
    Ok(Opened { caller, deadline, asked, policy })
}

/// Authenticates the caller and parses the body.
pub async fn read<T: DeserializeOwned>(
    service: &Service,
    request: &HttpRequest,
    payload: Payload,
    role: Role,
) -> Result<(Caller, Instant, T), Problem> {
    let caller = service.caller(request).await?;
    caller.needs(role)?;
    let deadline = service.deadline_of(request)?;
    let asked = body::parse(&body::read(request, payload, service.limits().body_bytes).await?, service.limits().json_depth)?;
    Ok((caller, deadline, asked))
}
