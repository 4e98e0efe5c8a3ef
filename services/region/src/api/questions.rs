//! Checks and claims, single and in batches.

use std::cell::Cell;
use std::time::{Duration, Instant};

use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{ClaimToken, Fence, HomeId, Mode, Op, Tier, TopicPolicy, Verdict};
use dedup_runtime::config::Role;
use dedup_store::{Decision, Rejection, RejectionKind, Request};
use serde::Deserialize;

use super::ok;
use crate::auth::Caller;
use crate::auth::quota;
use crate::dispatch::disconnect;
use crate::http::body;
use crate::http::connections;
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::telemetry::traces;
use crate::wire::parse::{Parser, Question, header_key, parse_group, parse_window};
use crate::wire::{
    AnswerBody, Asked, BatchBody, BatchItem, CheckBatch, CheckItem, ClaimBatch, ClaimItem, Counts, Detail, PROVISIONAL, UNDECIDED,
    WindowWord, time_text,
};

/// Stored results of one batch answer, in sum; beyond that `result_omitted`.
const BATCH_RESULT_BYTES: usize = 1 << 20;

/// Check a key
///
/// Returns `first` for a new key and marks the key as done in the same step. Processing is at most once: if the consumer crashes after
/// `first` and before it does the work, the message is lost.
#[utoipa::path(post, path = "/v1/topics/{topic}/checks", tag = "questions",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = CheckItem,
    responses(
        (status = 200, body = AnswerBody),
        (status = "4XX", description = "The request is invalid or not permitted."),
        (status = 503, description = "The request could not be decided. Retry as `retry` and `retry_after_ms` indicate.")
    ))]
pub async fn check(request: HttpRequest, path: Path<String>, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    single::<Checks>(&request, &path, payload, &service).await
}

/// Claim a key
///
/// Returns `first` with a claim token and a lease if the key is available. Do the work, then complete or release the claim. Processing is
/// at least once, with one owner at a time: if the consumer crashes, the key can be claimed again after the lease expires.
#[utoipa::path(post, path = "/v1/topics/{topic}/claims", tag = "questions",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = ClaimItem,
    responses(
        (status = 200, body = AnswerBody),
        (status = "4XX", description = "The request is invalid or not permitted."),
        (status = 503, description = "The request could not be decided. Retry as `retry` and `retry_after_ms` indicate.")
    ))]
pub async fn claim(request: HttpRequest, path: Path<String>, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    single::<Claims>(&request, &path, payload, &service).await
}

/// Check a batch of keys
///
/// The keys belong to one topic and may have different home regions. Results are in request order.
#[utoipa::path(post, path = "/v1/topics/{topic}/checks/batch", tag = "questions",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = CheckBatch,
    responses((status = 200, body = BatchBody), (status = "4XX", description = "The request is invalid or not permitted.")))]
pub async fn check_batch(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let begun = Begun::new(&request, payload, &service).await?;
    let batch: CheckBatch<'_> = body::parse(&begun.body, service.limits().json_depth)?;
    let items = body::parse_items::<CheckItem<'_>>(batch.items, service.limits().json_depth)?;
    let policy = begun.topic(&service, &path, items.len()).await?;
    let parser = begun.batch_parser(&request, &service, &policy, batch.group.as_deref(), batch.window_ms)?;
    let parsed = items.iter().map(|item| parser.check(item.as_ref().map_err(Problem::clone)?)).collect();
    Ok(begun.answer_batch(&service, &policy, Op::Check, batch.detail, parsed).await)
}

/// Claim a batch of keys
///
/// The keys belong to one topic and may have different home regions. Results are in request order.
#[utoipa::path(post, path = "/v1/topics/{topic}/claims/batch", tag = "questions",
    params(("topic" = String, Path, description = "Topic name.")),
    request_body = ClaimBatch,
    responses((status = 200, body = BatchBody), (status = "4XX", description = "The request is invalid or not permitted.")))]
pub async fn claim_batch(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    service: Data<Service>,
) -> Result<HttpResponse, Problem> {
    let begun = Begun::new(&request, payload, &service).await?;
    let batch: ClaimBatch<'_> = body::parse(&begun.body, service.limits().json_depth)?;
    let mut items = body::parse_items::<ClaimItem<'_>>(batch.items, service.limits().json_depth)?;
    let policy = begun.topic(&service, &path, items.len()).await?;
    let parser = begun.batch_parser(&request, &service, &policy, batch.group.as_deref(), batch.window_ms)?;
    batch.owner.as_deref().map(|owner| parser.owner(owner)).transpose()?;
    batch.lease_ms.map(|ms| parser.lease(ms)).transpose()?;
    for item in items.iter_mut().flatten() {
        item.owner = item.owner.take().or_else(|| batch.owner.clone());
        item.lease_ms = item.lease_ms.or(batch.lease_ms);
    }
    let parsed = items.iter().map(|item| match item {
        Ok(item) if item.wait_ms.is_some() => Err(Problem::field("/wait_ms", "is not allowed in a batch; send a single claim instead")),
        Ok(item) => parser.claim(item),
        Err(problem) => Err(problem.clone()),
    });
    let parsed = parsed.collect();
    Ok(begun.answer_batch(&service, &policy, Op::Claim, batch.detail, parsed).await)
}

/// A request whose caller and body are known.
struct Begun {
    at: Instant,
    deadline: Instant,
    caller: Caller,
    body: actix_web::web::BytesMut,
}

impl Begun {
    async fn new(request: &HttpRequest, payload: Payload, service: &Service) -> Result<Self, Problem> {
        let at = Instant::now();
        let caller = service.caller(request).await?;
        caller.needs(Role::Use)?;
        let deadline = at + service.timeout_of(request)?;
        let body = body::read(request, payload, service.limits().body_bytes).await?;
        Ok(Self { at, deadline, caller, body })
    }

    async fn topic(&self, service: &Service, name: &str, items: usize) -> Result<std::sync::Arc<TopicPolicy>, Problem> {
        service.check_batch(items)?;
        let policy = service.topic(&self.caller, name).await.map_err(|problem| problem.create_first(name))?;
        self.caller.charge_keys(quota::Kind::Decide, items)?;
        Ok(policy)
    }

    fn parser<'a>(&self, service: &'a Service, policy: &'a TopicPolicy) -> Parser<'a> {
        Parser { store: &service.store, limits: service.limits(), policy, header_key: None, group: None, window: None }
    }

    /// The parser of a batch: what is common to its items is checked once, as the request's own mistake.
    fn batch_parser<'a>(
        &self,
        request: &HttpRequest,
        service: &'a Service,
        policy: &'a TopicPolicy,
        group: Option<&'a str>,
        window: Option<WindowWord>,
    ) -> Result<Parser<'a>, Problem> {
        if request.headers().contains_key("idempotency-key") {
            return Err(Problem::new(Code::InvalidField, "the Idempotency-Key header is not allowed in a batch; set key in each item"));
        }
        parse_group(group)?;
        window.map(|w| parse_window(w, &service.limits())).transpose()?;
        Ok(Parser { group, window, ..self.parser(service, policy) })
    }

    async fn answer_batch(
        &self,
        service: &Service,
        policy: &TopicPolicy,
        op: Op,
        detail: Detail,
        parsed: Vec<Result<Question<'_>, Problem>>,
    ) -> HttpResponse {
        let mut questions = Vec::with_capacity(parsed.len());
        let mut places: Vec<Result<usize, Problem>> = Vec::with_capacity(parsed.len());
        // Where each question stood in the request: what `of_index` counts in.
        let mut index_of = Vec::with_capacity(parsed.len());
        for (i, question) in parsed.into_iter().enumerate() {
            places.push(question.map(|q| {
                questions.push(q);
                index_of.push(i);
                questions.len() - 1
            }));
        }
        let queries: Vec<&Request<'_>> = questions.iter().map(|q: &Question<'_>| &q.query).collect();
        traces::annotate(policy.topic.as_str(), op.as_str(), queries.len());
        let answers = service.store.decide_batch(policy, &queries, self.deadline).await;
        let decided = queries.iter().zip(&answers).filter_map(|(query, result)| Some((query.key.home(), result.decision.as_ref().ok()?)));
        service.decisions.count_decisions(&policy.topic, op, decided);
        let deepest = answers.iter().flat_map(|result| &result.decision).map(|a| a.tier).max().unwrap_or(Tier::Warm);
        service.decisions.record_duration(op, deepest, self.at.elapsed());

        let mut counts = Counts::default();
        let mut result_bytes = 0;
        let results = places
            .into_iter()
            .map(|place| {
                let n = match place {
                    Ok(n) => n,
                    Err(problem) => {
                        counts.invalid += 1;
                        return problem_item(&problem);
                    }
                };
                let question = &questions[n];
                let answer = match &answers[n].decision {
                    Ok(answer) => {
                        count(&mut counts, answer.verdict);
                        Some(answer)
                    }
                    Err(refusal) => {
                        *(if refusal.kind.is_mistake() { &mut counts.invalid } else { &mut counts.undecided }) += 1;
                        match undecided(service, &self.caller, policy, op, question, *refusal) {
                            Ok(()) => None,
                            Err(problem) => return problem_item(&problem),
                        }
                    }
                };
                if detail != Detail::Full {
                    let told = answer.map_or(UNDECIDED, |answer| answer.verdict.as_str());
                    let (verdict, would_be) = match policy.policies.mode {
                        Mode::Enforce => (told, None),
                        Mode::Observe => (Verdict::First.as_str(), Some(told)),
                    };
                    let claim_token = if detail == Detail::Token { token(service, policy, answer, &question.query) } else { None };
                    let fence = answer.filter(|_| claim_token.is_some()).map(|answer| answer.record.fence.to_string());
                    let certainty = answer.filter(|answer| answer.decided_in.is_some()).map(|_| PROVISIONAL);
                    return BatchItem::Verdict { verdict, would_be, certainty, claim_token, fence };
                }
                let mut shaped = shape(service, policy, answer, question);
                if let Some(answer) = answer {
                    shaped.of_index = answers[n].derived_from.filter(|_| answer.verdict != Verdict::OutsideWindow).map(|l| index_of[l]);
                    result_bytes += answer.record.result.as_ref().map_or(0, |r| r.weight());
                    if result_bytes > BATCH_RESULT_BYTES && shaped.result.take().is_some() {
                        shaped.result_omitted = Some(true);
                    }
                }
                BatchItem::Full(Box::new(shaped))
            })
            .collect();
        ok(&BatchBody { results, counts })
    }
}

fn count(counts: &mut Counts, verdict: Verdict) {
    match verdict {
        Verdict::First => counts.first += 1,
        Verdict::Duplicate => counts.duplicate += 1,
        Verdict::InProgress => counts.in_progress += 1,
        Verdict::Mismatch => counts.mismatch += 1,
        Verdict::OutsideWindow => counts.outside_window += 1,
        Verdict::Exhausted => counts.exhausted += 1,
        Verdict::InDoubt => counts.in_doubt += 1,
    }
}

fn problem_item(problem: &Problem) -> BatchItem<'static> {
    BatchItem::Problem { problem: problem.to_json() }
}

/// Counts a question without a verdict. Its caller is told why not, with the request id to repeat it with; but where the topic is only observed (`Ok`) nobody is
/// stopped by that.
fn undecided(
    service: &Service,
    caller: &Caller,
    policy: &TopicPolicy,
    op: Op,
    question: &Question<'_>,
    refusal: Rejection,
) -> Result<(), Problem> {
    let problem = service.name_home(service.rejection_problem(caller, &policy.topic, refusal), question.query.key.home());
    service.count_undecided(&policy.topic, question.query.key.home(), op, problem.code);
    if policy.policies.mode == Mode::Observe && !refusal.kind.is_mistake() {
        return Ok(());
    }
    Err(problem.with("request_id", question.query.request.text().as_str()))
}

/// A kind of single question: how its item is read.
trait Kind {
    const OP: Op;
    type Item<'a>: Deserialize<'a>;
    fn question<'i, 'b: 'i>(parser: &'i Parser<'i>, item: &'i Self::Item<'b>) -> Result<Question<'i>, Problem>;
}

struct Checks;

impl Kind for Checks {
    const OP: Op = Op::Check;
    type Item<'a> = CheckItem<'a>;

    fn question<'i, 'b: 'i>(parser: &'i Parser<'i>, item: &'i CheckItem<'b>) -> Result<Question<'i>, Problem> {
        parser.check(item)
    }
}

struct Claims;

impl Kind for Claims {
    const OP: Op = Op::Claim;
    type Item<'a> = ClaimItem<'a>;

    fn question<'i, 'b: 'i>(parser: &'i Parser<'i>, item: &'i ClaimItem<'b>) -> Result<Question<'i>, Problem> {
        parser.claim(item)
    }
}

async fn single<K: Kind>(request: &HttpRequest, path: &str, payload: Payload, service: &Service) -> Result<HttpResponse, Problem> {
    let begun = Begun::new(request, payload, service).await?;
    let item: K::Item<'_> = body::parse(&begun.body, service.limits().json_depth)?;
    if request.headers().get_all("idempotency-key").count() > 1 {
        return Err(Problem::new(Code::InvalidField, "the Idempotency-Key header must be sent only once"));
    }
    let key = request.headers().get("idempotency-key").map(|v| std::str::from_utf8(v.as_bytes()));
    let key = key
        .transpose()
        .map_err(|_| Problem::new(Code::InvalidField, "the Idempotency-Key header must be valid UTF-8").with("pointer", "/key"))?;
    let key = key.map(header_key).transpose()?;
    let policy = begun.topic(service, path, 1).await?;
    let parser = Parser { header_key: key.as_deref(), ..begun.parser(service, &policy) };
    let question = K::question(&parser, &item)?;
    let op = K::OP;
    let home = question.query.key.home();
    traces::annotate(policy.topic.as_str(), op.as_str(), 1);
    // A caller's own deadline ends its waiting too; the service's default does not.
    let until = service.requested_timeout_of(request)?.map(|own| begun.at + own);
    match ask_waiting(service, request, &policy, &question, begun.deadline, until).await {
        Ok(answer) => {
            service.decisions.count_decisions(&policy.topic, op, std::iter::once((home, &answer)));
            service.decisions.record_duration(op, answer.tier, begun.at.elapsed());
            let mut response = ok(&shape(service, &policy, Some(&answer), &question));
            replay_headers(&mut response, &policy, &answer);
            Ok(response)
        }
        Err(refusal) => {
            undecided(service, &begun.caller, &policy, op, &question, refusal)?;
            Ok(ok(&shape(service, &policy, None, &question)))
        }
    }
}

/// Whoever passes a stored result on to its own caller finds here that it is one, and until when.
fn replay_headers(response: &mut HttpResponse, policy: &TopicPolicy, answer: &Decision) {
    let result = answer.record.result.as_ref().filter(|result| !result.omitted);
    if let Some(result) = result
        && answer.verdict == Verdict::Duplicate
        && policy.policies.mode == Mode::Enforce
    {
        let headers = response.headers_mut();
        headers.insert(HeaderName::from_static("idempotent-replayed"), HeaderValue::from_static("true"));
        let until = time_text(result.keep_until_ms.unwrap_or(answer.record.expires_ms)).and_then(|text| HeaderValue::try_from(text).ok());
        if let Some(until) = until {
            headers.insert(HeaderName::from_static("idempotency-expires"), until);
        }
    }
}

/// Asks, and asks again while somebody else is at it and the caller wants to wait. `own`: the deadline of the caller's header.
async fn ask_waiting(
    service: &Service,
    request: &HttpRequest,
    policy: &TopicPolicy,
    question: &Question<'_>,
    deadline: Instant,
    own: Option<Instant>,
) -> Result<Decision, Rejection> {
    // Where nobody is refused, nobody waits.
    if question.wait_ms == 0 || policy.policies.mode == Mode::Observe {
        return service.store.decide(&policy.topic, &[&question.query], deadline).await.pop().expect("one question, one answer");
    }
    // Whoever has closed its side while it waits is told what it was told before, and leaves the line to the others.
    let has_left = || connections::has_closed(request);
    let ask = async |deadline| disconnect::poll(&service.store, &policy.topic, &question.query, deadline, has_left).await;
    let until = Instant::now() + Duration::from_millis(question.wait_ms);
    let until = own.map_or(until, |own| own.min(until));
    // (The first look is no wait: its answer goes to whoever asked, as without `wait_ms`.)
    let answer = service.store.decide(&policy.topic, &[&question.query], deadline).await.pop().expect("one question, one answer")?;
    // A caller's own deadline may shorten a look, never lengthen it: what it shares a call with must not be sent, nor a line be held, for longer than the
    // service allows.
    let gone = Cell::new(false);
    let again = async || {
        let most = Instant::now() + service.deadline;
        let asked = if has_left() { None } else { ask(own.map_or(most, |own| own.min(most))).await };
        gone.set(asked.is_none());
        asked.unwrap_or(Err(Rejection::not_applied(RejectionKind::Overloaded)))
    };
    match service.waiting.wait(answer.clone(), (&question.query, policy), until, again).await {
        Err(_) if gone.get() => Ok(answer),
        other => other,
    }
}

/// `answer`: none where an observed question could not be decided.
fn shape<'a>(service: &'a Service, policy: &TopicPolicy, answer: Option<&'a Decision>, question: &'a Question<'_>) -> AnswerBody<'a> {
    let query = &question.query;
    let home: HomeId = query.key.home();
    let asked = Asked {
        claim: query.claim,
        key: query.key.as_str(),
        request_id: question.query.request.text(),
        home: &service.store.table().get(home).name,
        served_by: &service.instance,
        lease_asked_ms: query.lease_ms.unwrap_or(policy.lease_ms),
        decided_in: answer.and_then(|answer| answer.decided_in).map(|home| service.store.table().get(home).name.as_str()),
    };
    let mut body = match answer {
        Some(answer) => AnswerBody::new(answer, asked),
        None => AnswerBody::undecided(asked),
    };
    if policy.policies.mode == Mode::Observe {
        body = body.observed(query.claim.then(|| query.lease_ms.unwrap_or(policy.lease_ms)));
    }
    body.claim_token = token(service, policy, answer, query);
    body
}

/// The token of a claim that was granted; of a topic that is only observed whoever was not granted it gets one, too.
fn token(service: &Service, policy: &TopicPolicy, answer: Option<&Decision>, query: &Request<'_>) -> Option<String> {
    let granted = answer.filter(|answer| answer.verdict == Verdict::First);
    if !query.claim || granted.is_none() && policy.policies.mode == Mode::Enforce {
        return None;
    }
    let (digest, fence) = match granted {
        Some(answer) => (answer.digest, answer.record.fence),
        // (Nobody is ever granted the fence 0: a token of it ends nothing.)
        None => (policy.scope(service.store.secret(), &query.group).digest(&query.key), Fence(0)),
    };
    let token = ClaimToken {
        home: query.key.home(),
        topic: policy.topic.clone(),
        group: Some(query.group.clone().into_owned()),
        digest,
        fence,
        decided_in: granted.and_then(|answer| answer.decided_in),
    };
    Some(token.to_text(service.store.secret(), service.store.table()))
}
