//! Lets an operator release a claim that a consumer owns.

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::OnFailure;
use dedup_store::{AdminAction, ClaimActionOutcome, ClaimActionResult};

use super::ok;
use super::topic_call::{TopicCall, read_claim_call};
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::wire::parse::{check_reason, parse_claim_key, parse_fence, parse_group};
use crate::wire::{ForceReleaseRequest, ForceReleaseResponse};

/// Force-release a claim
///
/// Releases an open claim regardless of its owner, unless it is in doubt. The next claim in any region gets `first`, but
/// under `on_failure: hold` the key is in doubt instead. Make sure that the owner has stopped working: it only finds out on its next
/// request, which fails with `lease-lost`. The action is recorded in the audit log.
#[utoipa::path(post, path = "/v1/topics/{topic}/records/force-release", tag = "operators",
    params(("topic" = String, Path, description = "Topic name, or `machine%2F<name>` for the claim of an event.")),
    request_body = ForceReleaseRequest,
    responses(
        (status = 200, body = ForceReleaseResponse),
        (status = 404, description = "`record-not-found`: the key has no open claim. See `state`."),
        (status = 409, description = "`unfinished-claims`: the key is in doubt. `fence-differs`: it no longer has the `fence`."),
        (status = "4XX", description = "The request is invalid or not permitted."),
        (status = 503, description = "The home region is unavailable.")
    ))]
pub async fn force_release(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let call = read_claim_call::<ForceReleaseRequest>(&service, &request, payload, &path).await?;
    force_release_key(&service, &call).await.map(|body| ok(&body))
}

/// Returns the problem for a key without an open claim. A fallback home can grant a claim in place of the key's own home, so `incomplete`
/// lists the homes that did not respond and may still have one.
pub(super) fn not_open(detail: &'static str, state: String, incomplete: Vec<String>) -> Problem {
    let problem = Problem::new(Code::RecordNotFound, detail).with("state", state);
    if incomplete.is_empty() { problem } else { problem.with("incomplete", incomplete) }
}

/// Returns the problem for an operator's request whose `fence` is outdated. The fence changes with each new owner of the key.
pub(super) fn fence_differs() -> Problem {
    Problem::new(Code::FenceDiffers, "the key has changed since it had this fence, so nothing was done; look it up again")
        .with("pointer", "/fence")
}

/// Returns the problem for an operator's request that could free held or running work, and names no attempt.
pub(super) fn fence_required() -> Problem {
    let detail = "the key is held or running, so nothing was done; look it up or list it, check that attempt's work, and set fence";
    Problem::new(Code::FenceRequired, detail).with("pointer", "/fence")
}

/// Implements [`force_release`]. The console calls it too.
pub async fn force_release_key(service: &Service, call: &TopicCall<ForceReleaseRequest>) -> Result<ForceReleaseResponse, Problem> {
    let TopicCall { caller, deadline, input, policy } = call;
    let store = &service.store;
    let key = parse_claim_key(&input.key, &service.limits(), policy, store.table())?;
    let group = parse_group(input.group.as_deref())?;
    let reason = check_reason(&input.reason)?;
    let action = AdminAction {
        actor: caller.name(),
        reason,
        topic: &policy.topic,
        group: &group,
        fence: parse_fence(input.fence.as_deref())?,
        force: false,
    };
    let to_problem = |rejection| service.rejection_problem(caller, &policy.topic, rejection);
    // The claim of a state machine's event is stored in its entity's home, which the key alone may not identify.
    let key = store.admin().locate_claim(policy, key, *deadline).await.map_err(to_problem)?;
    let finished = store
        .admin()
        .force_release(&key, &action, *deadline)
        .await
        .map_err(|rejection| service.add_home_name(to_problem(rejection), key.home()))?;
    // `decided_in` is set if a fallback home had granted the claim in place of the key's own home.
    let ClaimActionResult { outcome, decided_in, incomplete } = finished;
    let decided_in = decided_in.map(|id| service.home_name(id));
    let incomplete = incomplete.into_iter().map(|id| service.home_name(id)).collect();
    match outcome {
        ClaimActionOutcome::Applied { attempt, fence, owner, replayed } => Ok(ForceReleaseResponse {
            state: if policy.policies.on_failure == OnFailure::Hold { "in_doubt" } else { "released" },
            key: key.as_str().to_owned(),
            group: group.as_str().to_owned(),
            home_region: service.home_name(key.home()),
            attempt,
            fence: fence.to_string(),
            owner,
            decided_in,
            incomplete,
            replayed,
        }),
        ClaimActionOutcome::Changed => Err(fence_differs()),
        ClaimActionOutcome::FenceRequired => Err(fence_required()),
        ClaimActionOutcome::Rejected { .. } => {
            let detail = "the key is in doubt; find out whether its work was done, and resolve it";
            Err(Problem::new(Code::UnfinishedClaims, detail).with("state", "in_doubt"))
        }
        ClaimActionOutcome::NotOpen { state } => Err(not_open("this key has no open claim", state, incomplete)),
    }
}
