//! Forgets one key: deletes it from its home and all caches, so that its next request gets `first` again.

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use dedup_store::{AdminAction, ForgetOutcome, OpenState, TopicsError};

use super::bulk::invalidation_status;
use super::find::find_key;
use super::force_release::{fence_differs, fence_required};
use super::ok;
use super::topic_call::{TopicCall, read_call};
use super::topics::topics_problem;
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::wire::parse::{check_reason, parse_fence, parse_group, parse_key};
use crate::wire::{FindRequest, ForgetRequest, ForgetResponse};

/// Forget a key
///
/// Removes the key from its home region and invalidates it in the caches of every region. A key that is in progress, in doubt or
/// exhausted needs `force` and its `fence`. The action is recorded in the audit log.
#[utoipa::path(post, path = "/v1/topics/{topic}/records/forget", tag = "records",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = ForgetRequest,
    responses(
        (status = 200, body = ForgetResponse),
        (status = 404, description = "`record-not-found`: the request names no group, and only other groups have the key. \
            `group-not-found`: the group has not used the topic."),
        (status = 409, description = "`unfinished-claims`: the key needs `force`. `fence-required`: it also needs `fence`. \
            `fence-differs`: it no longer has the `fence`."),
        (status = 503, description = "The home region is unavailable.")
    ))]
pub async fn forget(request: HttpRequest, path: Path<String>, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let call = read_call::<ForgetRequest>(&service, &request, payload, &path, Role::Operate).await?;
    forget_key(&service, &call).await.map(|body| ok(&body))
}

/// Implements [`forget`]. The console calls it too.
pub async fn forget_key(service: &Service, call: &TopicCall<ForgetRequest>) -> Result<ForgetResponse, Problem> {
    let TopicCall { caller, deadline, input, policy } = call;
    let store = &service.store;
    let key = parse_key(&input.key, &service.limits(), policy, store.table())?;
    let group = parse_group(input.group.as_deref())?;
    let (reason, fence) = (check_reason(&input.reason)?, parse_fence(input.fence.as_deref())?);
    let action = AdminAction { actor: caller.name(), reason, topic: &policy.topic, group: &group, fence, force: input.force };
    let forgotten = store.admin().forget(&key, &action, input.dry_run, *deadline).await;
    let forgotten =
        forgotten.map_err(|rejection| service.add_home_name(service.rejection_problem(caller, &policy.topic, rejection), key.home()))?;
    match forgotten.outcome {
        ForgetOutcome::Removed | ForgetOutcome::Replayed => {}
        ForgetOutcome::Absent => check_group(service, call).await?,
        ForgetOutcome::Changed => return Err(fence_differs()),
        ForgetOutcome::FenceRequired => return Err(fence_required()),
        ForgetOutcome::Unfinished(state) => return Err(unfinished(state)),
    }
    // `unheard` lists the instances that are out of contact and may still have the key cached.
    let (regions, unheard) = invalidation_status(forgotten.regions);
    let (removed, replayed) = (forgotten.outcome != ForgetOutcome::Absent, forgotten.outcome == ForgetOutcome::Replayed);
    Ok(ForgetResponse { removed, replayed, regions, unheard })
}

fn unfinished(state: OpenState) -> Problem {
    let remedy = if state == OpenState::InProgress { "let it finish" } else { "resolve it" };
    let detail =
        format!("the key is {}, so forgetting it could repeat its work; {remedy} first, or set force and set fence", state.as_str());
    Problem::new(Code::UnfinishedClaims, detail).with("state", state.as_str())
}

/// Fails if the key has no record because the request has omitted or misspelled its group.
async fn check_group(service: &Service, call: &TopicCall<ForgetRequest>) -> Result<(), Problem> {
    let TopicCall { caller, deadline, input, policy } = call;
    if let Some(group) = &input.group {
        return match service.store.admin().require_group(&policy.topic, group, *deadline).await {
            Err(error @ TopicsError::GroupNotFound(_)) => Err(topics_problem(&error)),
            _ => Ok(()),
        };
    }
    let search = FindRequest { key: input.key.clone(), topic: Some(policy.topic.to_string()), group: None };
    let matches = find_key(service, caller, &search, *deadline).await?.matches.into_iter();
    let groups: Vec<String> =
        matches.filter(|found| found.state != "expired" && found.group != "default").map(|found| found.group).collect();
    if groups.is_empty() {
        return Ok(());
    }
    let detail = format!("this key has no record in group default, but it has one in group {}", groups.join(" and in group "));
    Err(Problem::new(Code::RecordNotFound, detail).with("state", "absent").with("groups", groups))
}
