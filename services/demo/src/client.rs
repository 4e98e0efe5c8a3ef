//! A client for one service instance, which reduces responses to the fields that the demo counts.

use std::time::Duration;

use dedup_client::{
    Answer as WireResponse, Batch, BatchItem, Certainty, CheckRequest, ClaimRequest, Client, Entity, Error, Event, EventAnswer, Outcome,
    Problem, StoredResult,
};

use crate::topics::Topic;

/// The storage tier that had the verdict: the instance's memory, Redis, rows in Postgres, or an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    Local,
    Hot,
    Warm,
    Cold,
}

/// The details of a `first` verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    pub attempt: u32,
    pub fence: Option<String>,
    /// `None` for a check.
    pub claim_token: Option<String>,
}

/// The verdicts that the demo's topics can return. `replayed` marks a `first` that is repeated for a retry with the same request id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    First { replayed: bool, grant: Grant },
    Duplicate,
    InProgress { retry_after: Duration },
}

/// The response to a check or claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    pub verdict: Verdict,
    pub tier: Option<Tier>,
    /// Whether another region's home decided in place of the key's own, so that the verdict may be wrong.
    pub provisional: bool,
}

/// The error for a request that got no verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undecided {
    /// The delay before a retry with the same request id, or `None` if a retry cannot succeed.
    pub retry_after: Option<Duration>,
    /// The error message to display.
    pub why: String,
}

/// The result of completing a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Completion {
    Done,
    /// The lease expired, and another worker took over.
    LeaseLost,
}

const RETRY_DELAY: Duration = Duration::from_millis(100);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A consumer's connection to one instance.
#[derive(Debug, Clone)]
pub struct InstanceClient(Client);

impl InstanceClient {
    pub fn new(url: &str) -> anyhow::Result<Self> {
        // The consumers retry on their own, so that every retry is counted.
        Ok(Self(Client::new(url)?.with_timeout(CALL_TIMEOUT).with_retries(0)))
    }

    pub async fn check(&self, topic: Topic, key: &str, request_id: &str) -> Result<Response, Undecided> {
        let request = CheckRequest { request_id: Some(request_id.into()), ..CheckRequest::new(key) };
        from_wire(self.0.check(topic.name(), &request).await?.answer())
    }

    /// Checks a batch of (key, request id) pairs. The results are in the same order.
    pub async fn check_batch(&self, topic: Topic, items: &[(String, String)]) -> Result<Vec<Result<Response, Undecided>>, Undecided> {
        let request = |(key, id): &(String, String)| CheckRequest { request_id: Some(id.clone()), ..CheckRequest::new(key.as_str()) };
        let batch = Batch::new(items.iter().map(request).collect());
        let responses = self.0.check_batch(topic.name(), &batch).await?.results;
        if responses.len() != items.len() {
            return Err(Undecided::permanent(format!("the response has {} results for {} items", responses.len(), items.len())));
        }
        Ok(responses.iter().map(item).collect())
    }

    pub async fn claim(&self, topic: Topic, key: &str, request_id: &str, lease: Duration) -> Result<Response, Undecided> {
        let lease_ms = u64::try_from(lease.as_millis()).ok();
        let request = ClaimRequest { request_id: Some(request_id.into()), lease_ms, ..ClaimRequest::new(key) };
        from_wire(self.0.claim(topic.name(), &request).await?.answer())
    }

    pub async fn event(&self, machine: &str, event: &Event) -> Result<EventAnswer, Undecided> {
        Ok(self.0.event(machine, event).await?)
    }

    pub async fn entity(&self, machine: &str, name: &str) -> Result<Entity, Undecided> {
        Ok(self.0.lookup_entity(machine, name).await?)
    }

    pub async fn complete(&self, claim_token: &str, result_json: &str) -> Result<Completion, Undecided> {
        let result = StoredResult { status: Some(201), ..StoredResult::from_bytes("application/json", result_json.as_bytes()) };
        match self.0.complete(claim_token, Outcome::Succeeded, Some(result)).await {
            Ok(_) => Ok(Completion::Done),
            Err(error) if error.code() == Some("lease-lost") => Ok(Completion::LeaseLost),
            Err(error) => Err(error.into()),
        }
    }
}

impl Undecided {
    fn permanent(why: String) -> Self {
        Self { retry_after: None, why }
    }
}

impl From<Error> for Undecided {
    fn from(error: Error) -> Self {
        match &error {
            Error::Problem(problem) => problem.as_ref().into(),
            Error::Http(_) => Self { retry_after: Some(RETRY_DELAY), why: error.to_string() },
            Error::Decode(_) | Error::Argument(_) => Self::permanent(error.to_string()),
        }
    }
}

impl From<&Problem> for Undecided {
    fn from(problem: &Problem) -> Self {
        // A batch item has no status of its own. It has `applied` only if it could not be decided, which is worth a retry.
        let may_retry = problem.may_retry() || (problem.status == 0 && problem.applied.is_some());
        let after = problem.retry_after_ms.map_or(RETRY_DELAY, Duration::from_millis);
        Self { retry_after: may_retry.then_some(after), why: format!("{} {}", problem.status, problem.code) }
    }
}

fn item(item: &BatchItem) -> Result<Response, Undecided> {
    from_wire(item.as_result()?)
}

fn from_wire(wire: &WireResponse) -> Result<Response, Undecided> {
    use dedup_client::{Tier as WireTier, Verdict as WireVerdict};
    let verdict = match &wire.verdict {
        WireVerdict::First => Verdict::First { replayed: wire.replayed, grant: grant(wire) },
        WireVerdict::Duplicate => Verdict::Duplicate,
        WireVerdict::InProgress => Verdict::InProgress { retry_after: wire.retry_after_ms.map_or(RETRY_DELAY, Duration::from_millis) },
        other => return Err(Undecided::permanent(format!("unexpected verdict {other}"))),
    };
    let tier = match wire.tier {
        Some(WireTier::Local) => Some(Tier::Local),
        Some(WireTier::Hot) => Some(Tier::Hot),
        Some(WireTier::Warm) => Some(Tier::Warm),
        Some(WireTier::Cold) => Some(Tier::Cold),
        Some(WireTier::Other(_)) | None => None,
    };
    Ok(Response { verdict, tier, provisional: wire.certainty == Some(Certainty::Provisional) })
}

/// Reads the details of a `first` verdict. A check has only one attempt, so its response may omit the number.
fn grant(wire: &WireResponse) -> Grant {
    Grant {
        attempt: wire.attempt.and_then(|n| u32::try_from(n).ok()).unwrap_or(1),
        fence: wire.fence.clone(),
        claim_token: wire.claim_token.clone(),
    }
}
