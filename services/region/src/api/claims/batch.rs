//! Handles a batch of checks or claims. An item that is invalid or gets no verdict ("undecided") does not fail the others.

use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{Op, Tier, TopicPolicy, Verdict};
use dedup_store::{BatchResult, Request};

use super::response::{full_body, handle_rejection, short_item};
use super::{Call, IDEMPOTENCY_KEY};
use crate::api::ok;
use crate::http::body;
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::telemetry::traces;
use crate::wire::parse::{Parser, parse_group, parse_window};
use crate::wire::{BatchItem, BatchResponse, CheckBatch, CheckItem, ClaimBatch, ClaimItem, Counts, Detail, WindowValue};

/// The total size of the stored results in one response. Further results are replaced by `result_omitted`.
const RESULT_BYTES_MAX: usize = 1 << 20;
const SINGLE_ONLY: &str = "is not allowed in a batch; send a single claim instead";

/// Check a batch of keys
///
/// The keys belong to one topic and may have different home regions. Results are in request order.
#[utoipa::path(post, path = "/v1/topics/{topic}/checks/batch", tag = "claims",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = CheckBatch,
    responses((status = 200, body = BatchResponse), (status = "4XX", description = "The request is invalid or not permitted.")))]
pub async fn check_batch(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let call = Call::read(&service, &request, payload, Op::Check).await?;
    let batch: CheckBatch<'_> = body::parse(&call.body, service.limits().json_depth)?;
    let items = body::parse_items::<CheckItem<'_>>(batch.items, &service.limits())?;
    let policy = call.admit(&path, items.len()).await?;
    let parser = batch_parser(&call, &policy, batch.group.as_deref(), batch.window_ms)?;
    let parsed = items.iter().map(|item| parser.check(item.as_ref().map_err(Problem::clone)?)).collect();
    Ok(respond(&call, &policy, batch.detail, parsed).await)
}

/// Claim a batch of keys
///
/// The keys belong to one topic and may have different home regions. Results are in request order.
#[utoipa::path(post, path = "/v1/topics/{topic}/claims/batch", tag = "claims",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = ClaimBatch,
    responses((status = 200, body = BatchResponse), (status = "4XX", description = "The request is invalid or not permitted.")))]
pub async fn claim_batch(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let call = Call::read(&service, &request, payload, Op::Claim).await?;
    let batch: ClaimBatch<'_> = body::parse(&call.body, service.limits().json_depth)?;
    let mut items = body::parse_items::<ClaimItem<'_>>(batch.items, &service.limits())?;
    let policy = call.admit(&path, items.len()).await?;
    let parser = batch_parser(&call, &policy, batch.group.as_deref(), batch.window_ms)?;
    batch.owner.as_deref().map(|owner| parser.owner(owner)).transpose()?;
    batch.lease_ms.map(|ms| parser.lease(ms)).transpose()?;
    for item in items.iter_mut().flatten() {
        item.owner = item.owner.take().or_else(|| batch.owner.clone());
        item.lease_ms = item.lease_ms.or(batch.lease_ms);
    }
    let parsed = items.iter().map(|item| match item {
        Ok(item) if item.wait_ms.is_some() => Err(Problem::field("/wait_ms", SINGLE_ONLY)),
        Ok(item) if item.verify == Some(true) => Err(Problem::field("/verify", SINGLE_ONLY)),
        Ok(item) => parser.verify_after_ms(item).and_then(|_| parser.claim(item)),
        Err(problem) => Err(problem.clone()),
    });
    let parsed = parsed.collect();
    Ok(respond(&call, &policy, batch.detail, parsed).await)
}

/// Returns a parser with the batch's defaults. An invalid default fails the whole request instead of each item.
fn batch_parser<'a>(
    call: &'a Call<'_>,
    policy: &'a TopicPolicy,
    group: Option<&'a str>,
    window: Option<WindowValue>,
) -> Result<Parser<'a>, Problem> {
    if call.http.headers().contains_key(IDEMPOTENCY_KEY) {
        return Err(Problem::new(Code::InvalidField, "the Idempotency-Key header is not allowed in a batch; set key in each item"));
    }
    parse_group(group)?;
    window.map(|w| parse_window(w, &call.service.limits())).transpose()?;
    Ok(Parser { group, window, ..call.parser(policy) })
}

/// Decides the valid items and builds the response, in request order.
async fn respond(call: &Call<'_>, policy: &TopicPolicy, detail: Detail, parsed: Vec<Result<Request<'_>, Problem>>) -> HttpResponse {
    let mut requests: Vec<&Request<'_>> = Vec::with_capacity(parsed.len());
    let mut item_indexes: Vec<usize> = Vec::with_capacity(parsed.len());
    for (index, item) in parsed.iter().enumerate() {
        if let Ok(request) = item {
            requests.push(request);
            item_indexes.push(index);
        }
    }
    let decided = decide(call, policy, &requests).await;

    let mut remaining = decided.iter();
    let mut builder = ItemBuilder { call, policy, detail, item_indexes, counts: Counts::default(), result_bytes: 0 };
    let mut results = Vec::with_capacity(parsed.len());
    for item in &parsed {
        results.push(match item {
            Ok(request) => builder.valid_item(request, remaining.next().expect("one result per request")),
            Err(problem) => builder.invalid_item(problem),
        });
    }
    ok(&BatchResponse { results, counts: builder.counts })
}

/// Passes the requests to the store and records their metrics.
async fn decide(call: &Call<'_>, policy: &TopicPolicy, requests: &[&Request<'_>]) -> Vec<BatchResult> {
    let service = call.service;
    traces::annotate(policy.topic.as_str(), call.op.as_str(), requests.len());
    let results = service.store.claims().decide_batch(policy, requests, call.deadline).await;
    let decisions = requests.iter().zip(&results).filter_map(|(request, result)| Some((*request, result.decision.as_ref().ok()?)));
    service.decision_metrics.count_decisions(&policy.topic, call.op, decisions);
    // The duration is labelled with the slowest storage tier that any item reached. `Warm` is Postgres.
    let deepest = results.iter().flat_map(|result| &result.decision).map(|decision| decision.tier).max().unwrap_or(Tier::Warm);
    service.decision_metrics.record_duration(call.op, deepest, call.started.elapsed());
    results
}

/// Builds the items of a response and keeps their totals.
struct ItemBuilder<'a> {
    call: &'a Call<'a>,
    policy: &'a TopicPolicy,
    detail: Detail,
    /// The position in the batch of each valid item. An item that repeats a key names the earlier item in `of_index`. The store sees
    /// only the valid items, so its index must be translated.
    item_indexes: Vec<usize>,
    counts: Counts,
    result_bytes: usize,
}

impl<'a> ItemBuilder<'a> {
    fn invalid_item(&mut self, problem: &Problem) -> BatchItem<'a> {
        self.counts.invalid += 1;
        BatchItem::Problem { problem: problem.to_json() }
    }

    fn valid_item(&mut self, request: &'a Request<'_>, result: &'a BatchResult) -> BatchItem<'a> {
        self.count(result);
        if let Err(rejection) = &result.decision
            && let Err(problem) = handle_rejection(self.call, self.policy, request, *rejection)
        {
            return BatchItem::Problem { problem: problem.to_json() };
        }
        let decision = result.decision.as_ref().ok();
        if self.detail != Detail::Full {
            return short_item(self.call.service, self.policy, decision, request, self.detail);
        }
        let mut body = full_body(self.call.service, self.policy, decision, request);
        if let Some(decision) = decision {
            body.of_index = result.derived_from.filter(|_| decision.verdict != Verdict::OutsideWindow).map(|n| self.item_indexes[n]);
            self.result_bytes += decision.record.result.as_ref().map_or(0, |stored| stored.weight());
            if self.result_bytes > RESULT_BYTES_MAX && body.result.take().is_some() {
                body.result_omitted = Some(true);
            }
        }
        BatchItem::Full(Box::new(body))
    }

    fn count(&mut self, result: &BatchResult) {
        let counts = &mut self.counts;
        match &result.decision {
            Ok(decision) => match decision.verdict {
                Verdict::First => counts.first += 1,
                Verdict::Duplicate => counts.duplicate += 1,
                Verdict::InProgress => counts.in_progress += 1,
                Verdict::Mismatch => counts.mismatch += 1,
                Verdict::OutsideWindow => counts.outside_window += 1,
                Verdict::Exhausted => counts.exhausted += 1,
                Verdict::InDoubt => counts.in_doubt += 1,
            },
            Err(rejection) if rejection.kind.is_invalid_request() => counts.invalid += 1,
            Err(_) => counts.undecided += 1,
        }
    }
}
