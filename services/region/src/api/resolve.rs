//! Lets an operator set the outcome of an unfinished claim, or allow a retry.

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::Outcome;
use dedup_store::{AdminAction, ClaimActionOutcome, ClaimActionResult, Resolution};

use super::find::find_key;
use super::finish::parse_result;
use super::force_release::{fence_differs, fence_required, not_open};
use super::ok;
use super::topic_call::{TopicCall, read_claim_call};
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::wire::parse::{check_reason, parse_claim_key, parse_fence, parse_group};
use crate::wire::{FindRequest, ResolveAs, ResolveRequest, ResolveResponse};

/// Resolve an unfinished record
///
/// Applies to a record that is `lapsed`, `in_doubt`, `released` or `exhausted`, and with `force` to one that is `in_progress` or being
/// verified. Either marks it as done with the given outcome, or lets it be claimed again from attempt 1. The previous owner gets
/// `lease-lost` on its next request. The action is recorded in the audit log.
#[utoipa::path(post, path = "/v1/topics/{topic}/records/resolve", tag = "operators",
    params(("topic" = String, Path, description = "Topic name, or `machine%2F<name>` for the claim of an event.")),
    request_body = ResolveRequest,
    responses(
        (status = 200, body = ResolveResponse),
        (status = 404, description = "`record-not-found`: the key has no unfinished record. See `state`, and `held_in_groups`."),
        (status = 409, description = "`unfinished-claims`: a lease is active. `fence-differs`: the key no longer has the `fence`. \
            `fence-required`: the key is held or running, and the request needs its `fence`."),
        (status = "4XX", description = "The request is invalid or not permitted."),
        (status = 503, description = "The home region is unavailable.")
    ))]
pub async fn resolve(request: HttpRequest, path: Path<String>, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let call = read_claim_call::<ResolveRequest>(&service, &request, payload, &path).await?;
    resolve_key(&service, &call).await.map(|body| ok(&body))
}

/// Implements [`resolve`]. The console calls it too.
pub async fn resolve_key(service: &Service, call: &TopicCall<ResolveRequest>) -> Result<ResolveResponse, Problem> {
    let TopicCall { caller, deadline, input, policy } = call;
    let store = &service.store;
    let key = parse_claim_key(&input.key, &service.limits(), policy, store.table())?;
    let group = parse_group(input.group.as_deref())?;
    let result = input.result.as_ref().map(|result| parse_result(&result.0, &service.limits())).transpose()?;
    let outcome = match input.r#as {
        ResolveAs::Succeeded => Some(Outcome::Succeeded),
        ResolveAs::Failed => Some(Outcome::Failed),
        ResolveAs::Retry => None,
    };
    let resolution = match outcome {
        Some(outcome) => Resolution::Done { outcome, result },
        None if result.is_some() => return Err(Problem::field("/result", "is not allowed when resolving as retry")),
        None => Resolution::Retry,
    };
    let reason = check_reason(&input.reason)?;
    let action = AdminAction {
        actor: caller.name(),
        reason,
        topic: &policy.topic,
        group: &group,
        fence: parse_fence(input.fence.as_deref())?,
        force: input.force,
    };
    let to_problem = |rejection| service.rejection_problem(caller, &policy.topic, rejection);
    // The claim of a state machine's event is stored in its entity's home, which the key alone may not identify.
    let key = store.admin().locate_claim(policy, key, *deadline).await.map_err(to_problem)?;
    let finished = store
        .admin()
        .resolve(&key, &resolution, &action, *deadline)
        .await
        .map_err(|rejection| service.add_home_name(to_problem(rejection), key.home()))?;
    // `decided_in` is set if a fallback home had granted the claim in place of the key's own home. `incomplete` lists the homes that did
    // not respond and may still have a claim.
    let ClaimActionResult { outcome: result, decided_in, incomplete } = finished;
    let decided_in = decided_in.map(|id| service.home_name(id));
    let incomplete = incomplete.into_iter().map(|id| service.home_name(id)).collect();
    match result {
        ClaimActionOutcome::Applied { attempt, fence, owner, replayed } => Ok(ResolveResponse {
            state: if outcome.is_some() { "done" } else { "released" },
            outcome: outcome.map(Outcome::as_str),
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
        // The key no longer has the `fence` that the request names.
        ClaimActionOutcome::Changed => Err(fence_differs()),
        ClaimActionOutcome::FenceRequired => Err(fence_required()),
        ClaimActionOutcome::Rejected { is_verifying: true } => {
            let detail = "a consumer is verifying the key, and its lease is active; wait for its result, or stop it and set force";
            Err(Problem::new(Code::UnfinishedClaims, detail).with("state", "in_doubt").with("verifying", true))
        }
        ClaimActionOutcome::Rejected { is_verifying: false } => {
            let detail = "the key's lease is active, so its work may still be running; wait for it, or stop its owner and set force";
            Err(Problem::new(Code::UnfinishedClaims, detail).with("state", "in_progress"))
        }
        ClaimActionOutcome::NotOpen { state } => {
            let detail = if state == "done" {
                "this key is completed; to run it again, forget it"
            } else {
                "this key has no unfinished record to resolve"
            };
            let problem = not_open(detail, state, incomplete);
            Err(name_holding_groups(service, call, problem).await)
        }
    }
}

/// Adds the consumer groups in which the key is held (in doubt or exhausted), because the operator probably meant one of them.
async fn name_holding_groups(service: &Service, call: &TopicCall<ResolveRequest>, mut problem: Problem) -> Problem {
    let search = FindRequest { key: call.input.key.clone(), topic: Some(call.policy.topic.to_string()), group: None };
    let matches = find_key(service, &call.caller, &search, call.deadline).await.into_iter().flat_map(|found| found.matches);
    let groups: Vec<String> = matches.filter(|found| matches!(found.state, "in_doubt" | "exhausted")).map(|found| found.group).collect();
    if groups.is_empty() {
        return problem;
    }
    let given = call.input.group.as_deref().unwrap_or("default");
    problem.detail =
        format!("this key has no unfinished record in group {given}, but it is held in group {}", groups.join(" and in group "));
    problem.with("held_in_groups", groups)
}
