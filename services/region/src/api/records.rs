//! Reads a key's record (its stored state) without claiming it, from each tier: this instance's memory, Redis and the key's home.
//!
//! A record's `expires_ms` is the end of its retention window. `ends_ms` is the end of its lease, or the time of its completion or release.

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{Group, Judgement, Key, Record, RequestTerms, Rules, State, judge};
use dedup_runtime::config::Role;
use dedup_store::KeyLookup;

use super::finish::state_name;
use super::ok;
use super::topic_call::{TopicCall, read_call};
use crate::http::problem::Problem;
use crate::service::Service;
use crate::wire::parse::{parse_group, parse_key};
use crate::wire::{CacheState, HomeState, LookupRequest, LookupResponse, RecordDetails, ResultResponse, VerificationDetails, time_text};

/// Look up a key
///
/// Shows the state of the key in each tier, and whether each cached record would be used. Changes nothing.
#[utoipa::path(post, path = "/v1/topics/{topic}/records/lookup", tag = "records",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = LookupRequest,
    responses((status = 200, body = LookupResponse), (status = 503, description = "The home region is unavailable.")))]
pub async fn lookup(request: HttpRequest, path: Path<String>, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let call = read_call::<LookupRequest>(&service, &request, payload, &path, Role::Use).await?;
    let FoundKey { key, group, tiers } = look_up(&service, &request, &call).await?;
    let to_problem = |rejection| service.add_home_name(service.rejection_problem(&call.caller, &call.policy.topic, rejection), key.home());
    let caches = tiers.caches.into_iter().map(|report| CacheState {
        tier: report.tier.as_str(),
        state: report.state,
        fence: report.record.map(|r| r.fence.to_string()),
    });
    // The caches can be reported even if the home did not respond.
    let home = match tiers.home {
        Ok(home) => home,
        Err(rejection) => {
            return Err(to_problem(rejection).with("caches", serde_json::to_value(caches.collect::<Vec<_>>()).unwrap_or_default()));
        }
    };
    let record = home.record.as_ref();
    // `home_ms` is the home's current time.
    let state = record.map_or("absent", |r| state_now(r, call.policy.rules(), home.home_ms));
    // `segment` has the record's location. A negative one is an archive of older keys, which keeps few details, and only a range for the
    // time that a key was first seen: from `first_seen_ms` to `ends_ms`.
    let archived = home.segment.as_ref().is_some_and(|(location, _)| *location < 0);
    let record = record.map(|r| RecordDetails {
        segment: home.segment.as_ref().map(|(id, state)| location_text(*id, state)).unwrap_or_default(),
        fence: (!archived).then(|| r.fence.to_string()),
        attempt: (!archived).then_some(r.attempt),
        one_shot: (!archived).then_some(r.one_shot),
        first_seen_at: if archived { None } else { time_text(r.first_seen_ms) },
        first_seen_between: archived.then(|| [time_text(r.first_seen_ms), time_text(r.ends_ms)]),
        expires_at: time_text(r.expires_ms),
        ends_at: if archived { None } else { time_text(r.ends_ms) },
        outcome: (r.state == State::Done).then(|| r.outcome.as_str()),
        has_fingerprint: Some(r.fingerprint.is_some()),
        owner: home.owner.clone(),
        note: home.note.clone(),
        verification: home.verification.clone().map(|verification| VerificationDetails::new(verification, home.home_ms)),
        result: r.result.as_ref().filter(|x| !x.omitted).map(|x| ResultResponse::new(x)),
    });
    Ok(ok(&LookupResponse {
        key: key.as_str().to_owned(),
        group: group.as_str().to_owned(),
        home_region: service.home_name(key.home()),
        served_by: service.instance.clone(),
        caches: caches.collect(),
        home: HomeState { state, at: time_text(home.home_ms), decided_in: home.decided_in.map(|id| service.home_name(id)), record },
        legacy_topic: home.is_legacy_topic,
    }))
}

/// Returns the state of a record as a claim at `now_ms` would see it.
pub fn state_now(record: &Record, rules: Rules, now_ms: i64) -> &'static str {
    match judge(record, &RequestTerms { claim: true, request: None, fingerprint: None, rules }, now_ms) {
        Judgement::FirstAfterWindow => "expired",
        Judgement::InDoubt => "in_doubt",
        Judgement::Exhausted => "exhausted",
        // The lease has expired, but no other consumer has claimed the key yet.
        Judgement::TakeOver => "in_progress",
        _ => state_name(record.state),
    }
}

/// A parsed key and group, and the key's state in each tier.
pub struct FoundKey<'a> {
    pub key: Key<'a>,
    pub group: Group<'a>,
    pub tiers: KeyLookup,
}

/// Looks up a key, within the concurrency limit for lookups.
pub async fn look_up<'a>(service: &Service, request: &HttpRequest, call: &'a TopicCall<LookupRequest>) -> Result<FoundKey<'a>, Problem> {
    let TopicCall { caller, deadline, input, policy } = call;
    let key = parse_key(&input.key, &service.limits(), policy, service.store.table())?;
    let group = parse_group(input.group.as_deref())?;
    let _permit = service.lookup_limit.acquire(request, *deadline).await?;
    let tiers = service.store.admin().lookup(&policy.topic, &group, &key, *deadline).await;
    let tiers =
        tiers.map_err(|rejection| service.add_home_name(service.rejection_problem(caller, &policy.topic, rejection), key.home()))?;
    Ok(FoundKey { key, group, tiers })
}

/// Formats where a record is stored. A positive `location` is a segment (a partition of recent rows), and a negative one an archive.
fn location_text(location: i32, state: &str) -> String {
    if location < 0 { format!("archive {} ({state})", location.unsigned_abs()) } else { format!("{location} ({state})") }
}
