//! `Idempotency-Key` middleware for actix-web: a request runs once, and a retry receives the stored response.
//!
//! ```no_run
//! use actix_web::{App, HttpResponse, HttpServer, web};
//! use dedup_client::Client;
//! use dedup_client::actix::{IdempotencyKey, header};
//! use dedup_client::idempotency::Rules;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let client = Client::new("http://127.0.0.1:8080")?;
//!     let rules = Rules { region: Some("eu".into()), ..Rules::new("payments") };
//!     let once = IdempotencyKey::new(client, rules, header("x-customer"));
//!     let pay = || async { HttpResponse::Created().body("paid") };
//!     HttpServer::new(move || App::new().wrap(once.clone()).route("/payments", web::post().to(pay))).bind("127.0.0.1:8090")?.run().await?;
//!     Ok(())
//! }
//! ```

use std::future::{Ready, ready};
use std::panic::resume_unwind;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use actix_web::body::{BoxBody, EitherBody, MessageBody, to_bytes};
use actix_web::dev::{Payload, Service, ServiceRequest, ServiceResponse, Transform, forward_ready};
use actix_web::error::InternalError;
use actix_web::http::StatusCode;
use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue};
use actix_web::http::uri::PathAndQuery;
use actix_web::{Error, HttpResponse, rt, web};

use crate::idempotency::middleware::{Middleware, broken_response, read_response};
use crate::idempotency::{self, Admission, AnonymousPaths, Api, Begun, KeySource, KeyedRequest, NoEffect, Reply, RequestHead, Rules};
use crate::{Client, Lease};

/// The middleware, for `App::wrap`.
///
/// Responses are buffered until they are recorded, so do not use this for streaming. The handler keeps running if the client disconnects,
/// and a retry receives its response.
#[derive(Clone)]
pub struct IdempotencyKey(Middleware<ServiceRequest>);

/// Returns a function that reads the caller's identity from the header `name`, for APIs behind a gateway that sets it. The header must
/// occur exactly once. Its value must be stable, so do not use a token that rotates.
pub fn header(name: &'static str) -> impl Fn(&ServiceRequest) -> Option<String> + Send + Sync {
    move |request| idempotency::caller(request.headers().get_all(name).map(HeaderValue::as_bytes))
}

impl IdempotencyKey {
    /// Creates the middleware. `caller` identifies the sender of a request, so that one customer never receives another's response. A
    /// request with a key is rejected with 400 if `caller` returns `None` or a blank name.
    pub fn new(client: Client, rules: Rules, caller: impl Fn(&ServiceRequest) -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Middleware::new(client, rules, Some(Arc::new(caller))))
    }

    /// Creates the middleware for an API that does not identify its callers. All clients share one set of keys, and a retry must have the
    /// same credential headers as the first request.
    #[must_use]
    pub fn without_caller(client: Client, rules: Rules) -> Self {
        Self(Middleware::new(client, rules, None))
    }

    /// Takes the key from the header of [`KeySource::idempotency_header`] instead of `Idempotency-Key`.
    ///
    /// # Panics
    /// If `source` is a webhook's. Use [`Self::with_webhook`] for that.
    #[must_use]
    pub fn with_key_source(mut self, source: KeySource) -> Self {
        self.0.set_key_source(source);
        self
    }

    /// Deduplicates the webhook deliveries to `paths` by their ids, and leaves other requests alone. A delivery without its id gets 400.
    /// A path is exact, apart from one trailing slash. One that ends in `/**` covers everything below it.
    ///
    /// # Errors
    /// [`Error::Argument`](crate::Error::Argument) if `source` is not a webhook's, or if `paths` is empty or has an invalid path.
    pub fn with_webhook(mut self, source: KeySource, paths: impl IntoIterator<Item = impl Into<String>>) -> crate::Result<Self> {
        self.0.set_webhook(source, paths.into_iter().map(Into::into).collect())?;
        Ok(self)
    }

    /// Sets the statuses that mean that a request had no effect, so that its retry runs. `Dedup-No-Effect: true` always means that.
    #[must_use]
    pub fn with_no_effect(mut self, no_effect: NoEffect) -> Self {
        self.0.api = self.0.api.with_no_effect(no_effect);
        self
    }

    /// Sets the paths, such as `/signup`, on which a request need not identify its caller.
    #[must_use]
    pub fn with_anonymous_paths(mut self, paths: AnonymousPaths) -> Self {
        self.0.anonymous_paths = Arc::new(paths);
        self
    }

    async fn handle<S, B>(self, service: Rc<S>, mut request: ServiceRequest) -> Result<ServiceResponse, Error>
    where
        S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error> + 'static,
        B: MessageBody + 'static,
    {
        let limit = self.0.api.rules().request_bytes;
        let payload = request.extract::<web::Payload>().await?;
        let Ok(body) = payload.to_bytes_limited(limit).await else {
            return Ok(request.into_response(to_response(Reply::body_too_large(limit))));
        };
        let body = body?;
        let identified = self.0.identify(&request, &request_head(&request), &body);
        request.set_payload(Payload::from(body));
        match identified {
            Err(reply) => Ok(request.into_response(to_response(reply))),
            Ok(None) => Ok(service.call(request).await?.map_into_boxed_body()),
            // A separate task keeps running if the client disconnects.
            Ok(Some(keyed)) => {
                rt::spawn(run_once(self.0.api, keyed, service, request)).await.unwrap_or_else(|error| resume_unwind(error.into_panic()))
            }
        }
    }
}

/// Claims the request's key, runs the application's handler if the key is granted, and records its response.
async fn run_once<S, B>(api: Api, keyed: KeyedRequest, service: Rc<S>, request: ServiceRequest) -> Result<ServiceResponse, Error>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error>,
    B: MessageBody,
{
    let lease = match api.claim(&keyed).await {
        Begun::First(lease) => lease,
        Begun::Answer(reply) => return Ok(request.into_response(to_response(reply))),
    };
    let (lease, app_response) = api.run(lease, &keyed, async { service.call(request).await }).await;
    match app_response {
        Ok(app_response) => {
            let (request, app_response) = app_response.into_parts();
            Ok(ServiceResponse::new(request, record(&api, lease, &keyed, app_response).await))
        }
        Err(error) => {
            let (first, second) = (error.error_response(), error.error_response());
            // Some errors return their response only once. Wrap only those, so that outer middleware can still downcast the others.
            let is_repeatable = (first.status(), first.body().size()) == (second.status(), second.body().size());
            let app_response = record(&api, lease, &keyed, first).await;
            Err(if is_repeatable { error } else { InternalError::from_response(error, app_response).into() })
        }
    }
}

/// Buffers the application's response, records it under the request's key, and returns the response to send.
async fn record(api: &Api, mut lease: Lease, keyed: &KeyedRequest, app_response: HttpResponse<impl MessageBody>) -> HttpResponse {
    let (mut head, body) = app_response.into_parts();
    let Some(body) = read_response(&mut lease, to_bytes(body)).await else { return to_response(broken_response()) };
    let stored = api.rules().stored(head.status().as_u16(), header_pairs(head.headers()), &body);
    if !api.record(lease, keyed, stored).await {
        head.headers_mut().insert(HeaderName::from_static("idempotency-enforced"), HeaderValue::from_static("false"));
    }
    head.set_body(BoxBody::new(body))
}

fn strip_no_effect_header<B>(mut app_response: Result<ServiceResponse<B>, Error>) -> Result<ServiceResponse<B>, Error> {
    match &mut app_response {
        Ok(response) => _ = response.headers_mut().remove(NoEffect::HEADER),
        Err(error) => error.add_response_mapper(|mut response| {
            response.headers_mut().remove(NoEffect::HEADER);
            response
        }),
    }
    app_response
}

fn request_head(request: &ServiceRequest) -> RequestHead<'_> {
    let target = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
    RequestHead::new(request.method().as_str(), target, header_pairs(request.headers()))
}

fn header_pairs(headers: &HeaderMap) -> impl Iterator<Item = (&str, &[u8])> {
    headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()))
}

fn to_response(reply: Reply) -> HttpResponse {
    let mut response = HttpResponse::build(StatusCode::from_u16(reply.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR));
    for header in reply.header_bytes() {
        response.append_header(header);
    }
    response.body(reply.body)
}

impl<S, B> Transform<S, ServiceRequest> for IdempotencyKey
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error> + 'static,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse<EitherBody<B>>;
    type Error = Error;
    type Transform = Once<S>;
    type InitError = ();
    type Future = Ready<Result<Once<S>, ()>>;

    fn new_transform(&self, service: S) -> Self::Future {
        ready(Ok(Once { middleware: self.clone(), service: Rc::new(service) }))
    }
}

/// A service behind the middleware.
pub struct Once<S> {
    middleware: IdempotencyKey,
    service: Rc<S>,
}

impl<S, B> Service<ServiceRequest> for Once<S>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error> + 'static,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse<EitherBody<B>>;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Error>>>>;

    forward_ready!(service);

    fn call(&self, request: ServiceRequest) -> Self::Future {
        match self.middleware.0.admit_head(&request_head(&request)) {
            Some(Admission::Pass) => {
                let passed = self.service.call(request);
                Box::pin(async { Ok(strip_no_effect_header(passed.await)?.map_into_left_body()) })
            }
            Some(Admission::Refuse(reply)) => Box::pin(ready(Ok(request.into_response(to_response(reply)).map_into_right_body()))),
            Some(Admission::Once(_)) | None => {
                let handled = self.middleware.clone().handle(Rc::clone(&self.service), request);
                Box::pin(async { Ok(strip_no_effect_header(handled.await)?.map_into_right_body()) })
            }
        }
    }
}
