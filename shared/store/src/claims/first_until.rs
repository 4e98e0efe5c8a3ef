//! Computes until when a key without a record can be `first`, and how long its record must then be kept.

use dedup_core::{IssuedKeys, Keys, Secret, TopicPolicy, Window};

use super::request::TimeLimits;
use crate::claims::request::Request;
use crate::rejection::{Rejection, RejectionKind};

/// A message older than the window cannot be `first`: it may have been processed, and its record may have expired. A key that the service
/// has issued (`issue.rs`) has its own expiry, and its record is kept until then. Fails if the topic requires such a key, and the request
/// has another.
pub fn time_limits(policy: &TopicPolicy, secret: &Secret, request: &Request<'_>) -> Result<TimeLimits, Rejection> {
    let too_old_ms = request.sent_at_ms.and_then(|sent| match request.window.unwrap_or_else(|| policy.window_since(sent)) {
        Window::Ms(ms) => Some(sent.saturating_add(ms)),
        Window::Forever => None,
    });
    if policy.policies.keys == Keys::Any {
        return Ok(TimeLimits { first_until_ms: too_old_ms, keep_until_ms: None });
    }
    let key = request.key.as_str();
    let prefix = key.split_once(':').map_or("", |(prefix, _)| prefix);
    let expiry_ms = IssuedKeys::new(secret, &policy.topic, policy.generation, prefix).expiry(key);
    let expiry_ms = expiry_ms.ok_or(Rejection::not_applied(RejectionKind::KeyNotIssued))?;
    Ok(TimeLimits { first_until_ms: Some(too_old_ms.unwrap_or(expiry_ms).min(expiry_ms)), keep_until_ms: Some(expiry_ms) })
}
