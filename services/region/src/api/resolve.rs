//! Saying what became of work that nobody can or may end any more.

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::Outcome;
use dedup_store::{Deed, Ended, EndedAnywhere, Resolution};

use super::ends::kept_result;
use super::force_release::not_open;
use super::ok;
use super::opening::{Opened, open_claim};
use crate::http::problem::Problem;
use crate::service::Service;
use crate::wire::parse::{check_reason, parse_claim_key, parse_group};
use crate::wire::{ResolveAs, ResolveRequest, ResolvedBody};

/// Ends the doubt about a record that is not done: in progress, lapsed, in doubt, given back or exhausted. It is done as said from now on, or free again with its
/// attempts from 1. Whoever had it is told `lease-lost` at its next call. Audited.
#[utoipa::path(post, path = "/v1/topics/{topic}/records/resolve", tag = "operators", params(("topic" = String, Path, description = "a topic, or `machine%2F<name>` for the claim of an event")), request_body = ResolveRequest,
    responses((status = 200, body = ResolvedBody), (status = 404, description = "record-not-found: there is nothing to resolve; `state` says what there is (problem+json)"), (status = "4XX", description = "a caller's mistake (problem+json)"), (status = 503, description = "the home cannot be asked (problem+json)")))]
pub async fn resolve(request: HttpRequest, path: Path<String>, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let opened = open_claim::<ResolveRequest>(&service, &request, payload, &path).await?;
    resolve_key(&service, &opened).await.map(|body| ok(&body))
}

/// What [`resolve`] does.
pub async fn resolve_key(service: &Service, opened: &Opened<ResolveRequest>) -> Result<ResolvedBody, Problem> {
    let Opened { caller, deadline, asked, policy } = opened;
    let ladder = &service.ladder;
    let key = parse_claim_key(&asked.key, &service.limits(), policy, ladder.table())?;
    let group = parse_group(asked.group.as_deref())?;
    let result = asked.result.as_ref().map(|result| kept_result(&result.0, &service.limits())).transpose()?;
    let outcome = match asked.r#as {
        ResolveAs::Succeeded => Some(Outcome::Succeeded),
        ResolveAs::Failed => Some(Outcome::Failed),
        ResolveAs::Retry => None,
    };
    let how = match outcome {
        Some(outcome) => Resolution::Done { outcome, result },
        None if result.is_some() => return Err(Problem::field("/result", "must not be given: what is to be tried again has none")),
        None => Resolution::Retry,
    };
    let reason = check_reason(&asked.reason)?;
    let deed = Deed { actor: caller.name(), reason, topic: &policy.topic, group: &group };
    let done = ladder.resolve(&key, &how, &deed, *deadline).await.map_err(|refusal| service.refused(caller, &policy.topic, refusal))?;
    let EndedAnywhere { ended, decided_in, incomplete } = done;
    let decided_in = decided_in.map(|id| service.home_name(id));
    let incomplete = incomplete.into_iter().map(|id| service.home_name(id)).collect();
    match ended {
        Ended::Ended { attempt, fence, owner } => Ok(ResolvedBody {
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
        }),
        Ended::NotOpen { state } => Err(not_open("there is nothing to resolve: no record of this key is open", state, incomplete)),
    }
}
