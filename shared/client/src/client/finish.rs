//! Calls that complete, release or extend a claim.

use serde::Serialize;

use super::send::Retry;
use super::{Client, response_check};
use crate::{Batch, BatchAnswer, CompleteRequest, ExtendRequest, Outcome, ReleaseKind, ReleaseRequest, Result, Settled, StoredResult};

/// The service's default limit on a note, the text that a release leaves for the next attempt.
const NOTE_BYTES_MAX: usize = 4096;

impl Client {
    /// Completes a claim and stores its outcome and result. Repeating the call with the same outcome and result also succeeds.
    ///
    /// # Errors
    /// Code `lease-lost` after a takeover, or `already-completed` if the claim was completed with another outcome or result; see
    /// [`crate::Error`].
    pub async fn complete(&self, claim_token: &str, outcome: Outcome, result: Option<StoredResult>) -> Result<Settled> {
        let request = CompleteRequest { claim_token: claim_token.to_owned(), outcome, result };
        self.fetch_json(self.post(&["v1", "claims", "complete"], &request, Retry::Always)?).await
    }

    /// Completes several claims in one call.
    ///
    /// # Errors
    /// Fails only if the whole call fails. An error for a single item is returned at that item's position in the results.
    pub async fn complete_batch(&self, items: Vec<CompleteRequest>) -> Result<BatchAnswer<Settled>> {
        self.post_claim_batch("complete", items).await
    }

    /// Releases a claim after a failure. The topic's `on_failure` decides whether it is retried. The next attempt receives the note,
    /// cut to 4 KiB and with spaces in place of control characters.
    ///
    /// # Errors
    /// Code `lease-lost` if the claim is no longer held. This includes a retry of a successful release after another worker has claimed the
    /// key. See [`crate::Error`].
    pub async fn release(&self, claim_token: &str, note: Option<&str>) -> Result<Settled> {
        self.release_as(claim_token, ReleaseKind::Failed, note).await
    }

    /// Like [`Client::release`], but `kind` reports whether the handler ran or had an effect.
    ///
    /// # Errors
    /// As [`Client::release`].
    pub async fn release_as(&self, claim_token: &str, kind: ReleaseKind, note: Option<&str>) -> Result<Settled> {
        // A new field of `ReleaseRequest` would break callers that list every field.
        #[derive(Serialize)]
        struct Body {
            #[serde(flatten)]
            request: ReleaseRequest,
            #[serde(skip_serializing_if = "Option::is_none")]
            kind: Option<ReleaseKind>,
        }
        let request = ReleaseRequest { claim_token: claim_token.to_owned(), note: note.and_then(clean_note) };
        let body = Body { request, kind: (kind != ReleaseKind::Failed).then_some(kind) };
        self.fetch_json(self.post(&["v1", "claims", "release"], &body, Retry::Always)?).await
    }

    /// Releases several claims in one call.
    ///
    /// # Errors
    /// Fails only if the whole call fails. An error for a single item is returned at that item's position in the results.
    pub async fn release_batch(&self, items: Vec<ReleaseRequest>) -> Result<BatchAnswer<Settled>> {
        let items = items.into_iter().map(|item| ReleaseRequest { note: item.note.as_deref().and_then(clean_note), ..item }).collect();
        self.post_claim_batch("release", items).await
    }

    /// Extends a lease so that it expires `lease_ms` milliseconds from now. `None` uses the topic's lease.
    ///
    /// # Errors
    /// Code `lease-lost` if the claim is no longer held, in which case the work must stop; see [`crate::Error`].
    pub async fn extend(&self, claim_token: &str, lease_ms: Option<u64>, note: Option<&str>) -> Result<Settled> {
        let request = ExtendRequest { claim_token: claim_token.to_owned(), lease_ms, note: note.map(str::to_owned) };
        self.fetch_json(self.post(&["v1", "claims", "extend"], &request, Retry::Always)?).await
    }

    /// Extends several leases in one call.
    ///
    /// # Errors
    /// Fails only if the whole call fails. An error for a single item is returned at that item's position in the results.
    pub async fn extend_batch(&self, items: Vec<ExtendRequest>) -> Result<BatchAnswer<Settled>> {
        self.post_claim_batch("extend", items).await
    }

    async fn post_claim_batch<T: Serialize>(&self, action: &str, items: Vec<T>) -> Result<BatchAnswer<Settled>> {
        let count = items.len();
        let call = self.post(&["v1", "claims", action, "batch"], &Batch::new(items), Retry::Always)?;
        response_check::length(count, self.fetch_json(call).await?)
    }
}

/// Turns any error text into a note that the service accepts.
fn clean_note(text: &str) -> Option<String> {
    let note = text[..text.floor_char_boundary(NOTE_BYTES_MAX)].replace(char::is_control, " ");
    (!note.trim().is_empty()).then_some(note)
}
