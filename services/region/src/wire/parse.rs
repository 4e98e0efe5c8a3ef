//! Converts the JSON bodies of requests to domain types. Each field is validated once, and each error names its field.

mod events;

use dedup_core::{Fingerprint, Group, HomeTable, Key, KeyError, Limits, RequestId, TextError, TopicPolicy, Window, check_free_text};
use dedup_store::{Request, RequestIdentity, Store};

pub use self::events::{EventParser, unknown_event};
use crate::http::problem::{Code, Problem};
use crate::wire::{CheckItem, ClaimItem, Text, TimestampValue, WindowValue};

/// The largest allowed `wait_ms`.
const WAIT_MS_MAX: u64 = 30_000;
/// The wait before a consumer may verify a key in doubt, that is, ask its provider whether the work happened. By then, a timed-out call
/// of the last attempt has reached the provider or been dropped.
const VERIFY_AFTER_MS_DEFAULT: u64 = 120_000;
const VERIFY_AFTER_MS_MAX: i64 = 86_400_000;

/// Parses the checks or claims of one HTTP request.
pub struct Parser<'a> {
    pub store: &'a Store,
    pub limits: Limits,
    pub policy: &'a TopicPolicy,
    /// The key from the `Idempotency-Key` header.
    pub header_key: Option<&'a str>,
    /// The batch's default group.
    pub group: Option<&'a str>,
    /// The batch's default window.
    pub window: Option<WindowValue>,
}

impl Parser<'_> {
    /// Parses a check.
    pub fn check<'i>(&'i self, item: &'i CheckItem<'i>) -> Result<Request<'i>, Problem> {
        let fields = CommonFields { key: &item.key, group: &item.group, request_id: &item.request_id, fingerprint: &item.fingerprint };
        self.common(false, fields, item.window_ms, item.sent_at)
    }

    /// Parses a claim. `wait_ms` is only validated, because the handler does the waiting.
    pub fn claim<'i>(&'i self, item: &'i ClaimItem<'i>) -> Result<Request<'i>, Problem> {
        let fields = CommonFields { key: &item.key, group: &item.group, request_id: &item.request_id, fingerprint: &item.fingerprint };
        let mut request = self.common(true, fields, item.window_ms, item.sent_at)?;
        if let Some(owner) = &item.owner {
            self.owner(owner)?;
            request.owner = Some(owner.to_string()).filter(|o| !o.is_empty());
        }
        request.lease_ms = item.lease_ms.map(|ms| self.lease(ms)).transpose()?;
        if item.wait_ms.is_some_and(|ms| ms > WAIT_MS_MAX) {
            return Err(Problem::range("/wait_ms", 0, WAIT_MS_MAX as i64));
        }
        Ok(request)
    }

    /// Returns how long to wait after a key's last attempt before verifying it, or `None` if the claim does not offer to verify.
    pub fn verify_after_ms(&self, item: &ClaimItem<'_>) -> Result<Option<i64>, Problem> {
        if item.verify != Some(true) {
            return item.verify_after_ms.map_or(Ok(None), |_| Err(Problem::field("/verify_after_ms", "requires verify")));
        }
        if !self.policy.rules().hold {
            let detail = format_args!("requires on_failure: hold, because topic {} never has a key in doubt", self.policy.topic);
            return Err(Problem::field("/verify", detail));
        }
        let after_ms = i64::try_from(item.verify_after_ms.unwrap_or(VERIFY_AFTER_MS_DEFAULT)).ok().filter(|ms| *ms <= VERIFY_AFTER_MS_MAX);
        after_ms.map(Some).ok_or_else(|| Problem::range("/verify_after_ms", 0, VERIFY_AFTER_MS_MAX))
    }

    /// Validates an owner's name.
    pub fn owner(&self, owner: &str) -> Result<(), Problem> {
        check_free_text(owner, self.limits.owner_bytes).map_err(|e| text_problem("/owner", &e))
    }

    /// Validates a lease against the limits of the service and the topic.
    pub fn lease(&self, ms: u64) -> Result<i64, Problem> {
        lease(ms, self.limits.lease_ms_min, self.limits.lease_ms_max.min(self.policy.lease_max_ms))
    }

    fn common<'i>(
        &'i self,
        claim: bool,
        fields: CommonFields<'i>,
        window: Option<WindowValue>,
        sent_at: Option<TimestampValue>,
    ) -> Result<Request<'i>, Problem> {
        let key = match (fields.key.as_deref(), self.header_key) {
            (Some(body), Some(header)) if body != header => {
                return Err(Problem::field("/key", "differs from the Idempotency-Key header"));
            }
            (Some(key), _) | (None, Some(key)) => key,
            (None, None) => return Err(Problem::field("/key", "is missing")),
        };
        let key = parse_key(key, &self.limits, self.policy, self.store.table())?;
        let group = parse_group(fields.group.as_deref().or(self.group))?;
        let secret = self.store.secret();
        let request = match fields.request_id.as_deref() {
            Some(text) => {
                let id = RequestId::parse(text, self.limits.request_id_bytes).map_err(|e| text_problem("/request_id", &e))?;
                let hash = id.hash(secret);
                RequestIdentity::Given(id, hash)
            }
            None => RequestIdentity::Generated(rand::random()),
        };
        let fingerprint = fields.fingerprint.as_deref().map(|f| Fingerprint::parse(f, secret)).transpose();
        let fingerprint = fingerprint.map_err(|e| text_problem("/fingerprint", &e))?;
        let window = window.or(self.window).map(|w| parse_window(w, &self.limits)).transpose()?;
        let sent_at_ms = sent_at.map(|at| at.checked_ms("/sent_at")).transpose()?;
        Ok(Request { claim, group, key, request, fingerprint, window, lease_ms: None, owner: None, sent_at_ms })
    }
}

/// The string fields that checks and claims share.
struct CommonFields<'i> {
    key: &'i Option<Text<'i>>,
    group: &'i Option<Text<'i>>,
    request_id: &'i Option<Text<'i>>,
    fingerprint: &'i Option<Text<'i>>,
}

/// Validates a lease against a range.
pub fn lease(ms: u64, min: i64, max: i64) -> Result<i64, Problem> {
    let max = max.max(min);
    i64::try_from(ms).ok().filter(|ms| (min..=max).contains(ms)).ok_or_else(|| Problem::range("/lease_ms", min, max))
}

/// Validates the time allowed for the first use of a key that the service has issued. It has the same limits as a window.
pub fn token_lifetime(pointer: &str, ms: u64, limits: &Limits) -> Result<i64, Problem> {
    let (min, max) = (limits.window_ms_min, limits.window_ms_max);
    i64::try_from(ms).ok().filter(|ms| (min..=max).contains(ms)).ok_or_else(|| Problem::range(pointer, min, max))
}

/// Parses a key and determines its home.
pub fn parse_key<'a>(text: &'a str, limits: &Limits, policy: &TopicPolicy, homes: &HomeTable) -> Result<Key<'a>, Problem> {
    Key::route(text, limits.key_bytes, policy.routing(), homes).map_err(|e| key_problem(&e))
}

/// Parses a key from the list of open claims. For a state machine's event it is `<entity>#<event id>`, which can exceed the usual limit.
pub fn parse_claim_key<'a>(text: &'a str, limits: &Limits, policy: &TopicPolicy, homes: &HomeTable) -> Result<Key<'a>, Problem> {
    const EVENT_ID_BYTES_MAX: usize = 256;
    let extra = if policy.topic.machine().is_some() { 1 + EVENT_ID_BYTES_MAX } else { 0 };
    parse_key(text, &Limits { key_bytes: limits.key_bytes + extra, ..*limits }, policy, homes)
}

/// Parses a group, which is `default` if absent.
pub fn parse_group(group: Option<&str>) -> Result<Group<'_>, Problem> {
    group.map_or_else(|| Ok(Group::default()), |g| Group::parse(g).map_err(|e| text_problem("/group", &e)))
}

/// Validates the reason for an operator's action. It goes into the audit log, so it must not be blank.
pub fn check_reason(text: &str) -> Result<&str, Problem> {
    const BYTES_MAX: usize = 1024;
    if text.trim().is_empty() {
        return Err(Problem::field("/reason", "must not be empty"));
    }
    check_free_text(text, BYTES_MAX).map_err(|e| text_problem("/reason", &e))?;
    Ok(text)
}

/// Parses the `fence` (fencing token) with which an operator limits an action to the record that they have looked up.
pub fn parse_fence(text: Option<&str>) -> Result<Option<dedup_core::Fence>, Problem> {
    text.map(dedup_core::Fence::parse).transpose().map_err(|error| Problem::field("/fence", error))
}

/// Validates a window against the limits.
pub fn parse_window(window: WindowValue, limits: &Limits) -> Result<Window, Problem> {
    match window {
        WindowValue::Forever => Ok(Window::Forever),
        WindowValue::Ms(ms) if ms < 0 => Err(Problem::range("/window_ms", limits.window_ms_min, limits.window_ms_max)),
        WindowValue::Ms(ms) => Window::from_ms(ms, limits.window_ms_min, limits.window_ms_max).map_err(|e| {
            let problem = Problem::new(Code::InvalidWindow, format!("window_ms {e}")).with("pointer", "/window_ms");
            problem.with("min", e.min_ms).with("max", e.max_ms)
        }),
    }
}

/// Returns the problem for an invalid string field.
pub fn text_problem(pointer: &str, error: &TextError) -> Problem {
    let problem = Problem::field(pointer, error);
    if let TextError::TooLong { max, .. } = error { problem.with("max", *max) } else { problem }
}

/// Returns the problem for an invalid key.
pub fn key_problem(error: &KeyError) -> Problem {
    match error {
        KeyError::UnknownPrefix(route) => {
            let known: Vec<&str> = route.known.split(", ").collect();
            let detail = format!("key: {route}; start the key with one of them, or use a topic with a pinned_region");
            Problem::new(Code::UnknownRegion, detail).with("pointer", "/key").with("known", known)
        }
        KeyError::AmbiguousPrefix { known, .. } => {
            let known: Vec<&str> = known.split(", ").collect();
            Problem::new(Code::UnknownRegion, format!("key {error}")).with("pointer", "/key").with("known", known)
        }
        KeyError::TooLong { max, .. } => Problem::field("/key", error).with("max", *max),
        _ => Problem::field("/key", error),
    }
}

/// Parses an `Idempotency-Key` header: a raw key, or an RFC 8941 string, whose parameters are ignored.
pub fn header_key(value: &str) -> Result<String, Problem> {
    // Key errors point to `/key`, whether the key came in the header or the body.
    let bad = || Problem::new(Code::InvalidField, "the Idempotency-Key header is not a valid quoted string").with("pointer", "/key");
    let Some(inner) = value.strip_prefix('"') else { return Ok(value.to_owned()) };
    let mut key = String::with_capacity(inner.len());
    let mut chars = inner.chars();
    loop {
        match chars.next().ok_or_else(bad)? {
            '\\' => match chars.next() {
                Some(c @ ('"' | '\\')) => key.push(c),
                _ => return Err(bad()),
            },
            '"' => break,
            c => key.push(c),
        }
    }
    let parameters = chars.as_str().trim_start();
    if parameters.is_empty() || parameters.starts_with(';') { Ok(key) } else { Err(bad()) }
}

#[cfg(test)]
mod tests {
    use super::header_key;

    #[test]
    fn raw_and_quoted_forms_of_the_header_are_equal() {
        assert_eq!(header_key("eu:a").expect("raw"), "eu:a");
        assert_eq!(header_key("\"eu:a\"").expect("quoted"), "eu:a");
        assert_eq!(header_key(r#""eu:\"a\\""#).expect("escaped"), "eu:\"a\\");
        for parameters in ["\"eu:a\";p=1", "\"eu:a\" ; p=\"x\";q", "\"eu:a\" "] {
            assert_eq!(header_key(parameters).expect("parameters are ignored"), "eu:a", "{parameters}");
        }
        for bad in ["\"eu:a", "\"a\"b\"", "\"", "\"a\" p=1", r#""a\x""#] {
            assert!(header_key(bad).is_err(), "{bad}");
        }
    }
}
