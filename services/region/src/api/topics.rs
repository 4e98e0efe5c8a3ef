//! Manages topics and their policies in all homes.
//! A held key cannot run because it is in doubt or has used up `max_attempts`. An update "frees" such a key if it lets it run again.

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{Consistency, KeepKey, Keys, Limits, Mode, OnFailure, Policies, TOKEN_LIFETIME_MS, TopicPolicy, Window};
use dedup_runtime::config::Role;
use dedup_store::{PutOutcome, PutTopic, Rejection, RejectionKind, TopicSpec, TopicTag, TopicsError, Unfinished};

use super::{json, ok};
use crate::http::body;
use crate::http::problem::{Code, Problem};
use crate::http::query::{Params, parameter};
use crate::service::{Service, parse_topic};
use crate::wire::parse::{lease, parse_window, token_lifetime};
use crate::wire::{
    DeleteTopicResponse, PutTopicRequest, PutTopicResponse, SettingChange, TopicResponse, TopicsResponse, UnfinishedCounts, time_text,
};

/// The default of a topic's `lease_ms`.
const LEASE_MS: u64 = 30_000;

/// Create or update a topic
///
/// Applies the policy in every home region. An update resets the fields that it omits, and never shortens the retention of
/// existing records. The change is recorded in the audit log.
#[utoipa::path(put, path = "/v1/topics/{topic}", tag = "topics",
    params(
        ("topic" = String, Path, description = "Topic name."),
        ("If-Match" = Option<String>, Header, description = "Apply the request only if the current ETag matches this value."),
        ("dry_run" = Option<bool>, Query, description = "Report the changes and the keys that they would free, and change nothing."),
        ("free_unfinished" = Option<u32>, Query, description = "Let the update free up to this many held keys. Default: 0."),
        ("stop_enforcing" = Option<bool>, Query, description = "Let a topic with `on_failure: hold` change to `mode: observe`.")
    ),
    request_body = PutTopicRequest,
    responses(
        (status = 200, body = PutTopicResponse, description = "Applied in all home regions, and on every instance that is connected to them."),
        (status = 202, body = PutTopicResponse, description = "Some home regions or instances lack the change. They will apply it by themselves."),
        (status = 409, description = "`hold-omitted`: the update omits `on_failure: hold`. `unfinished-claims`: it would free held keys. \
            `hold-enforced`: it needs `stop_enforcing`. `region-fixed`: it changes the region."),
        (status = 503, description = "The home regions that the change needs are unreachable.")
    ))]
pub async fn put(request: HttpRequest, path: Path<String>, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Admin)?;
    let deadline = service.deadline_of(&request)?;
    let input: PutTopicRequest =
        body::parse(&body::read(&request, payload, service.limits().body_bytes).await?, service.limits().json_depth)?;
    let topic = parse_topic(&path)?;
    caller.needs_topic(&topic)?;
    let spec = spec(&service, &input)?;
    let if_match = if_match(&request)?;
    let params = Params::read(&request, &["dry_run", "free_unfinished", "stop_enforcing"])?;
    let flag = |name| params.get(name).map_or(Ok(false), str::parse).map_err(|_| parameter(name, "must be true or false"));
    let (dry_run, stop_enforcing) = (flag("dry_run")?, flag("stop_enforcing")?);
    let free_unfinished = params.get("free_unfinished").map_or(Ok(0), str::parse::<u32>);
    let free_unfinished = free_unfinished.map_err(|_| parameter("free_unfinished", "must be a number of keys"))?.into();
    let (pin_if_new, actor) = (service.pin_new_topics.clone(), caller.name().to_owned());
    let put = PutTopic {
        topic,
        spec,
        if_match,
        pin_if_new,
        omits_on_failure: input.on_failure.is_none(),
        free_unfinished,
        stop_enforcing,
        dry_run,
        actor,
    };
    let outcome = service.store.topics().put(put, deadline).await.map_err(|e| topics_problem(&e))?;
    Ok(put_response(outcome))
}

/// Returns 200 if every home has applied the change, and 202 if some are pending.
pub(super) fn put_response(outcome: PutOutcome) -> HttpResponse {
    let unfinished = UnfinishedCounts::of(outcome.freed);
    let body = PutTopicResponse {
        version: outcome.policy.version,
        homes: status_by_home(outcome.homes),
        changes: SettingChange::all(outcome.changes),
        unfinished,
    };
    let all = body.homes.values().all(|h| *h == "applied");
    let mut response = if all { HttpResponse::Ok() } else { HttpResponse::Accepted() };
    response.insert_header(etag(outcome.tag));
    json(response, &body)
}

fn spec(service: &Service, input: &PutTopicRequest) -> Result<TopicSpec, Problem> {
    let limits = &service.limits();
    let window = parse_window(input.window_ms, limits)?;
    let lease_max_ms = match input.lease_max_ms {
        Some(ms) => lease(ms, limits.lease_ms_min, limits.lease_ms_max)
            .map_err(|_| Problem::range("/lease_max_ms", limits.lease_ms_min, limits.lease_ms_max))?,
        None => limits.lease_ms_max,
    };
    let lease_ms = lease(input.lease_ms.unwrap_or(LEASE_MS.min(lease_max_ms.unsigned_abs())), limits.lease_ms_min, lease_max_ms)?;
    let keep_key = match input.keep_key.as_deref() {
        None => KeepKey::Open,
        Some(text) => KeepKey::parse(text).ok_or_else(|| Problem::field("/keep_key", "must be open, always or never"))?,
    };
    check_region(service, "default_region", input.default_region.as_deref())?;
    check_region(service, "pinned_region", input.pinned_region.as_deref())?;
    if input.default_region.is_some() && input.pinned_region.is_some() {
        return Err(Problem::field("/pinned_region", "cannot be combined with default_region; set one of them"));
    }
    let keep_results_ms = match (input.keep_results_ms, window) {
        (None, _) => None,
        (Some(ms), window) => {
            let max_ms = if let Window::Ms(ms) = window { ms } else { limits.window_ms_max };
            let ms = i64::try_from(ms).ok().filter(|ms| *ms <= max_ms);
            Some(ms.ok_or_else(|| Problem::range("/keep_results_ms", 0, max_ms))?)
        }
    };
    let policies = policies(limits, input)?;
    Ok(TopicSpec { window, lease_ms, lease_max_ms, keep_key, default_region: input.default_region.clone(), keep_results_ms, policies })
}

/// Rejects a setting that names an unknown region prefix.
pub(super) fn check_region(service: &Service, setting: &str, prefix: Option<&str>) -> Result<(), Problem> {
    let known = service.store.table().known_prefixes();
    let Some(prefix) = prefix.filter(|prefix| !known.contains(prefix)) else { return Ok(()) };
    let detail = format!("{setting} {prefix:?} is not a known prefix; use one of: {}", known.join(", "));
    Err(Problem::new(Code::UnknownRegion, detail).with("pointer", format!("/{setting}")).with("known", known))
}

/// The largest allowed `max_attempts`.
const ATTEMPTS_MAX: i32 = 1_000_000;

fn policies(limits: &Limits, input: &PutTopicRequest) -> Result<Policies, Problem> {
    fn parse_choice<T: Default>(pointer: &str, given: Option<&str>, parse: fn(&str) -> Option<T>, choices: &str) -> Result<T, Problem> {
        given.map_or_else(|| Ok(T::default()), |text| parse(text).ok_or_else(|| Problem::field(pointer, format_args!("must be {choices}"))))
    }
    let lifetime = input.token_lifetime_ms.map_or(Ok(TOKEN_LIFETIME_MS), |ms| token_lifetime("/token_lifetime_ms", ms, limits))?;
    let attempts = input.max_attempts.map_or(Ok(0), |n| i32::try_from(n).ok().filter(|n| *n <= ATTEMPTS_MAX).ok_or(n));
    let on_failure = parse_choice("/on_failure", input.on_failure.as_deref(), OnFailure::parse, "retry or hold")?;
    let policies = Policies {
        keys: parse_choice("/keys", input.keys.as_deref(), Keys::parse, "any or issued")?,
        token_lifetime_ms: lifetime,
        max_attempts: attempts.map_err(|_| Problem::range("/max_attempts", 0, ATTEMPTS_MAX.into()))?,
        on_failure,
        mode: parse_choice("/mode", input.mode.as_deref(), Mode::parse, "enforce or observe")?,
        consistency: parse_choice("/consistency", input.consistency.as_deref(), Consistency::parse, "strong, available or eventual")?,
        pinned_region: input.pinned_region.clone(),
        ..Policies::default()
    };
    if on_failure == OnFailure::Hold && policies.consistency != Consistency::Strong {
        let detail = format!(
            "cannot be hold when consistency is {}, because another region would run a held key again",
            policies.consistency.as_str()
        );
        return Err(Problem::field("/on_failure", detail));
    }
    Ok(policies)
}

/// Get a topic
#[utoipa::path(get, path = "/v1/topics/{topic}", tag = "topics",
    params(("topic" = String, Path, description = "Topic name.")),
    responses((status = 200, body = TopicResponse), (status = 404, description = "`topic-not-found`: the topic does not exist.")))]
pub async fn get(request: HttpRequest, path: Path<String>, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Use)?;
    let topic = service.definition(&caller, parse_topic(&path)?).await?.topic.clone();
    let (policy, tag) = service.store.topics().tagged(&topic).ok_or_else(|| caller.missing_topic(&topic))?;
    let mut response = HttpResponse::Ok();
    response.insert_header(etag(tag));
    Ok(json(response, &topic_response(&policy, service.store.topics().versions(&topic))))
}

/// List topics
///
/// Returns the topics that the caller may use.
#[utoipa::path(get, path = "/v1/topics", tag = "topics", responses((status = 200, body = TopicsResponse)))]
pub async fn list(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Use)?;
    let _permit = service.list_limit.acquire(&request, service.deadline_of(&request)?).await?;
    let topics = service.store.topics().list().await;
    Ok(ok(&TopicsResponse {
        topics: topics
            .into_iter()
            .filter(|(p, _)| p.topic.machine().is_none() && caller.may_use(&p.topic))
            .map(|(p, homes)| topic_response(&p, homes))
            .collect(),
    }))
}

/// Delete a topic
///
/// Fails with `topic-in-use` until all records of the topic have expired, or `forget-all` has removed them. Held keys never expire, so resolve them first.
#[utoipa::path(delete, path = "/v1/topics/{topic}", tag = "topics",
    params(
        ("topic" = String, Path, description = "Topic name."),
        ("If-Match" = Option<String>, Header, description = "Apply the request only if the current ETag matches this value.")
    ),
    responses(
        (status = 200, body = DeleteTopicResponse),
        (status = 409, description = "`topic-in-use`: the topic may still have unexpired records.")
    ))]
pub async fn delete(request: HttpRequest, path: Path<String>, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Admin)?;
    let deadline = service.deadline_of(&request)?;
    let policy = service.definition(&caller, parse_topic(&path)?).await?;
    let if_match = if_match(&request)?;
    let outcome = service.store.topics().delete(&policy.topic, if_match, caller.name(), deadline).await.map_err(|e| match e {
        TopicsError::NotFound => caller.missing_topic(&policy.topic),
        other => topics_problem(&other),
    })?;
    Ok(ok(&DeleteTopicResponse { version: outcome.version, homes: status_by_home(outcome.homes) }))
}

/// Returns each home's status: `applied`, or `pending` if the service is still retrying there.
pub(super) fn status_by_home(homes: Vec<(String, bool)>) -> std::collections::BTreeMap<String, &'static str> {
    homes.into_iter().map(|(home, is_applied)| (home, if is_applied { "applied" } else { "pending" })).collect()
}

/// Parses the request's precondition. `If-Match` takes an ETag such as `"3-1f0c9a…"`, a bare version number if that identifies one
/// policy unambiguously, or `*` for any version. `If-None-Match: *` requires that the topic does not exist.
pub(super) fn if_match(request: &HttpRequest) -> Result<Option<TopicTag>, Problem> {
    if let Some(value) = request.headers().get("if-none-match") {
        let is_valid = value.as_bytes() == b"*" && !request.headers().contains_key("if-match");
        // Version 0 means that the topic does not exist. Without a stamp (the id of one update), only the version is compared.
        let must_not_exist = is_valid.then_some(Some(TopicTag { version: 0, stamp: None }));
        return must_not_exist
            .ok_or_else(|| Problem::new(Code::InvalidField, "the If-None-Match header must be * and cannot be combined with If-Match"));
    }
    let Some(value) = request.headers().get("if-match") else { return Ok(None) };
    let text = value.to_str().unwrap_or("?").trim();
    if text == "*" {
        return Ok(None);
    }
    let tag = text.trim_start_matches("W/").trim_matches('"').parse().ok();
    tag.map(Some).ok_or_else(|| Problem::new(Code::InvalidField, "the If-Match header must be a single ETag or version number"))
}

pub(super) fn etag(tag: TopicTag) -> (&'static str, String) {
    ("ETag", format!("\"{tag}\""))
}

pub(super) fn topics_problem(error: &TopicsError) -> Problem {
    match error {
        TopicsError::NotFound => Problem::new(Code::TopicNotFound, "the topic does not exist"),
        TopicsError::VersionDiffers { current } => {
            Problem::new(Code::VersionDiffers, error.to_string()).with("version", current.version).with("etag", etag(*current).1)
        }
        TopicsError::InUse { homes, until_ms } => in_use(*until_ms).with("homes", homes.clone()),
        TopicsError::HoldEnforced => {
            let detail = "the topic has on_failure \"hold\", and in observe mode its completed and running work would run again; to confirm \
                          that, set stop_enforcing. Nothing was changed";
            Problem::new(Code::HoldEnforced, detail).with("pointer", "/mode")
        }
        TopicsError::HoldOmitted => {
            let detail = "the topic has on_failure \"hold\", which the update omits; set it to \"hold\" to keep the policy, or to \"retry\" to \
                          let failed work run again";
            Problem::new(Code::HoldOmitted, detail).with("pointer", "/on_failure")
        }
        TopicsError::WouldFree(unfinished) => would_free(*unfinished),
        TopicsError::GroupNotFound(groups) => {
            let detail = format!("this group has not used the topic; its groups are: {}", groups.join(", "));
            Problem::new(Code::GroupNotFound, detail).with("pointer", "/group").with("groups", groups.clone())
        }
        TopicsError::HomesUnavailable(homes) => {
            let mut problem = Problem::from_rejection(Rejection::not_applied(RejectionKind::HomeUnavailable));
            problem.detail =
                format!("the request needs the home {}, which did not respond; nothing was changed", homes.join(" and the home "));
            problem.with("homes", homes.clone())
        }
        TopicsError::HomesUnconfigured(homes) => {
            let mut problem = Problem::from_rejection(Rejection::not_applied(RejectionKind::HomeUnavailable));
            problem.detail = format!(
                "the request needs the home {}, which this instance's configuration lacks; add it to [[homes]], or to removed_homes if it \
                 is gone for good, and restart the instance. Nothing was changed",
                homes.join(" and the home ")
            );
            problem.with("homes", homes.clone())
        }
        TopicsError::RegionFixed { setting } => {
            Problem::new(Code::RegionFixed, error.to_string() + "; delete and recreate the topic, or use a new topic")
                .with("pointer", format!("/{setting}"))
        }
        TopicsError::Machine(error) => Problem::field(&error.pointer, error),
        TopicsError::EntitiesIn { .. } => Problem::new(Code::MachineInUse, error.to_string()),
        TopicsError::TooManyGroups => Problem::field("/group", error.to_string() + "; forget the whole topic instead"),
        TopicsError::Rejected(rejection) => Problem::from_rejection(*rejection),
    }
}

/// `until_ms` is when the topic's last record expires, unless only held keys remain.
fn in_use(until_ms: Option<i64>) -> Problem {
    let Some(until_ms) = until_ms else { return Problem::new(Code::TopicInUse, "the topic has held keys; resolve them first") };
    let until = time_text(until_ms);
    let keys = until.as_ref().map_or_else(|| "keys that never expire".to_owned(), |until| format!("unexpired keys until {until}"));
    let detail = format!("the topic may have {keys}; to delete it now, remove them with /records/forget-all first");
    Problem::new(Code::TopicInUse, detail).with("used_until", until)
}

fn would_free(unfinished: Unfinished) -> Problem {
    let (Unfinished { in_progress, in_doubt, exhausted }, total) = (unfinished, unfinished.total());
    let detail = format!(
        "this would let unfinished work run again: {in_progress} in progress, {in_doubt} in doubt, {exhausted} exhausted; let it finish or \
         resolve it first, or set free_unfinished to {total}. Nothing was changed"
    );
    Problem::new(Code::UnfinishedClaims, detail).with("unfinished", serde_json::json!(UnfinishedCounts::of(unfinished)))
}

/// Converts a window to JSON: milliseconds, or `"forever"`.
pub(super) fn window_json(window: Window) -> serde_json::Value {
    match window {
        Window::Ms(ms) => ms.into(),
        Window::Forever => "forever".into(),
    }
}

/// `homes` has the version of the policy in each home.
fn topic_response(policy: &TopicPolicy, homes: Vec<(String, i64)>) -> TopicResponse {
    TopicResponse {
        topic: policy.topic.to_string(),
        version: policy.version,
        window_ms: window_json(policy.window),
        lease_ms: policy.lease_ms,
        lease_max_ms: policy.lease_max_ms,
        keep_key: policy.keep_key.as_str(),
        default_region: policy.default_region.clone(),
        legacy_keys: policy.policies.legacy_keys.then_some(true),
        pinned_region: policy.policies.pinned_region.clone(),
        keep_results_ms: policy.keep_results_ms,
        keys: policy.policies.keys.as_str(),
        token_lifetime_ms: policy.policies.token_lifetime_ms,
        max_attempts: policy.policies.max_attempts,
        on_failure: policy.policies.on_failure.as_str(),
        mode: policy.policies.mode.as_str(),
        consistency: policy.policies.consistency.as_str(),
        homes: homes.into_iter().collect(),
    }
}
