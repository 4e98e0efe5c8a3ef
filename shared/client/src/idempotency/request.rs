//! An HTTP request that has an idempotency key or a webhook's delivery id: how to claim it, and which stored response it may receive.
//! Its caller is the sender, as the application names it. Its fingerprint is a hash that detects a key reused for a different request.

use super::earlier::EarlierKey;
use super::stored_headers::{FINGERPRINT, SCOPED, WEBHOOK_PREFIX};
use super::{Fingerprint, KeyScope, KeySource, Reason, Reply, RequestHead, Rules, credentials, encoding, key};
use crate::{Answer, ClaimRequest, Client, Refusal, Result, StoredResult};

/// A request that has a key.
#[derive(Clone, Debug)]
pub struct KeyedRequest {
    claim: ClaimRequest,
    /// The fingerprint to store with the response. The claim has it too, except for a webhook.
    fingerprint: String,
    /// The fingerprint that release 0.1.0-beta computed, if it differs.
    legacy_fingerprint: Option<String>,
    /// The key under which an earlier release would have stored this request, if it differs.
    earlier_key: Option<EarlierKey>,
    accept_encoding: String,
    pub(super) traceparent: Option<String>,
    has_caller: bool,
    is_webhook: bool,
}

impl KeyedRequest {
    /// `key` comes from [`KeySource::admit`]. Each `caller` has its own keys; without one, retries must have the same credentials.
    #[must_use]
    pub fn new(rules: &Rules, source: &KeySource, head: &RequestHead<'_>, body: &[u8], caller: Option<&str>, key: &str) -> Self {
        // A blank caller is usually a missing id that many users share, so the fingerprint must include their credentials.
        let has_caller = caller.is_some_and(|caller| !caller.trim().is_empty());
        let credentials = if has_caller { Vec::new() } else { credentials::fingerprint_line(head) };
        let fingerprint_of =
            |target, credentials, boundary| Fingerprint::authorized(head.method, target, credentials).with_body(body, boundary);
        let (target, boundary) = (head.target_without_trailing_slash(), head.multipart_boundary());
        let current = fingerprint_of(&target, &credentials, boundary);
        let (claim, fingerprint, legacy_fingerprint, earlier_key) = if source.is_webhook() {
            let key_at =
                |target| KeyScope { region: rules.region.as_deref(), caller, endpoint: Some((head.method, target)) }.stored_key(key);
            // The claim has no fingerprint. A redelivery may carry new credentials, and `mismatch` would hide whether the first finished.
            let claim = rules.claim_stored_key(key_at(head.target));
            let earlier = Some(key_at(head.path())).filter(|key| *key != claim.key).map(|key| EarlierKey::WithoutQuery { key });
            (claim, format!("{WEBHOOK_PREFIX}{}", current.finish()), None, earlier)
        } else {
            let authorization = head.header_values("authorization").next().filter(|_| caller.is_none()).unwrap_or_default();
            let differs = target != head.target || credentials != authorization || boundary.is_some();
            let legacy = differs.then(|| fingerprint_of(head.target, authorization, None).finish());
            let claim = rules.claim(caller, key, current.clone());
            let earlier = key::unescaped(&claim.key).map(|key| EarlierKey::Unescaped { key, has_credentials: !credentials.is_empty() });
            (claim, current.finish(), legacy, earlier)
        };
        Self {
            claim,
            fingerprint,
            legacy_fingerprint,
            earlier_key,
            accept_encoding: head.header_texts("accept-encoding").collect::<Vec<_>>().join(","),
            traceparent: head.header_texts("traceparent").next().map(str::to_owned),
            has_caller,
            is_webhook: source.is_webhook(),
        }
    }

    /// The claim to send.
    #[must_use]
    pub fn claim(&self) -> &ClaimRequest {
        &self.claim
    }

    /// The claim to send after a `mismatch`, in case release 0.1.0-beta recorded the request.
    #[must_use]
    pub fn legacy_claim(&self) -> Option<ClaimRequest> {
        Some(ClaimRequest { fingerprint: Some(self.legacy_fingerprint.clone()?), ..self.claim.clone() })
    }

    /// Returns the reply if an earlier release may have stored this request under another key. Call this before the claim.
    /// It calls the service only for a webhook delivery with a query, and for a key without a caller that begins like a caller's digest.
    /// For a topic that is newer than those formats, it does so once in ten seconds.
    ///
    /// # Errors
    /// The lookup failed, so the request must not run.
    pub async fn earlier_reply(&self, client: &Client, topic: &str) -> Result<Option<Reply>> {
        let Some(earlier_key) = &self.earlier_key else { return Ok(None) };
        let reply = earlier_key.reply(client, topic, &self.fingerprint).await?;
        Ok(reply.map(|reply| self.reword(encoding::negotiate(reply, &self.accept_encoding))))
    }

    /// Whether a response with this status releases the key. Check [`KeyedRequest::is_unknown_after`] first.
    #[must_use]
    pub fn is_released_by(&self, status: u16, rules: &Rules) -> bool {
        rules.releases(status) || (self.is_webhook && !(200..300).contains(&status))
    }

    /// Whether a response with this status neither completes nor releases the key. After a gateway's 502 or 504, a webhook's handler may
    /// still be running.
    #[must_use]
    pub fn is_unknown_after(&self, status: u16, rules: &Rules) -> bool {
        self.is_webhook && matches!(status, 502 | 504) && !rules.releases(status)
    }

    /// Adds the request's fingerprint to its response, so that no other request receives it.
    #[must_use]
    pub fn bind(&self, mut response: StoredResult) -> StoredResult {
        response.headers.insert(FINGERPRINT.to_owned(), self.fingerprint.clone());
        if self.has_caller || self.is_webhook || self.earlier_key.is_some() {
            response.headers.insert(SCOPED.to_owned(), "1".to_owned());
        }
        response
    }

    /// Returns the replay or error for a claim that was not granted.
    #[must_use]
    pub fn reply(&self, rejection: &Refusal) -> Reply {
        let Refusal::Duplicate(response) = rejection else { return self.reword(Reply::refused(rejection)) };
        let reply = self.reject_replay(response).unwrap_or_else(|| encoding::negotiate(Reply::refused(rejection), &self.accept_encoding));
        match reply.reason {
            // Webhook senders disable endpoints that return errors.
            Some(Reason::ANSWER_NOT_KEPT | Reason::ENCODING_NOT_ACCEPTED | Reason::KEY_REUSED) if self.is_webhook => {
                Reply::duplicate_delivery()
            }
            _ => reply,
        }
    }

    /// Makes an error response, such as one from [`Reply::undecided`], name the delivery id if this request is a webhook delivery.
    #[must_use]
    pub fn reword(&self, reply: Reply) -> Reply {
        if self.is_webhook { reply.for_webhook() } else { reply }
    }

    /// Returns an error unless the stored response is known to belong to this request.
    fn reject_replay(&self, response: &Answer) -> Option<Reply> {
        match response.result.as_ref()?.headers.get(FINGERPRINT) {
            Some(stored) => (*stored != self.fingerprint).then(Reply::key_reused),
            None if !self.is_webhook && (self.has_caller || response.fingerprint_checked == Some(true)) => None,
            None => Some(Reply::problem(Reason::ANSWER_NOT_KEPT, "the first request's credentials can no longer be compared")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(caller: &str, cookie: &str) -> KeyedRequest {
        let head = RequestHead::new("POST", "/charges", [("cookie", cookie.as_bytes()), ("authorization", b"Bearer shared")]);
        KeyedRequest::new(&Rules::new("charges"), &KeySource::default(), &head, b"{}", Some(caller), "k")
    }

    #[test]
    fn users_with_a_blank_caller_do_not_share_responses() {
        let named = request("customer-1", "session=a").claim.fingerprint;
        assert_eq!(named, request("customer-1", "session=b").claim.fingerprint);
        for blank in ["", " "] {
            let (first, other) = (request(blank, "session=a"), request(blank, "session=b"));
            assert_ne!(first.claim.fingerprint, other.claim.fingerprint);
            assert_eq!(first.legacy_fingerprint, named, "records of 0.1.0-beta must still replay");
        }
    }
}
