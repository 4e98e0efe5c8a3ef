//! Limits the total memory of responses that clients have not read yet.
//!
//! A large response stays in memory until its client has read it. Small ones are limited by the number of connections.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::ServiceResponse;
use actix_web::http::Method;
use actix_web::web::Bytes;
use actix_web::{HttpRequest, ResponseError};

use crate::http::problem::{Code, Problem};

/// The number of bytes passed to a connection at a time. A response up to this size is not counted.
const CHUNK_BYTES: usize = 32 << 10;
/// The `retry_after_ms` of a rejected request.
const RETRY_MS: u64 = 1000;

/// The total size of the large responses in memory, and its limit.
#[derive(Debug)]
pub struct UnsentResponses {
    bytes: AtomicUsize,
    max: usize,
}

impl UnsentResponses {
    pub fn new(max: usize) -> Self {
        Self { bytes: AtomicUsize::new(0), max }
    }

    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn max(&self) -> usize {
        self.max
    }

    /// Reserves memory for a response until the result is dropped. Returns `None` if that would exceed the limit.
    ///
    /// A response that is larger than the limit is accepted if nothing else is reserved.
    pub fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let add = |used: usize| (used == 0 || used + bytes <= self.max).then_some(used + bytes);
        self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok().map(|_| Reservation { unsent: Arc::clone(self), bytes })
    }

    /// Rejects a request that may have a large response if over three quarters of the limit are used. The last quarter is for
    /// requests that are already running.
    pub fn admit(&self, method: &Method, path: &str) -> Result<(), Problem> {
        let may_be_large = path.ends_with("/batch") || *method == Method::GET && path.starts_with("/v1/");
        if may_be_large && self.bytes() > self.max / 4 * 3 { Err(overloaded()) } else { Ok(()) }
    }

    /// Reserves memory for a large response and sends it in chunks.
    ///
    /// If the limit is reached, the response is replaced by a 503. The 503 reports a `GET` as not applied. For other methods it reports
    /// an unknown outcome, which the client resolves by retrying.
    pub fn track(self: &Arc<Self>, response: ServiceResponse<BoxBody>) -> ServiceResponse<BoxBody> {
        let BodySize::Sized(size) = response.response().body().size() else { return response };
        if size <= CHUNK_BYTES as u64 {
            return response;
        }
        let is_read = *response.request().method() == Method::GET;
        let (request, response) = response.into_parts();
        let (response, body) = response.into_parts();
        let bytes = match body.try_into_bytes() {
            Ok(bytes) => bytes,
            // A streamed body has made its own reservation.
            Err(body) => return ServiceResponse::new(request, response.set_body(body)),
        };
        match self.reserve(bytes.len()) {
            Some(reservation) => {
                ServiceResponse::new(request, response.set_body(BoxBody::new(ChunkedBody::new(bytes, Arc::new(reservation)))))
            }
            None => dropped_response(request, is_read),
        }
    }
}

fn dropped_response(request: HttpRequest, is_read: bool) -> ServiceResponse<BoxBody> {
    let problem = if is_read {
        overloaded()
    } else {
        let detail = "the response was dropped because the send buffer is full; retry the same request, with the same request_id if any";
        Problem::new(Code::ClaimOutcomeUnknown, detail)
            .with("applied", "unknown")
            .with("retry", "same_request_id")
            .with("retry_after_ms", RETRY_MS)
    };
    ServiceResponse::new(request, problem.error_response())
}

/// Returns the problem for a request that is rejected because too many responses are unread.
pub fn overloaded() -> Problem {
    Problem::new(Code::Overloaded, "too many responses are waiting for slow clients to read them")
        .with("applied", "no")
        .with("retry", "any")
        .with("retry_after_ms", RETRY_MS)
}

/// Reserved memory, which is released on drop.
#[derive(Debug)]
pub struct Reservation {
    unsent: Arc<UnsentResponses>,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.unsent.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A body that is sent in chunks, so that the server copies only what a slow client is ready to read. Responses can share its buffer.
pub struct ChunkedBody {
    rest: Bytes,
    /// Released when the last response that shares the buffer is dropped.
    _reservation: Arc<Reservation>,
}

impl ChunkedBody {
    pub fn new(text: Bytes, reservation: Arc<Reservation>) -> Self {
        Self { rest: text, _reservation: reservation }
    }
}

impl MessageBody for ChunkedBody {
    type Error = Infallible;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.rest.len() as u64)
    }

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, Infallible>>> {
        let chunk_bytes = self.rest.len().min(CHUNK_BYTES);
        Poll::Ready((chunk_bytes > 0).then(|| Ok(self.rest.split_to(chunk_bytes))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn memory_is_reserved_and_released() {
        let unsent = Arc::new(UnsentResponses::new(100));
        let large = unsent.reserve(1_000).expect("nothing else is reserved");
        assert!(unsent.reserve(1).is_none());
        drop(large);
        let (a, b) = (unsent.reserve(60).expect("fits"), unsent.reserve(40).expect("fits"));
        assert!(unsent.reserve(1).is_none());
        assert!(unsent.admit(&Method::POST, "/v1/topics/t/checks/batch").is_err());
        assert!(unsent.admit(&Method::GET, "/v1/claims").is_err());
        unsent.admit(&Method::POST, "/v1/topics/t/checks").expect("the response is small");
        drop((a, b));
        unsent.admit(&Method::GET, "/v1/claims").expect("nothing is reserved");
        let text = Bytes::from("0123456789".repeat(10_000));
        let reservation = Arc::new(unsent.reserve(text.len()).expect("nothing else is reserved"));
        let whole = actix_web::body::to_bytes(ChunkedBody::new(text.clone(), reservation)).await;
        assert_eq!(whole.expect("the body is readable"), text);
        assert_eq!(unsent.bytes(), 0);
    }
}
