//! `Idempotency-Key` layer for tower services such as axum and hyper: a request runs once, and a retry receives the stored response.
//!
//! ```no_run
//! use axum::Router;
//! use axum::routing::post;
//! use dedup_client::Client;
//! use dedup_client::idempotency::Rules;
//! use dedup_client::tower::{IdempotencyKeyLayer, header};
//!
//! # async fn serve() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::new("http://127.0.0.1:8080")?;
//! let rules = Rules { region: Some("eu".into()), ..Rules::new("payments") };
//! let app = Router::new()
//!     .route("/payments", post(async || "paid"))
//!     .layer(IdempotencyKeyLayer::new(client, rules, header("x-customer")));
//! axum::serve(tokio::net::TcpListener::bind("127.0.0.1:8090").await?, app).await?;
//! # Ok(())
//! # }
//! ```

use std::mem::replace;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::TryFutureExt;
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body::Body;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use tower_layer::Layer;
use tower_service::Service;

use crate::Client;
use crate::client::lease::shield;
use crate::idempotency::middleware::{Middleware, broken_response, read_response};
use crate::idempotency::{
    self, Admission, AnonymousPaths, Api, Begun, KeySource, KeyedRequest, NoEffect, Reason, Reply, RequestHead, Rules,
};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The tower layer. Request and response bodies must implement `From<Bytes>`, as `axum::body::Body` and `http_body_util::Full<Bytes>` do.
///
/// Responses are buffered until they are recorded, so do not use this for streaming. The handler keeps running if the client disconnects,
/// and a retry receives its response.
#[derive(Clone)]
pub struct IdempotencyKeyLayer(Middleware<Parts>);

/// Returns a function that reads the caller's identity from the header `name`, for APIs behind a gateway that sets it. The header must
/// occur exactly once. Its value must be stable, so do not use a token that rotates.
pub fn header(name: &'static str) -> impl Fn(&Parts) -> Option<String> + Send + Sync {
    move |request| idempotency::caller(request.headers.get_all(name).into_iter().map(HeaderValue::as_bytes))
}

impl IdempotencyKeyLayer {
    /// Creates the layer. `caller` identifies the sender of a request, so that one customer never receives another's response. A request
    /// with a key is rejected with 400 if `caller` returns `None` or a blank name.
    pub fn new(client: Client, rules: Rules, caller: impl Fn(&Parts) -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Middleware::new(client, rules, Some(Arc::new(caller))))
    }

    /// Creates the layer for an API that does not identify its callers. All clients share one set of keys, and a retry must have the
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

    async fn handle<S, In, Out>(self, mut service: S, parts: Parts, body: In) -> Result<Response<Out>, S::Error>
    where
        S: Service<Request<In>, Response = Response<Out>, Error: Send + 'static, Future: Send> + Send + 'static,
        In: Body<Data: Send, Error: Into<BoxError>> + From<Bytes> + Send + 'static,
        Out: Body<Data: Send, Error: Into<BoxError>> + From<Bytes> + Send + 'static,
    {
        let rules = self.0.api.rules();
        let body = match Limited::new(body, rules.request_bytes).collect().await {
            Ok(body) => body.to_bytes(),
            Err(error) if error.is::<LengthLimitError>() => return Ok(to_response(Reply::body_too_large(rules.request_bytes))),
            Err(_) => return Ok(to_response(Reply::problem(Reason::BROKEN_BODY, "the request was not processed"))),
        };
        let identified = self.0.identify(&parts, &request_head(&parts), &body);
        let request = Request::from_parts(parts, body.into());
        match identified {
            Err(reply) => Ok(to_response(reply)),
            Ok(None) => service.call(request).await,
            // `shield` spawns a task, which keeps running if the client disconnects.
            Ok(Some(keyed)) => shield(run_once(self.0.api, keyed, service, request)).await,
        }
    }
}

/// Claims the request's key, runs the application's handler if the key is granted, and records its response.
async fn run_once<S, In, Out>(api: Api, keyed: KeyedRequest, mut service: S, request: Request<In>) -> Result<Response<Out>, S::Error>
where
    S: Service<Request<In>, Response = Response<Out>>,
    Out: Body + From<Bytes>,
{
    let lease = match api.claim(&keyed).await {
        Begun::First(lease) => lease,
        Begun::Answer(reply) => return Ok(to_response(reply)),
    };
    let (mut lease, app_response) = api.run(lease, &keyed, async { service.call(request).await }).await;
    let (mut head, body) = match app_response {
        Ok(app_response) => app_response.into_parts(),
        Err(error) => {
            api.record_error(lease, &keyed).await;
            return Err(error);
        }
    };
    let Some(body) = read_response(&mut lease, body.collect()).await else { return Ok(to_response(broken_response())) };
    let body = body.to_bytes();
    let stored = api.rules().stored(head.status.as_u16(), header_pairs(&head.headers), &body);
    if !api.record(lease, &keyed, stored).await {
        head.headers.insert("idempotency-enforced", HeaderValue::from_static("false"));
    }
    Ok(Response::from_parts(head, body.into()))
}

fn strip_no_effect_header<B>(mut response: Response<B>) -> Response<B> {
    response.headers_mut().remove(NoEffect::HEADER);
    response
}

fn request_head(parts: &Parts) -> RequestHead<'_> {
    let target = parts.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    RequestHead::new(parts.method.as_str(), target, header_pairs(&parts.headers))
}

fn header_pairs(headers: &HeaderMap) -> impl Iterator<Item = (&str, &[u8])> {
    headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()))
}

fn to_response<B: From<Bytes>>(reply: Reply) -> Response<B> {
    let mut response = Response::new(());
    *response.status_mut() = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    for (name, value) in reply.header_bytes() {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            response.headers_mut().append(name, value);
        }
    }
    response.map(|()| B::from(reply.body.into()))
}

impl<S> Layer<S> for IdempotencyKeyLayer {
    type Service = Once<S>;

    fn layer(&self, service: S) -> Once<S> {
        Once { layer: self.clone(), service }
    }
}

/// A service behind the layer.
#[derive(Clone)]
pub struct Once<S> {
    layer: IdempotencyKeyLayer,
    service: S,
}

impl<S, In, Out> Service<Request<In>> for Once<S>
where
    S: Service<Request<In>, Response = Response<Out>, Error: Send + 'static, Future: Send> + Clone + Send + 'static,
    In: Body<Data: Send, Error: Into<BoxError>> + From<Bytes> + Send + 'static,
    Out: Body<Data: Send, Error: Into<BoxError>> + From<Bytes> + Send + 'static,
{
    type Response = Response<Out>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Out>, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let (parts, body) = request.into_parts();
        match self.layer.0.admit_head(&request_head(&parts)) {
            Some(Admission::Pass) => Box::pin(self.service.call(Request::from_parts(parts, body)).map_ok(strip_no_effect_header)),
            Some(Admission::Refuse(reply)) => Box::pin(async { Ok(to_response(reply)) }),
            Some(Admission::Once(_)) | None => {
                // Call the instance that `poll_ready` reported as ready, and keep its clone.
                let next = self.service.clone();
                Box::pin(self.layer.clone().handle(replace(&mut self.service, next), parts, body).map_ok(strip_no_effect_header))
            }
        }
    }
}
