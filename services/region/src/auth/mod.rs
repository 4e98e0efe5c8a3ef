//! Authentication and authorization of callers.

pub mod certificate;
mod claims;
pub mod host_check;
mod jwt;
mod keys;
pub mod quota;

use std::sync::Arc;

use actix_web::HttpRequest;
use actix_web::http::header::AUTHORIZATION;
use dedup_core::Topic;
use dedup_runtime::config::{CallerConfig, Config, Role, TokenDigest, TopicPattern};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::auth::quota::{Quota, QuotaKind};
use crate::http::problem::{Code, Problem};

pub use jwt::Issuer;
pub use keys::count as issuer_keys;

/// The configured callers.
pub struct Callers {
    callers: Vec<Arc<Identity>>,
    /// Authentication is off: every caller is an administrator, and the service listens only on loopback.
    auth_disabled: bool,
}

struct Identity {
    config: CallerConfig,
    quota: Option<Arc<Quota>>,
}

/// The sender of a request. It is anonymous if authentication is off.
#[derive(Clone)]
pub struct Caller(Option<Arc<Identity>>);

/// The result of matching a request's credentials against the configured callers.
pub enum Identified<'r> {
    /// A configured caller, or the anonymous caller if authentication is off.
    Known(Caller),
    /// A token that belongs to no configured caller. It may be a JWT.
    UnknownToken { token: &'r str, digest: [u8; 32] },
}

/// Returns the error for missing or unknown credentials.
pub fn unauthenticated() -> Problem {
    Problem::new(Code::Unauthenticated, "the bearer token is missing or unknown")
}

impl Callers {
    pub fn new(config: &Config) -> Self {
        let identity = |config: &CallerConfig| Identity { config: config.clone(), quota: Quota::new(&config.quota).map(Arc::new) };
        Self {
            callers: config.callers.iter().map(|config| Arc::new(identity(config))).collect(),
            auth_disabled: !config.requires_authentication(),
        }
    }

    /// Returns the anonymous caller if authentication is off.
    pub fn anonymous(&self) -> Option<Caller> {
        self.auth_disabled.then_some(Caller(None))
    }

    /// Identifies the caller by its bearer token or, without an `Authorization` header, by its client certificate.
    pub fn identify<'r>(&self, request: &'r HttpRequest) -> Result<Identified<'r>, Problem> {
        if let Some(anonymous) = self.anonymous() {
            return Ok(Identified::Known(anonymous));
        }
        let Some(header) = request.headers().get(AUTHORIZATION) else {
            return self.by_certificate(certificate::names(request)).map(Identified::Known).ok_or_else(unauthenticated);
        };
        let header = header.to_str().map_err(|_| unauthenticated())?;
        let (scheme, token) = header.split_once(' ').ok_or_else(unauthenticated)?;
        if !scheme.eq_ignore_ascii_case("bearer") {
            return Err(unauthenticated());
        }
        let token = token.trim();
        let digest: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        Ok(match self.with_digest(&digest) {
            Some(caller) => Identified::Known(caller),
            None => Identified::UnknownToken { token, digest },
        })
    }

    /// Returns the caller that has a token with this SHA-256.
    pub fn with_digest(&self, given: &[u8; 32]) -> Option<Caller> {
        // Every entry is compared in constant time, so that timing does not reveal a partial match.
        let mut found = None;
        for caller in &self.callers {
            for digest in &caller.config.token_sha256 {
                if bool::from(given.as_slice().ct_eq(digest.as_bytes())) {
                    found = Some(caller);
                }
            }
        }
        found.map(|caller| Caller(Some(Arc::clone(caller))))
    }

    /// Returns the configured caller with this name.
    pub fn named(&self, name: &str) -> Option<Caller> {
        self.callers.iter().find(|caller| caller.config.name == name).map(|caller| Caller(Some(Arc::clone(caller))))
    }

    fn by_certificate(&self, names: &[String]) -> Option<Caller> {
        let is_named = |caller: &&Arc<Identity>| caller.config.certificate.as_ref().is_some_and(|name| names.contains(name));
        self.callers.iter().find(is_named).map(|caller| Caller(Some(Arc::clone(caller))))
    }
}

impl Caller {
    /// Returns the caller's name, as recorded in the audit log.
    pub fn name(&self) -> &str {
        self.0.as_ref().map_or("anonymous", |caller| &caller.config.name)
    }

    fn role(&self) -> Role {
        self.0.as_ref().map_or(Role::Admin, |caller| caller.config.role)
    }

    /// Returns the digests of the caller's bearer tokens.
    pub fn tokens(&self) -> &[TokenDigest] {
        self.0.as_ref().map_or(&[], |caller| &caller.config.token_sha256)
    }

    /// Charges one request, and fails if it exceeds the caller's quota.
    pub fn charge_request(&self, kind: QuotaKind) -> Result<(), Problem> {
        self.quota().map_or(Ok(()), |quota| quota.request(kind))
    }

    /// Charges all keys of a request, and fails if they exceed the caller's quota.
    pub fn charge_keys(&self, kind: QuotaKind, keys: usize) -> Result<(), Problem> {
        self.quota().map_or(Ok(()), |quota| quota.keys(kind, keys))
    }

    fn quota(&self) -> Option<&Quota> {
        self.0.as_ref()?.quota.as_deref()
    }

    /// Returns whether the caller's role includes `needed`.
    pub fn may(&self, needed: Role) -> bool {
        self.role() >= needed
    }

    /// Returns the patterns of the permitted topics, or `None` if all topics are permitted.
    pub fn topics(&self) -> Option<&[TopicPattern]> {
        self.0.as_ref().map(|caller| &caller.config.topics[..])
    }

    /// Fails if the caller's role is below `needed`.
    pub fn needs(&self, needed: Role) -> Result<(), Problem> {
        if self.may(needed) {
            Ok(())
        } else {
            Err(Problem::new(Code::RoleNotPermitted, format!("this request requires the {needed:?} role").to_lowercase()))
        }
    }

    /// Returns whether the caller may use the topic.
    pub fn may_use(&self, topic: &Topic) -> bool {
        self.0.as_ref().is_none_or(|caller| caller.config.topics.iter().any(|p| p.matches(topic.as_str())))
    }

    /// Returns whether the caller may use every topic and state machine.
    pub fn may_use_all(&self) -> bool {
        self.topics().is_none_or(|patterns| patterns.iter().any(|pattern| pattern.as_str() == "*"))
    }

    /// Like [`Caller::may_use`], for a topic name in its stored form, such as `machine/<name>` for a state machine.
    pub fn may_see(&self, topic: &str) -> bool {
        Topic::from_stored(topic).is_ok_and(|topic| self.may_use(&topic))
    }

    /// Fails if the caller may not use the topic.
    pub fn needs_topic(&self, topic: &Topic) -> Result<(), Problem> {
        if self.may_use(topic) { Ok(()) } else { Err(not_permitted()) }
    }

    /// Returns the error for a topic that does not exist. Only administrators can distinguish it from a forbidden topic.
    pub fn missing_topic(&self, topic: &Topic) -> Problem {
        if self.role() < Role::Admin {
            return not_permitted();
        }
        match topic.machine() {
            Some(machine) => Problem::new(Code::MachineNotFound, format!("state machine {machine} does not exist")),
            None => Problem::new(Code::TopicNotFound, format!("topic {topic} does not exist")),
        }
    }
}

fn not_permitted() -> Problem {
    Problem::new(Code::TopicNotPermitted, "the topic or state machine does not exist, or this caller may not use it")
}
