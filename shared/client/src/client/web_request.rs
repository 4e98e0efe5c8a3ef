//! Short deadlines for the calls that the `Idempotency-Key` middleware makes while an application's HTTP request waits, so that an outage
//! of the service cannot occupy the application's workers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Client;
use crate::{Advice, ClaimRequest, Decision, Lease, Refusal, Result};

/// These deadlines leave time to send the 503 within five seconds and one second respectively.
const NORMAL_DEADLINE: Duration = Duration::from_millis(4_500);
const KNOWN_OUTAGE_DEADLINE: Duration = Duration::from_millis(800);

impl Client {
    /// Returns a client with a short deadline, unless the program has set one.
    pub(crate) fn for_web_request(&self) -> Self {
        let limit = if self.is_unavailable.load(Ordering::Relaxed) { KNOWN_OUTAGE_DEADLINE } else { NORMAL_DEADLINE };
        self.with_default_deadline(limit)
    }

    /// Returns `result` unchanged. After a temporary failure, later calls get the shorter deadline, until any call succeeds.
    pub(crate) fn note_outage<T>(&self, result: Result<T>) -> Result<T> {
        if result.as_ref().is_err_and(|error| matches!(error.advice(), Advice::Hold(_))) {
            self.is_unavailable.store(true, Ordering::Relaxed);
        }
        result
    }

    /// Like [`Client::lease`], with a short deadline for the claim. The lease keeps this client's deadline.
    pub(crate) async fn lease_for_web_request(&self, topic: &str, claim: &ClaimRequest) -> Result<Decision<Lease>> {
        // Claim without `wait_ms` first, because it is added to the deadline, and would also be spent on a service that hangs.
        let without_wait = ClaimRequest { wait_ms: None, ..claim.clone() };
        let mut decision = self.for_web_request().claim_confirmed(topic, &without_wait).await;
        if claim.wait_ms.is_some() && matches!(decision, Ok(Decision::Refused(Refusal::InProgress(_)))) {
            decision = self.for_web_request().claim_confirmed(topic, claim).await;
        }
        self.note_outage(decision).map(|decision| self.wrap_grant_in_lease(decision, claim))
    }
}
