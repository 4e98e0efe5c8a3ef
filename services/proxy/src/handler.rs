//! The entry point for requests. A request with an idempotency key is buffered and claimed, and any other is passed through.

use std::time::Duration;

use actix_web::web::{Bytes, BytesMut, Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_client::idempotency::{self, Admission, KeyedRequest, Reason, RequestHead};
use dedup_store::watched;
use futures_util::StreamExt;
use tokio::sync::OwnedSemaphorePermit;

use crate::backend::WorkerPool;
use crate::cors;
use crate::once::PendingRequest;
use crate::outcome::{OVERLOADED, SLOW_BODY};
use crate::reply::Reply;
use crate::responder::Responder;
use crate::state::Proxy;

/// Time limit for receiving the body of a request with a key.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// The `Retry-After` value when the proxy is overloaded.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Handles one request.
pub async fn handle(request: HttpRequest, payload: Payload, proxy: Data<Proxy>, pool: Data<WorkerPool>) -> HttpResponse {
    let mut reply = dispatch(&request, payload, &proxy, &pool).await.unwrap_or_else(Reply::from);
    cors::allow(&proxy.settings.allowed_origins, &request, &mut reply);
    proxy.metrics.count(reply.outcome);
    reply.into_response(request.version())
}

async fn dispatch(request: &HttpRequest, payload: Payload, proxy: &Data<Proxy>, pool: &WorkerPool) -> Result<Reply, idempotency::Reply> {
    let (settings, backend, headers) = (&proxy.settings, &proxy.backend, request.headers());
    let (rules, source) = (&settings.rules, &settings.key_source);
    let target = backend.path_of(request.uri().path_and_query().map_or("/", |target| target.as_str()));
    let head = RequestHead::new(request.method().as_str(), &target, headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())));
    // `Admission::Once` means that the request is deduplicated. `None` means that the key is in the body, which must be read first.
    match source.admit_head(rules, &head) {
        Some(Admission::Pass) => return pool.pass(backend.streaming_request(request, payload)?).await,
        Some(Admission::Refuse(rejection)) => return Err(rejection),
        Some(Admission::Once(_)) | None => {}
    }
    // A slow upload uses memory for what has arrived, but does not count towards `--in-flight` yet.
    let (body, body_permit) = read_body(request, payload, proxy).await?;
    let key = match source.admit(rules, &head, &body) {
        Admission::Pass => return pool.pass(backend.buffered_request(request, body)?).await,
        Admission::Refuse(rejection) => return Err(rejection),
        Admission::Once(key) => key,
    };
    let caller = settings.caller.as_ref().filter(|_| !settings.anonymous_paths.contains(request.uri().path()));
    let caller = caller.map(|caller| caller.of(headers)).transpose()?;
    let slot = proxy.in_flight_slots.clone().try_acquire_owned();
    let slot = slot.map_err(|_| overloaded(&format!("the limit of {} concurrent requests with a key is reached", settings.in_flight)))?;

    let keyed = KeyedRequest::new(rules, source, &head, &body, caller.as_deref(), &key);
    let pending = PendingRequest { keyed, request: backend.buffered_request(request, body)? };

    // Run on the shared runtime, so that the work continues if the client disconnects or this HTTP worker stops.
    let (client, response) = Responder::new(vec![slot, body_permit]);
    let task_proxy = Data::clone(proxy);
    let work = proxy.tasks.track_future(async move { task_proxy.process_once(pending, client).await });
    {
        let _entered = proxy.runtime.enter();
        watched::spawn_call("request", work);
    }
    response
        .await
        .map_err(|_| idempotency::Reply::problem(Reason::INTERNAL, "the request may or may not have taken effect; see the proxy's log"))
}

/// Reads the whole body. Also returns the permit for the buffer space that it uses.
async fn read_body(
    request: &HttpRequest,
    mut payload: Payload,
    proxy: &Proxy,
) -> Result<(Bytes, OwnedSemaphorePermit), idempotency::Reply> {
    let max = proxy.settings.rules.request_bytes;
    let announced = request.headers().get("content-length").and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    if announced.is_some_and(|length| length > max) {
        return Err(idempotency::Reply::body_too_large(max));
    }
    let reserve = |bytes: usize| {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        proxy.body_budget.clone().try_acquire_many_owned(bytes).map_err(|_| overloaded("the proxy's buffer for request bodies is full"))
    };
    let (mut body, mut body_permit) = (BytesMut::new(), reserve(0)?);
    let read = async {
        while let Some(chunk) = payload.next().await {
            let chunk = chunk.map_err(|error| idempotency::Reply::problem(Reason::BROKEN_BODY, &error.to_string()))?;
            if body.len() + chunk.len() > max {
                return Err(idempotency::Reply::body_too_large(max));
            }
            body_permit.merge(reserve(chunk.len())?);
            body.extend_from_slice(&chunk);
        }
        Ok(())
    };
    let slow = |_| idempotency::Reply::problem(SLOW_BODY, &format!("the body did not arrive within {} s", BODY_TIMEOUT.as_secs()));
    tokio::time::timeout(BODY_TIMEOUT, read).await.map_err(slow)??;
    Ok((body.freeze(), body_permit))
}

fn overloaded(why: &str) -> idempotency::Reply {
    idempotency::Reply::problem(OVERLOADED, why).after(RETRY_AFTER)
}
