//! Forwards requests to the backend and returns its responses. A "key" is a request's idempotency key or webhook delivery id.

mod body;
mod connect;

use actix_web::HttpRequest;
use actix_web::web::{Bytes, Payload};
use dedup_client::idempotency::{self, OF_A_CONNECTION};
use dedup_store::chain;
use futures_util::{StreamExt, TryStreamExt};
use http_body_util::BodyExt;
use hyper::header::{CONNECTION, CONTENT_LENGTH, EXPECT, HOST, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING, VIA};
use url::Url;

use crate::failure::BackendError;
use crate::outcome::{BAD_TARGET, Outcome};
use crate::reply::{Body, Reply};
use crate::settings::Settings;
use body::{RequestBody, buffered, upload};
use connect::{Connector, Pool};

pub type Request = hyper::Request<RequestBody>;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
/// Carries the claim's fence, which increases with each new owner of the key. A backend that stores it can reject an earlier owner.
const FENCE: HeaderName = HeaderName::from_static("dedup-fence");

/// The HTTP client for the backend.
pub struct Backend {
    /// The base URL, without a trailing slash.
    base: String,
    /// The path component of `base`.
    path: String,
    /// Whether `Host` names the backend. The client's value then moves to `X-Forwarded-Host`.
    rewrites_host: bool,
    /// The header that identifies the caller.
    caller: Option<String>,
    /// Connections for requests with a key. Such requests run on a shared runtime, which outlives the HTTP workers.
    keyed_pool: Pool,
    connector: Connector,
}

/// One HTTP worker's connections for requests without a key. Workers stop at different times, so they share none.
pub struct WorkerPool(Pool);

impl WorkerPool {
    /// Sends a request without a key.
    pub async fn pass(&self, request: Request) -> Result<Reply, idempotency::Reply> {
        Ok(exchange(&self.0, request, Outcome::Plain).await?)
    }
}

impl Backend {
    /// # Errors
    /// The upstream URL is invalid, or TLS cannot be set up.
    pub fn new(settings: &Settings) -> Result<Self, String> {
        let url = Url::parse(&settings.upstream).map_err(|error| error.to_string())?;
        let has_extra_parts = url.query().is_some() || url.fragment().is_some() || !url.username().is_empty() || url.password().is_some();
        if !matches!(url.scheme(), "http" | "https") || has_extra_parts {
            return Err("expected http(s)://host[:port][/path] without credentials, query or fragment".to_owned());
        }
        let connector = connect::connector(url.scheme() == "https").map_err(|error| chain(&error))?;
        Ok(Self {
            base: url.as_str().trim_end_matches('/').to_owned(),
            path: url.path().trim_end_matches('/').to_owned(),
            rewrites_host: settings.upstream_host,
            caller: settings.caller.as_ref().map(|caller| caller.header().to_owned()),
            keyed_pool: connect::pool(&connector),
            connector,
        })
    }

    pub fn worker_pool(&self) -> WorkerPool {
        WorkerPool(connect::pool(&self.connector))
    }

    /// Returns the path and query as the backend sees them. The request's fingerprint (its hash) then equals the one that the client
    /// library's middleware would compute inside the backend.
    pub fn path_of(&self, target: &str) -> String {
        format!("{}{target}", self.path)
    }

    /// Prepares a request whose body has been read.
    pub fn buffered_request(&self, request: &HttpRequest, body: Bytes) -> Result<Request, idempotency::Reply> {
        let mut forwarded = self.forwarded(request)?;
        forwarded.headers_mut().insert(CONTENT_LENGTH, body.len().into());
        Ok(forwarded.map(|()| buffered(body)))
    }

    /// Prepares a request whose body is forwarded as it arrives.
    pub fn streaming_request(&self, request: &HttpRequest, payload: Payload) -> Result<Request, idempotency::Reply> {
        let headers = request.headers();
        let is_chunked = headers.contains_key("transfer-encoding");
        let length = headers.get("content-length").and_then(|length| length.to_str().ok()?.trim().parse::<u64>().ok());
        let mut forwarded = self.forwarded(request)?;
        if is_chunked {
            forwarded.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        } else if let Some(length) = length {
            forwarded.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        let has_body = is_chunked || length.is_some_and(|length| length > 0);
        Ok(forwarded.map(|()| if has_body { upload(payload) } else { buffered(Bytes::new()) }))
    }

    /// Sends a request with a key. Returns when the response's head arrives.
    pub async fn send(&self, mut request: Request, fence: Option<&str>) -> Result<Reply, BackendError> {
        if let Some(fence) = fence.and_then(|fence| HeaderValue::try_from(fence).ok()) {
            request.headers_mut().insert(FENCE, fence);
        }
        exchange(&self.keyed_pool, request, Outcome::Done).await
    }

    /// Copies the method, target and headers, except those that frame the body.
    fn forwarded(&self, request: &HttpRequest) -> Result<hyper::Request<()>, idempotency::Reply> {
        let bad = |why: &str| idempotency::Reply::problem(BAD_TARGET, why);
        let target = request.uri().path_and_query().map_or("", |target| target.as_str());
        if !target.starts_with('/') || has_dot_segments(request.uri().path()) {
            return Err(bad("the path must start with / and must not contain a backslash or a . or .. segment"));
        }
        let forwarded = hyper::Request::builder().method(request.method().as_str()).uri(format!("{}{target}", self.base)).body(());
        let mut forwarded = forwarded.map_err(|error| bad(&error.to_string()))?;
        let pairs = request.headers().iter().filter_map(|(name, value)| {
            Some((HeaderName::from_bytes(name.as_str().as_bytes()).ok()?, HeaderValue::from_bytes(value.as_bytes()).ok()?))
        });
        let mut headers = without_hop_by_hop(pairs.collect(), self.caller.as_deref());
        for name in [CONTENT_LENGTH, EXPECT, FENCE] {
            headers.remove(name);
        }
        if self.rewrites_host
            && let Some(host) = headers.remove(HOST)
        {
            headers.entry(FORWARDED_HOST).or_insert(host);
        }
        let earlier_hops = headers.get_all(&FORWARDED_FOR).iter().filter_map(|value| value.to_str().ok().map(str::to_owned));
        let hops: Vec<String> = earlier_hops.chain(request.peer_addr().map(|peer| peer.ip().to_string())).collect();
        if let Ok(hops) = HeaderValue::try_from(hops.join(", ")) {
            headers.insert(FORWARDED_FOR, hops);
        }
        headers.append(VIA, HeaderValue::from_static("1.1 dedup"));
        *forwarded.headers_mut() = headers;
        Ok(forwarded)
    }
}

/// Whether the backend could resolve the path to one outside the upstream's base path.
fn has_dot_segments(path: &str) -> bool {
    path.contains('\\') || path.split('/').any(|part| matches!(part.to_ascii_lowercase().replace("%2e", ".").as_str(), "." | ".."))
}

/// Removes hop-by-hop headers. `keep` is the header that identifies the caller, which a client must not be able to remove by
/// listing it in `Connection`.
fn without_hop_by_hop(mut headers: HeaderMap, keep: Option<&str>) -> HeaderMap {
    let named = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(','));
    let named = named.map(|name| name.trim().to_ascii_lowercase()).filter(|name| Some(name.as_str()) != keep);
    let named: Vec<String> = named.collect();
    for name in named.iter().map(String::as_str).chain(OF_A_CONNECTION) {
        headers.remove(name);
    }
    headers
}

/// Sends the request, and returns when the response's head arrives. `outcome` labels the reply for the metrics.
async fn exchange(pool: &Pool, request: Request, outcome: Outcome) -> Result<Reply, BackendError> {
    let (head, body) = pool.request(request).await?.into_parts();
    let chunks = body.into_data_stream().map_err(|error| BackendError::Lost(chain(&error))).boxed();
    Ok(Reply { outcome, status: head.status.as_u16(), headers: without_hop_by_hop(head.headers, None), body: Body::Streaming(chunks) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dot_segments_and_backslashes_are_detected() {
        for bad in ["/a/../b", "/..", "/a/%2E%2e/b", "/./a", "/a/.%2e", "/a\\b"] {
            assert!(has_dot_segments(bad), "{bad}");
        }
        for good in ["/", "/a/b.c", "/a/...", "/..a", "//a", "/%2e%2ea"] {
            assert!(!has_dot_segments(good), "{good}");
        }
    }

    #[test]
    fn hop_by_hop_headers_are_removed() {
        let pairs = [("connection", "close, X-Mine, X-Yours"), ("x-mine", "1"), ("te", "trailers"), ("upgrade", "h2c"), ("x-yours", "2")];
        let headers = pairs.map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        let remaining = without_hop_by_hop(headers.into_iter().collect(), Some("x-yours"));
        assert_eq!(remaining.keys().map(HeaderName::as_str).collect::<Vec<_>>(), ["x-yours"]);
    }
}
