//! Sends the response to a client whose request runs in another task.

use actix_web::web::Bytes;
use futures_util::{StreamExt, stream};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::failure::BackendError;
use crate::outcome::Outcome;
use crate::reply::{Body, Reply};

/// How many chunks of server-sent events are buffered while the client is not reading.
const BUFFERED_CHUNKS_MAX: usize = 4;

/// The client of one request. Sending to a client that has left, or that already has a response, does nothing.
pub struct Responder {
    state: State,
    /// False if duplicates are not being blocked, which adds `Idempotency-Enforced: false` to the response.
    pub enforced: bool,
    /// The request's permits from the limits on concurrent requests and buffered bytes.
    pub permits: Vec<OwnedSemaphorePermit>,
}

enum State {
    Waiting(oneshot::Sender<Reply>),
    /// The client has the head of an event stream.
    Streaming {
        chunks: mpsc::Sender<Bytes>,
        /// Sending ends the stream normally. Dropping this sender breaks the stream off.
        end: oneshot::Sender<()>,
    },
    Finished,
}

impl Responder {
    pub fn new(permits: Vec<OwnedSemaphorePermit>) -> (Self, oneshot::Receiver<Reply>) {
        let (sender, receiver) = oneshot::channel();
        (Self { state: State::Waiting(sender), enforced: true, permits }, receiver)
    }

    /// Sends the response. After [`Responder::start_stream`], ends the stream instead, or breaks it off if `reply` is an error.
    pub fn finish(&mut self, reply: Reply) {
        match std::mem::replace(&mut self.state, State::Finished) {
            State::Waiting(client) => _ = client.send(if self.enforced { reply } else { reply.unenforced() }),
            State::Streaming { end, .. } if !matches!(reply.outcome, Outcome::Rejected(_)) => _ = end.send(()),
            State::Streaming { .. } | State::Finished => {}
        }
    }

    /// Sends the status and headers of `head` now. The body follows through [`Responder::forward`].
    pub fn start_stream(&mut self, head: &Reply) {
        let (chunks, mut received) = mpsc::channel(BUFFERED_CHUNKS_MAX);
        let (end, ended) = oneshot::channel();
        let broken = |_| Err(BackendError::Lost("the event stream was interrupted".to_owned()));
        let ending = stream::once(ended).filter_map(move |ended| std::future::ready(ended.err().map(broken)));
        let body = stream::poll_fn(move |context| received.poll_recv(context)).map(Ok).chain(ending).boxed();
        self.finish(Reply { outcome: head.outcome, status: head.status, headers: head.headers.clone(), body: Body::Streaming(body) });
        self.state = State::Streaming { chunks, end };
    }

    /// Forwards a chunk of the stream. Returns whether the client is still connected.
    pub async fn forward(&mut self, chunk: Bytes) -> bool {
        let State::Streaming { chunks, .. } = &self.state else { return false };
        chunks.send(chunk).await.is_ok()
    }
}
