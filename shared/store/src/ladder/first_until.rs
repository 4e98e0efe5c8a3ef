//! What comes too late: before when a key of which nothing is remembered may be told `first`.

use dedup_core::{IssuedKeys, Keys, Secret, TopicPolicy, Window};

use super::Query;
use crate::home::Home;
use crate::{Refusal, RefusalKind};

/// By how much the bound of home time may be above it: no reply takes that long.
const CLOCK_MARGIN_MS: i64 = 60_000;

/// How one question is bounded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// Home time in ms; `None`: a key of which nothing is remembered is always first.
    pub first_until_ms: Option<i64>,
    /// The window to ask for, if not the topic's.
    pub window: Option<Window>,
}

/// Two things bound it, and the earlier one counts: the age of the message (a record is remembered for a window from its first sight, which came no earlier than the
/// message was made; after that it may have been done and forgotten), and the expiry of an issued key. `Err`: the topic takes issued keys, and this is none.
pub(crate) fn bounds(home: &Home, policy: &TopicPolicy, secret: &Secret, query: &Query<'_>) -> Result<Bounds, Refusal> {
    let window = query.window.unwrap_or(policy.window);
    let aged = query.sent_at_ms.and_then(|sent| match query.window.unwrap_or_else(|| policy.window_since(sent)) {
        Window::Ms(ms) => Some(sent.saturating_add(ms)),
        Window::Forever => None,
    });
    if policy.policies.keys == Keys::Any {
        return Ok(Bounds { first_until_ms: aged, window: query.window });
    }
    let key = query.key.as_str();
    let prefix = key.split_once(':').map_or("", |(prefix, _)| prefix);
    let expiry = IssuedKeys::new(secret, &policy.topic, policy.generation, prefix).expiry(key);
    let expiry = expiry.ok_or(Refusal::not_applied(RefusalKind::KeyNotIssued))?;
    // A used key is remembered until it could not be used for the first time any more. The home sees to that by the bound it is given; where the message's age is
    // the earlier one, the window does.
    let window = match (aged.filter(|aged| *aged < expiry), window, home.clock.cache_bound_ms()) {
        (Some(_), Window::Ms(ms), Some(now_ms)) => Some(Window::Ms(ms.max(expiry - now_ms + CLOCK_MARGIN_MS))),
        _ => query.window,
    };
    Ok(Bounds { first_until_ms: Some(aged.unwrap_or(expiry).min(expiry)), window })
}
