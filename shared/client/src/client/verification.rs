//! `process_once_verified`, which lets the program find out whether the work of a key in doubt happened, for example by querying a payment
//! provider. A key is in doubt if an attempt may or may not have had an effect, and its topic has `on_failure: hold`.

use std::any::type_name;
use std::fmt::Display;
use std::time::Instant;

use serde_json::json;

use super::Client;
use super::once::{End, Processed, in_group};
use super::renewal::Term;
use super::send::Retry;
use crate::outcome::has_unknown_outcome;
use crate::{ClaimRequest, Decision, Failure, Grant, Refusal, ReleaseKind, Result, Settled, StoredResult, Verdict};

/// What a program has found out about the earlier attempts of a key in doubt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verified {
    /// The work happened. The key is completed with this result, and the handler does not run.
    Happened(Option<StoredResult>),
    /// The work certainly did not happen, so the handler runs.
    NotHappened,
}

impl Client {
    /// Like [`Client::process_once`], but calls `verify` if the key is in doubt, so that it needs no operator.
    /// The topic must have `on_failure: hold`.
    ///
    /// A key is verified only once [`ClaimRequest::verify_after_ms`] has passed since its last attempt or verification. Until then, and if
    /// `verify` returns an error, the key stays in doubt, and the advice is to hold the message.
    ///
    /// ```no_run
    /// # async fn find_charge(reference: &str) -> std::io::Result<Option<dedup_client::StoredResult>> { Ok(None) }
    /// # async fn charge(idempotency_key: &str) -> std::io::Result<dedup_client::StoredResult> { Ok(Default::default()) }
    /// # async fn handle(client: dedup_client::Client) {
    /// use dedup_client::{Advice, ClaimRequest, Verified};
    ///
    /// let verify = async || find_charge("order-7").await.map(|hit| hit.map_or(Verified::NotHappened, |c| Verified::Happened(Some(c))));
    /// let claim = ClaimRequest::new("eu:order-7");
    /// let processed = client.process_once_verified("payments", "billing", &claim, verify, async |_| charge("order-7").await).await;
    /// let advice = Advice::from(&processed);
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::process_once`].
    pub async fn process_once_verified<T: Into<End>, E: Display + 'static, V: Display>(
        &self,
        topic: &str,
        group: &str,
        claim: &ClaimRequest,
        verify: impl AsyncFnOnce() -> Result<Verified, V>,
        work: impl AsyncFnOnce(&Grant) -> Result<T, E>,
    ) -> Result<Processed<E>> {
        let claim = ClaimRequest { verify: true, ..in_group(claim, group)? };
        let classify = |error: &E| if has_unknown_outcome(error) { Failure::Unknown } else { Failure::Failed };
        let requested_at = Instant::now();
        let mut response = match self.lease(topic, &claim).await? {
            Decision::First(lease) => return self.run_handler(lease, topic, &claim, classify, work).await,
            Decision::Refused(Refusal::InDoubt(response)) => response,
            Decision::Refused(rejection) => return Ok(Processed::Refused(rejection)),
        };
        // An `in_doubt` response has a claim token only if the service lets this caller verify the key.
        let Some(claim_token) = response.claim_token.take() else { return Ok(Processed::Refused(Refusal::InDoubt(response))) };
        let mut grant = Grant { claim_token, answer: response };
        let term = self.confirmed_term(&grant, requested_at, claim.lease_ms).await?;
        let mut lease = self.new_lease(grant.clone(), term, &claim);
        match lease.keep(async { verify().await }).await {
            None => Ok(Processed::Lost),
            Some(Ok(Verified::Happened(result))) => self.record_outcome(lease, topic, &claim, End::Succeeded(result)).await,
            Some(Ok(Verified::NotHappened)) => match self.start_attempt(&mut grant, claim.lease_ms).await {
                Ok(term) => self.run_handler(self.new_lease(grant, term, &claim), topic, &claim, classify, work).await,
                Err(error) if error.code() == Some("lease-lost") => Ok(Processed::Lost),
                Err(error) => {
                    _ = lease.release_as(ReleaseKind::NotStarted, None).await;
                    Err(error)
                }
            },
            Some(Err(error)) => {
                let note = if self.stores_error_text { format!("{}: {error}", type_name::<V>()) } else { type_name::<V>().to_owned() };
                tracing::warn!(error = note, topic, group, key = claim.key, "the verification failed, so the key stays in doubt");
                _ = lease.release(Some(&note)).await;
                Ok(Processed::Refused(Refusal::InDoubt(grant.answer)))
            }
        }
    }

    /// Reports that the work did not happen, which turns the verification's lease into the lease of the next attempt.
    /// This fails if an operator has resolved the key, or if it has no attempts left.
    async fn start_attempt(&self, grant: &mut Grant, lease_ms: Option<u64>) -> Result<Term> {
        let request = json!({"claim_token": grant.claim_token, "lease_ms": lease_ms, "not_happened": true});
        let sent_at = Instant::now();
        let started: Settled = self.fetch_json(self.post(&["v1", "claims", "extend"], &request, Retry::Always)?).await?;
        grant.answer.verdict = Verdict::First;
        grant.answer.lease_ms_left = started.lease_ms_left;
        grant.answer.attempt = grant.answer.attempt.map(|attempt| attempt + 1);
        self.confirmed_term(grant, sent_at, lease_ms).await
    }
}
