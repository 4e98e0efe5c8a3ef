//! Finds a request's key: in the `Idempotency-Key` header or, for a webhook, in the headers or body fields that hold its delivery id.

use std::fmt;

use reqwest::header::HeaderName;

use super::{Admission, Reason, Reply, RequestHead, Rules, fields};
use crate::{Error, Result};

/// The highest `limits.key_bytes` of the service.
const KEY_BYTES_MAX: usize = 512;

/// Where a request's key comes from. The default is the `Idempotency-Key` header.
///
/// [`KeySource::idempotency_header`] gives that header another name. The other sources are for webhooks: a delivery must have its id, a
/// redelivery may have another body, and most statuses except 2xx release the key.
#[derive(Clone, Debug, Default)]
pub struct KeySource {
    /// The parts of a webhook's delivery id. Empty for `Idempotency-Key`.
    parts: Vec<Part>,
    /// Replaces `Idempotency-Key` if there are no parts.
    renamed: Option<Part>,
}

/// One header or body field that holds the key, or a part of it.
#[derive(Clone, Debug)]
enum Part {
    IdempotencyKey,
    Header(HeaderName),
    Json(String),
    Form(String),
}

impl KeySource {
    /// Takes the key from a header such as `X-Idempotency-Key`, and keeps the rules of `Idempotency-Key`.
    ///
    /// # Errors
    /// [`Error::Argument`] if `name` is not a header name.
    pub fn idempotency_header(name: &str) -> Result<Self> {
        Ok(Self { renamed: Some(Part::header(name)?), ..Self::default() })
    }

    /// Takes a webhook's delivery id from a header.
    ///
    /// # Errors
    /// [`Error::Argument`] if `name` is not a header name.
    pub fn header(name: &str) -> Result<Self> {
        Ok(Self::of(Part::header(name)?))
    }

    /// Takes a webhook's delivery id from the JSON body.
    ///
    /// # Errors
    /// [`Error::Argument`] if `pointer` is not a JSON Pointer (RFC 6901) to a field, such as `/id`.
    pub fn json(pointer: &str) -> Result<Self> {
        if !pointer.starts_with('/') || !pointer.split('~').skip(1).all(|rest| rest.starts_with(['0', '1'])) {
            return Err(Error::Argument(format!("{pointer:?} is not a JSON Pointer such as /id or /data/id")));
        }
        Ok(Self::of(Part::Json(pointer.to_owned())))
    }

    /// Takes a webhook's delivery id from a field of an `application/x-www-form-urlencoded` body.
    ///
    /// # Errors
    /// [`Error::Argument`] if `name` is empty.
    pub fn form(name: &str) -> Result<Self> {
        if name.is_empty() {
            return Err(Error::Argument("the name of a form field must not be empty".to_owned()));
        }
        Ok(Self::of(Part::Form(name.to_owned())))
    }

    /// Builds the delivery id from both sources. Headers come first, then JSON fields, then form fields, each in the order given.
    ///
    /// # Panics
    /// If either source is from [`KeySource::idempotency_header`], because the result would silently get the rules for webhooks.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        assert!(self.renamed.is_none() && other.renamed.is_none(), "an idempotency header cannot be part of a webhook's delivery id");
        self.parts.extend(other.parts);
        self.parts.sort_by_key(|part| (part.is_in_body(), matches!(part, Part::Form(_))));
        self
    }

    fn of(part: Part) -> Self {
        Self { parts: vec![part], ..Self::default() }
    }

    /// Whether the keys are webhook delivery ids.
    #[must_use]
    pub fn is_webhook(&self) -> bool {
        !self.parts.is_empty()
    }

    /// Like [`KeySource::admit`], before the body is read. Returns `None` if the key is in the body.
    #[must_use]
    pub fn admit_head(&self, rules: &Rules, head: &RequestHead<'_>) -> Option<Admission> {
        let needs_body = self.parts.iter().any(Part::is_in_body) && rules.covers(head.method);
        (!needs_body).then(|| self.admit(rules, head, b""))
    }

    /// Finds the request's key, and decides whether to deduplicate the request, run it without deduplication, or reject it.
    pub fn admit(&self, rules: &Rules, head: &RequestHead<'_>, body: &[u8]) -> Admission {
        if !rules.covers(head.method) {
            return Admission::Pass;
        }
        let (mut values, mut absent) = (Vec::new(), None);
        for part in self.parts() {
            match part.find(head, body) {
                // The service would reject this key too, but a huge key could make a batch of claims too large and fail all its keys.
                Some(Ok(value)) if value.len() > KEY_BYTES_MAX => {
                    return self.reject(Reason::KEY_INVALID, &format!("{part} must be at most {KEY_BYTES_MAX} bytes"));
                }
                Some(Ok(value)) => values.push(value),
                Some(Err(rule)) => return self.reject(Reason::KEY_INVALID, &format!("{part} {rule}")),
                None => absent = absent.or(Some(part)),
            }
        }
        let Some(absent) = absent else { return Admission::Once(join(values)) };
        if self.is_webhook() || rules.requires_key(head.method) {
            self.reject(Reason::KEY_MISSING, &format!("{absent} is required"))
        } else {
            Admission::Pass
        }
    }

    fn reject(&self, reason: Reason, detail: &str) -> Admission {
        let reply = Reply::problem(reason, detail);
        Admission::Refuse(if self.is_webhook() { reply.for_webhook() } else { reply })
    }

    fn parts(&self) -> &[Part] {
        static IDEMPOTENCY_KEY: [Part; 1] = [Part::IdempotencyKey];
        if self.is_webhook() { &self.parts } else { self.renamed.as_ref().map_or(&IDEMPOTENCY_KEY, std::slice::from_ref) }
    }
}

impl Part {
    fn header(name: &str) -> Result<Self> {
        HeaderName::try_from(name).map(Self::Header).map_err(|_| Error::Argument(format!("{name:?} is not a valid header name")))
    }

    fn is_in_body(&self) -> bool {
        matches!(self, Self::Json(_) | Self::Form(_))
    }

    fn find(&self, head: &RequestHead<'_>, body: &[u8]) -> fields::FieldValue {
        match self {
            Self::IdempotencyKey => fields::header(head, "idempotency-key"),
            Self::Header(name) => fields::header(head, name.as_str()),
            Self::Json(pointer) => fields::json(body, pointer),
            Self::Form(name) => fields::form(head, body, name),
        }
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.parts().iter().map(Part::to_string).collect::<Vec<_>>().join(" and "))
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::IdempotencyKey => write!(f, "the header Idempotency-Key"),
            Self::Header(name) => write!(f, "the header {name}"),
            Self::Json(pointer) => write!(f, "the JSON field {pointer}"),
            Self::Form(name) => write!(f, "the form field {name}"),
        }
    }
}

/// Joins the parts of a delivery id with `/`. If there are several, each is escaped, so that `a/b` with `c` differs from `a` with `b/c`.
fn join(mut values: Vec<String>) -> String {
    if values.len() == 1 {
        return values.remove(0);
    }
    values.iter().map(|value| value.replace('%', "%25").replace('/', "%2F")).collect::<Vec<_>>().join("/")
}
