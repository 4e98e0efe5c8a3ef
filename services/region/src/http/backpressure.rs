//! Answers that nobody has taken yet: bounded in sum.
//!
//! A large answer waits in memory for as long as its caller takes to read it. Small ones are bounded by the number of connections.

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

/// Handed to a connection at a time.
const PIECE: usize = 32 << 10;
/// How soon to ask again.
const RETRY_MS: u64 = 1000;

/// Bytes of large answers, and their limit.
#[derive(Debug)]
pub struct Unsent {
    bytes: AtomicUsize,
    max: usize,
}

impl Unsent {
    pub fn new(max: usize) -> Self {
        Self { bytes: AtomicUsize::new(0), max }
    }

    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn max(&self) -> usize {
        self.max
    }

    /// Counts an answer until it is dropped; `None`: there is no room. One that is larger than all the room has it to itself.
    pub fn hold(self: &Arc<Self>, bytes: usize) -> Option<Held> {
        let take = |held: usize| (held == 0 || held + bytes <= self.max).then_some(held + bytes);
        self.bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).ok().map(|_| Held { of: Arc::clone(self), bytes })
    }

    /// Refuses a request whose answer may be large while little room is left; the last quarter is for answers under way.
    pub fn admit(&self, method: &Method, path: &str) -> Result<(), Problem> {
        let may_be_large = path.ends_with("/batch") || *method == Method::GET && path.starts_with("/v1/");
        if may_be_large && self.bytes() > self.max / 4 * 3 { Err(overloaded()) } else { Ok(()) }
    }

    /// Has a large answer wait in pieces, counted. Without room for it the caller is told so: what was only read is not applied, the rest is told to
    /// whoever asks once more.
    pub fn carry(self: &Arc<Self>, response: ServiceResponse<BoxBody>) -> ServiceResponse<BoxBody> {
        let BodySize::Sized(size) = response.response().body().size() else { return response };
        if size <= PIECE as u64 {
            return response;
        }
        let reads = *response.request().method() == Method::GET;
        let (request, response) = response.into_parts();
        let (response, body) = response.into_parts();
        let bytes = match body.try_into_bytes() {
            Ok(bytes) => bytes,
            // Counted where it was made.
            Err(body) => return ServiceResponse::new(request, response.set_body(body)),
        };
        match self.hold(bytes.len()) {
            Some(held) => ServiceResponse::new(request, response.set_body(BoxBody::new(Pieces::new(bytes, Arc::new(held))))),
            None => refused(request, reads),
        }
    }
}

fn refused(request: HttpRequest, reads: bool) -> ServiceResponse<BoxBody> {
    let problem = if reads {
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

/// What is told where no more answers may wait.
pub fn overloaded() -> Problem {
    Problem::new(Code::Overloaded, "too many responses are waiting for slow clients to read them")
        .with("applied", "no")
        .with("retry", "any")
        .with("retry_after_ms", RETRY_MS)
}

/// Room taken, until it is dropped.
#[derive(Debug)]
pub struct Held {
    of: Arc<Unsent>,
    bytes: usize,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.of.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A body in pieces of one text, which its readers may share: the server copies no more of it than a slow one takes.
pub struct Pieces {
    rest: Bytes,
    /// (Given back with the last reader.)
    _held: Arc<Held>,
}

impl Pieces {
    pub fn new(text: Bytes, held: Arc<Held>) -> Self {
        Self { rest: text, _held: held }
    }
}

impl MessageBody for Pieces {
    type Error = Infallible;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.rest.len() as u64)
    }

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, Infallible>>> {
        let piece = self.rest.len().min(PIECE);
        Poll::Ready((piece > 0).then(|| Ok(self.rest.split_to(piece))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn room_is_counted_and_given_back() {
        let unsent = Arc::new(Unsent::new(100));
        let large = unsent.hold(1_000).expect("alone");
        assert!(unsent.hold(1).is_none());
        drop(large);
        let (a, b) = (unsent.hold(60).expect("room"), unsent.hold(40).expect("room"));
        assert!(unsent.hold(1).is_none());
        assert!(unsent.admit(&Method::POST, "/v1/topics/t/checks/batch").is_err());
        assert!(unsent.admit(&Method::GET, "/v1/claims").is_err());
        unsent.admit(&Method::POST, "/v1/topics/t/checks").expect("its answer is small");
        drop((a, b));
        unsent.admit(&Method::GET, "/v1/claims").expect("all room is back");
        let text = Bytes::from("0123456789".repeat(10_000));
        let held = Arc::new(unsent.hold(text.len()).expect("alone"));
        let whole = actix_web::body::to_bytes(Pieces::new(text.clone(), held)).await;
        assert_eq!(whole.expect("all of it"), text);
        assert_eq!(unsent.bytes(), 0);
    }
}
