//! Remembers the unfinished runs of `dedup filter`, so that a rerun on any machine knows that lines may be missing.

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use dedup_store::{RunReport, RunState, UnfinishedRun};

use super::ok;
use super::topic_call::{TopicCall, read_call};
use crate::http::problem::Problem;
use crate::service::Service;
use crate::wire::parse::parse_group;
use crate::wire::{RunRequest, RunStateValue, RunsResponse, UnfinishedRunDetails};

const TEXT_BYTES_MAX: usize = 64;

/// Report a run of `dedup filter`
///
/// The command records a key before it prints the line, so it does not start while an earlier run of the topic and group has failed. A
/// topic can have 1,000 unfinished runs in each region.
#[utoipa::path(post, path = "/v1/topics/{topic}/filter-runs", tag = "records",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = RunRequest,
    responses((status = 200, body = RunsResponse), (status = 503, description = "This region's home is unavailable.")))]
pub async fn report_run(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let TopicCall { caller, deadline, input, policy } = read_call::<RunRequest>(&service, &request, payload, &path, Role::Use).await?;
    if input.run.is_empty() {
        return Err(Problem::field("/run", "must not be empty"));
    }
    dedup_core::check_free_text(&input.run, TEXT_BYTES_MAX).map_err(|error| Problem::field("/run", error))?;
    dedup_core::check_free_text(&input.input, TEXT_BYTES_MAX).map_err(|error| Problem::field("/input", error))?;
    let state = match input.state {
        RunStateValue::Started => RunState::Started,
        RunStateValue::Running => RunState::Running,
        RunStateValue::Finished => RunState::Finished,
    };
    let report = RunReport {
        policy: &policy,
        group: &parse_group(input.group.as_deref())?,
        run: &input.run,
        state,
        input: &input.input,
        last_line: input.last_line,
    };
    let _permit = service.lookup_limit.acquire(&request, deadline).await?;
    let runs = service.store.admin().report_run(&report, deadline).await;
    let runs = runs.map_err(|rejection| service.rejection_problem(&caller, &policy.topic, rejection))?;
    if state == RunState::Started && runs.iter().all(|listed| listed.run != input.run) {
        return Err(Problem::field("/run", "cannot start, because the topic has 1,000 unfinished runs; resume or abandon those first"));
    }
    let unfinished = runs
        .into_iter()
        .map(|UnfinishedRun { run, silent_ms, input, last_line }| UnfinishedRunDetails { run, silent_ms, input, last_line })
        .collect();
    Ok(ok(&RunsResponse { unfinished }))
}
