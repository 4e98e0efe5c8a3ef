//! Lets an operator set the outcome of many held keys at once. A held key is in doubt or exhausted, and cannot run until it is resolved.

use std::collections::BTreeMap;

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{Digest, Fence, Outcome, TopicPolicy};
use dedup_runtime::config::Role;
use dedup_store::{HeldResult, HeldStatus, RecordName, Resolution, ResolveHeld};
use uuid::Uuid;

use super::force_release::fence_required;
use super::ok;
use super::topic_call::{TopicCall, read_call};
use crate::http::body;
use crate::http::problem::Problem;
use crate::service::Service;
use crate::wire::parse::{check_reason, parse_fence, parse_group, parse_key};
use crate::wire::{ResolveAs, ResolveBatch, ResolveBatchItem, ResolveBatchResponse, ResolveItem, ResolveResult};

/// A request to resolve held keys, with each item parsed separately.
pub struct HeldKeys {
    pub r#as: ResolveAs,
    pub reason: String,
    pub group: Option<String>,
    pub dry_run: bool,
    pub items: Vec<Result<ResolveItem, Problem>>,
}

/// Resolve held keys
///
/// Resolves those of the keys that are still `in_doubt` or `exhausted`, and records each in the audit log. Keys in any other state are
/// left unchanged, so a claim or verification that is running never loses its lease.
/// To store a result, resolve the key by itself.
#[utoipa::path(post, path = "/v1/topics/{topic}/records/resolve/batch", tag = "operators",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = ResolveBatch,
    responses((status = 200, body = ResolveBatchResponse), (status = "4XX", description = "The request is invalid or not permitted.")))]
pub async fn resolve_batch(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let TopicCall { caller, deadline, input, policy } =
        read_call::<ResolveBatch>(&service, &request, payload, &path, Role::Operate).await?;
    let items = body::parse_items(&input.items, &service.limits())?;
    let keys = HeldKeys { r#as: input.r#as, reason: input.reason, group: input.group, dry_run: input.dry_run, items };
    let results = resolve_held(&service, &TopicCall { caller, deadline, input: keys, policy }).await?;

    let mut counts = BTreeMap::new();
    let item = |result: Result<ResolveResult, Problem>| {
        let (count, item) = match result {
            Ok(result) => (result.status, ResolveBatchItem::Result(result)),
            Err(problem) if problem.code.status() < 500 => ("invalid", ResolveBatchItem::Problem { problem: problem.to_json() }),
            Err(problem) => ("undecided", ResolveBatchItem::Problem { problem: problem.to_json() }),
        };
        *counts.entry(count).or_default() += 1;
        item
    };
    let results = results.into_iter().map(item).collect();
    Ok(ok(&ResolveBatchResponse { results, counts }))
}

/// Implements [`resolve_batch`], and returns a result for each item, in order. The console calls it too.
pub async fn resolve_held(service: &Service, call: &TopicCall<HeldKeys>) -> Result<Vec<Result<ResolveResult, Problem>>, Problem> {
    let TopicCall { caller, deadline, input: keys, policy } = call;
    service.check_batch(keys.items.len())?;
    let reason = check_reason(&keys.reason)?;
    parse_group(keys.group.as_deref())?;
    let parsed: Vec<_> =
        keys.items.iter().map(|item| parse_item(service, policy, keys.group.as_deref(), item.as_ref().map_err(Problem::clone)?)).collect();
    let records: Vec<_> = parsed.iter().flatten().cloned().collect();
    let resolution = match keys.r#as {
        ResolveAs::Succeeded => Resolution::Done { outcome: Outcome::Succeeded, result: None },
        ResolveAs::Failed => Resolution::Done { outcome: Outcome::Failed, result: None },
        ResolveAs::Retry => Resolution::Retry,
    };
    let (topic, dry_run) = (&policy.topic, keys.dry_run);
    let held = ResolveHeld { topic, records: &records, resolution: &resolution, dry_run, actor: caller.name(), reason };
    let mut results = service.store.admin().resolve_held(&held, *deadline).await.into_iter();

    let result = |item: Result<(RecordName<'_>, Option<Fence>), Problem>| {
        let (name, fence) = item?;
        let result = results.next().expect("one result per record").map_err(|rejection| {
            let problem = service.rejection_problem(caller, topic, rejection);
            if let RecordName::Key(_, key) = &name { service.add_home_name(problem, key.home()) } else { problem }
        })?;
        if result.status == HeldStatus::Changed && fence.is_none() {
            return Err(fence_required());
        }
        Ok(result_body(service, &name, result, dry_run))
    };
    Ok(parsed.into_iter().map(result).collect())
}

/// Returns the record (a key's stored state) that an item names, and the fence that it must still have, if the item gives one. The fence
/// changes with each new owner of the key, so it protects an attempt that the operator has not seen.
fn parse_item<'a>(
    service: &Service,
    policy: &TopicPolicy,
    default_group: Option<&'a str>,
    item: &'a ResolveItem,
) -> Result<(RecordName<'a>, Option<Fence>), Problem> {
    let name = match (&item.key, &item.record) {
        (Some(key), None) => {
            let key = parse_key(key, &service.limits(), policy, service.store.table())?;
            RecordName::Key(parse_group(item.group.as_deref().or(default_group))?, key)
        }
        (None, Some(record)) if item.group.is_none() => RecordName::Id(Digest(
            Uuid::try_parse(record).map_err(|_| Problem::field("/record", "must be a record id from GET /v1/claims"))?,
        )),
        (_, Some(_)) => return Err(Problem::field("/record", "cannot be combined with key or group")),
        (None, None) => return Err(Problem::field("/key", "is missing")),
    };
    Ok((name, parse_fence(item.fence.as_deref())?))
}

fn result_body(service: &Service, name: &RecordName<'_>, result: HeldResult, dry_run: bool) -> ResolveResult {
    let (key, group) = match name {
        RecordName::Key(group, key) => (Some(key.as_str().to_owned()), Some(group.as_str().to_owned())),
        RecordName::Id(_) => (result.key, result.group),
    };
    let status = match result.status {
        HeldStatus::Held if dry_run => "would_resolve",
        HeldStatus::Held => "resolved",
        HeldStatus::Replayed => "already_resolved",
        HeldStatus::Changed => "changed",
        HeldStatus::Verifying => "verifying",
        HeldStatus::NotHeld => "not_held",
    };
    let mut incomplete: Vec<String> = result.incomplete.into_iter().map(|home| service.home_name(home)).collect();
    // An id does not show its record's home.
    if matches!(name, RecordName::Id(_)) && result.state == "absent" {
        incomplete = service.with_unconfigured_homes(incomplete);
    }
    ResolveResult { status, state: result.state, key, group, incomplete }
}
