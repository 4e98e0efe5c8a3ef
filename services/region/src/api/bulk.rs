//! Forgets keys in bulk: a whole topic or group, or the keys first seen in a time range.
//! To forget a key is to delete it, so that its next request gets `first` again.

use std::collections::BTreeMap;

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use dedup_store::{ForgetAll, JobSpec, JobStarted, JobView, RegionProgress};
use uuid::Uuid;

use super::topic_call::{TopicCall, read_call};
use super::topics::{status_by_home, topics_problem};
use super::{json, ok};
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::wire::parse::{check_reason, parse_group};
use crate::wire::{
    ForgetAllRequest, ForgetAllResponse, ForgetJobRequest, ForgetJobResponse, JobProgress, JobResponse, UnfinishedCounts, time_text,
};

/// Builds the response fields that report the invalidation of caches. `regions` says whether each region's connected instances have applied
/// the forget. `unheard` lists the instances that are out of contact and may still return `duplicate` from their caches.
pub fn invalidation_status(regions: Vec<RegionProgress>) -> (BTreeMap<String, &'static str>, BTreeMap<String, Vec<String>>) {
    let (mut states, mut unheard) = (BTreeMap::new(), BTreeMap::new());
    for progress in regions {
        states.insert(progress.region.clone(), if progress.done { "done" } else { "pending" });
        if !progress.unheard.is_empty() {
            unheard.insert(progress.region, progress.unheard);
        }
    }
    (states, unheard)
}

/// Forget all keys of a topic or consumer group
///
/// Forgets the keys in one step, in every home region and cache. It fails while a home region is unreachable, and while claims are
/// in progress, in doubt or exhausted, unless `free_unfinished` covers them. The action is recorded in the audit log.
#[utoipa::path(post, path = "/v1/topics/{topic}/records/forget-all", tag = "records",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = ForgetAllRequest,
    responses(
        (status = 200, body = ForgetAllResponse, description = "Applied in all home regions."),
        (status = 202, body = ForgetAllResponse, description = "Applied in some home regions. The service keeps retrying the others."),
        (status = 404, description = "`group-not-found`: the group has not used the topic."),
        (status = 409, description = "`unfinished-claims`: the request would free more claims than `free_unfinished`."),
        (status = 503, description = "A home region is unreachable, or has a long transaction.")
    ))]
pub async fn forget_all(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let TopicCall { caller, deadline, input, policy } =
        read_call::<ForgetAllRequest>(&service, &request, payload, &path, Role::Operate).await?;
    let group = input.group.as_deref().map(|group| parse_group(Some(group))).transpose()?;
    let reason = check_reason(&input.reason)?;
    let forget = ForgetAll {
        topic: policy.topic.clone(),
        group: group.map(|group| group.as_str().to_owned()),
        free_unfinished: input.free_unfinished.into(),
        dry_run: input.dry_run,
        actor: caller.name().to_owned(),
        reason: reason.to_owned(),
    };
    let outcome = service.store.admin().forget_all(&forget, deadline).await.map_err(|e| topics_problem(&e))?;
    let (regions, unheard) = invalidation_status(outcome.regions);
    let homes = status_by_home(outcome.homes);
    let all_applied = homes.values().all(|state| *state == "applied");
    let body =
        ForgetAllResponse { generation: outcome.generation, homes, regions, unheard, unfinished: UnfinishedCounts::of(outcome.freed) };
    Ok(json(if all_applied { HttpResponse::Ok() } else { HttpResponse::Accepted() }, &body))
}

/// Start a job that forgets keys by time range
///
/// The janitors (background maintenance processes) forget the keys first seen in the range, or only count them with `dry_run`. The topic
/// must have `keep_key: always`. The job leaves and counts keys that are `unfinished` or `undated`. The action is recorded in the
/// audit log.
#[utoipa::path(post, path = "/v1/topics/{topic}/forget-jobs", tag = "records",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = ForgetJobRequest,
    responses(
        (status = 202, body = ForgetJobResponse, description = "The job is queued. `GET /v1/jobs/{job}` reports its progress."),
        (status = 404, description = "`group-not-found`: the group has not used the topic."),
        (status = 409,
            description = "`keys-not-kept` (the topic lacks `keep_key: always`) or `job-differs` (the id belongs to another job).")
    ))]
pub async fn start_job(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let TopicCall { caller, deadline, input, policy } =
        read_call::<ForgetJobRequest>(&service, &request, payload, &path, Role::Operate).await?;
    let group = input.group.as_deref().map(|group| parse_group(Some(group))).transpose()?;
    let reason = check_reason(&input.reason)?;
    let id = match input.job_id.as_deref() {
        None => Uuid::new_v4(),
        Some(text) => Uuid::try_parse(text).map_err(|_| Problem::field("/job_id", "must be a UUID"))?,
    };
    if input.from.is_none() && input.to.is_none() {
        return Err(Problem::field("/from", "is missing; set from, to or both, or use /records/forget-all to forget all keys"));
    }
    let from_ms = time_ms("/from", input.from.as_deref())?.unwrap_or(i64::MIN);
    // Each home caps the end of the range at its own current time.
    let to_ms = time_ms("/to", input.to.as_deref())?.unwrap_or(i64::MAX);
    if from_ms >= to_ms {
        return Err(Problem::field("/to", "must be after from"));
    }
    service.store.topics().require_configured_homes().map_err(|e| topics_problem(&e))?;
    let group = group.map(|g| g.as_str().to_owned());
    if let Some(group) = &group {
        service.store.admin().require_group(&policy.topic, group, deadline).await.map_err(|e| topics_problem(&e))?;
    }
    let job = JobSpec { id, topic: policy.topic.clone(), group, from_ms, to_ms, dry_run: input.dry_run };
    // Look for a different job with this id first, so that no home starts a job that another home rejects.
    let existing = input.job_id.is_some().then(|| service.store.admin().job(id, deadline));
    let existing = match existing {
        Some(lookup) => lookup.await,
        None => Vec::new(),
    };
    if existing.iter().filter_map(|(_, found)| found.as_ref().ok()?.as_ref()).any(|found| !found.has_spec(&job)) {
        return Err(job_differs());
    }
    let started = service.store.admin().start_job(&job, caller.name(), reason, deadline).await;
    if started.iter().any(|(_, s)| matches!(s, Ok(JobStarted::Differs))) {
        return Err(job_differs());
    }
    if started.iter().any(|(_, s)| matches!(s, Ok(JobStarted::KeysNotKept))) {
        let detail = "forgetting by time range requires keep_key \"always\"; use /records/forget-all to forget the whole topic";
        return Err(Problem::new(Code::KeysNotKept, detail));
    }
    if let Some(rejection) = started.iter().find_map(|(_, s)| s.as_ref().err()).filter(|_| started.iter().all(|(_, s)| s.is_err())) {
        return Err(service.rejection_problem(&caller, &policy.topic, *rejection).with("job_id", id.to_string()));
    }
    let state = |s: Result<JobStarted, _>| if s.is_ok_and(|s| s == JobStarted::Queued) { "queued" } else { "unreached" };
    let homes = started.into_iter().map(|(home, s)| (home, state(s))).collect();
    Ok(json(HttpResponse::Accepted(), &ForgetJobResponse { job_id: id.to_string(), homes }))
}

fn job_differs() -> Problem {
    Problem::new(Code::JobDiffers, "this job_id belongs to a job with different parameters; resend the original request or use a new id")
        .with("pointer", "/job_id")
}

fn time_ms(pointer: &str, text: Option<&str>) -> Result<Option<i64>, Problem> {
    let Some(text) = text else { return Ok(None) };
    dedup_core::timestamp::parse(text, None).map(Some).map_err(|error| Problem::field(pointer, error.to_string()))
}

/// Get the progress of a forget job
#[utoipa::path(get, path = "/v1/jobs/{job}", tag = "records", params(("job" = String, Path, description = "Job id, a UUID.")),
    responses((status = 200, body = JobResponse), (status = 404, description = "`job-not-found`: no reachable home region has this job.")))]
pub async fn job(request: HttpRequest, path: Path<String>, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Operate)?;
    let deadline = service.deadline_of(&request)?;
    let _permit = service.list_limit.acquire(&request, deadline).await?;
    let missing = || Problem::new(Code::JobNotFound, "no reachable home region has a job with this id");
    let id = Uuid::try_parse(&path).map_err(|_| missing())?;
    let found = service.store.admin().job(id, deadline).await;
    let spec = found.iter().find_map(|(_, j)| j.as_ref().ok().and_then(Option::as_ref)).map(|j| j.spec.clone());
    let spec = spec.filter(|spec| caller.may_use(&spec.topic)).ok_or_else(missing)?;
    let unconfigured = service.store.homes().unconfigured().into_iter().map(|home| (home, job_progress(Err(()))));
    let homes: BTreeMap<String, JobProgress> = found.into_iter().map(|(home, j)| (home, job_progress(j))).chain(unconfigured).collect();
    Ok(ok(&JobResponse {
        job_id: id.to_string(),
        topic: spec.topic.to_string(),
        group: spec.group,
        from: if spec.from_ms == i64::MIN { None } else { time_text(spec.from_ms) },
        to: time_text(spec.to_ms),
        dry_run: spec.dry_run,
        done: homes.values().all(|h| h.state == "done"),
        homes,
    }))
}

fn job_progress<E>(found: Result<Option<JobView>, E>) -> JobProgress {
    match found {
        Err(_) => JobProgress { state: "unreached".into(), ..JobProgress::default() },
        Ok(None) => JobProgress { state: "absent".into(), ..JobProgress::default() },
        Ok(Some(job)) => JobProgress {
            state: job.state,
            looked: Some(job.scanned),
            matched: Some(job.matched),
            unfinished: Some(job.unfinished).filter(|keys| *keys > 0),
            undated: Some(job.undated).filter(|keys| *keys > 0),
            created_at: time_text(job.created_ms),
            changed_at: time_text(job.changed_ms),
        },
    }
}
