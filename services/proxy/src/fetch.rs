//! Reads the backend's response to a request with an idempotency key, and buffers it so that it can be stored for replays.

use std::pin::pin;
use std::time::{Duration, Instant};

use actix_web::web::BytesMut;
use dedup_client::idempotency;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::timeout;

use crate::backend::Request;
use crate::failure::BackendError;
use crate::reply::{Body, Chunks, Reply};
use crate::responder::Responder;
use crate::state::Proxy;

/// How long to wait for the backend after the client got a 504 or left an event stream.
/// The claim is kept meanwhile, so that a retry cannot overlap.
const LATE_RESPONSE_WAIT: Duration = Duration::from_secs(600);

impl Proxy {
    /// Sends a claimed request, and buffers its response if it is small enough to store. Server-sent events also go to the client at once.
    pub async fn fetch(&self, request: Request, fence: Option<&str>, client: &mut Responder) -> Result<Reply, BackendError> {
        let mut reply = self.wait_for(self.backend.send(request, fence), client).await?;
        let limit = self.settings.response_bytes_max;
        let may_fit = reply.content_length().is_none_or(|length| length <= limit as u64);
        if reply.is_event_stream() {
            return self.relay_events(reply, client).await;
        }
        let Body::Streaming(mut chunks) = reply.body else { return Ok(reply) };
        let mut buffer = BytesMut::new();
        while may_fit && buffer.len() <= limit {
            let Some(chunk) = self.wait_for(chunks.try_next(), client).await? else {
                return Ok(Reply { body: Body::Buffered(buffer.freeze()), ..reply });
            };
            buffer.extend_from_slice(&chunk);
        }
        reply.body = Body::Streaming(stream::iter([Ok(buffer.freeze())]).chain(self.with_timeout(chunks)).boxed());
        Ok(reply)
    }

    /// Forwards an event stream to its end. The backend works while it streams, so the claim stays open until then.
    async fn relay_events(&self, reply: Reply, client: &mut Responder) -> Result<Reply, BackendError> {
        client.start_stream(&reply);
        let Body::Streaming(mut chunks) = reply.body else { return Ok(reply) };
        let (mut stored, mut client_seen) = (Some(BytesMut::new()), Instant::now());
        while let Some(chunk) = self.wait_for(chunks.try_next(), client).await? {
            match &mut stored {
                Some(body) if body.len() + chunk.len() <= self.settings.response_bytes_max => body.extend_from_slice(&chunk),
                _ => stored = None,
            }
            if client.forward(chunk).await {
                client_seen = Instant::now();
            } else if client_seen.elapsed() > LATE_RESPONSE_WAIT {
                return Err(BackendError::TimedOut);
            }
        }
        Ok(Reply { body: stored.map_or(Body::Streaming(chunks), |body| Body::Buffered(body.freeze())), ..reply })
    }

    /// Sends a request that could not be claimed. Nothing is stored, so nothing is buffered.
    pub async fn fetch_unclaimed(&self, request: Request) -> Result<Reply, BackendError> {
        let reply = within(self.settings.backend_timeout, self.backend.send(request, None)).await?;
        let Body::Streaming(chunks) = reply.body else { return Ok(reply) };
        Ok(Reply { body: Body::Streaming(self.with_timeout(chunks)), ..reply })
    }

    /// Waits for the backend. At the timeout, sends the client a 504 and keeps waiting.
    async fn wait_for<T>(&self, step: impl Future<Output = Result<T, BackendError>>, client: &mut Responder) -> Result<T, BackendError> {
        let mut step = pin!(step);
        if let Ok(result) = timeout(self.settings.backend_timeout, &mut step).await {
            return result;
        }
        // Move the request from `in_flight_slots` to the separate limit `late_slots`, so that a hung route does not block new requests.
        client.permits.clear();
        client.permits.push(self.late_slots.clone().try_acquire_owned().map_err(|_| BackendError::TimedOut)?);
        client.finish(idempotency::Reply::from(BackendError::TimedOut).into());
        within(LATE_RESPONSE_WAIT, step).await
    }

    fn with_timeout(&self, chunks: Chunks) -> Chunks {
        let limit = self.settings.backend_timeout;
        stream::try_unfold(
            chunks,
            move |mut chunks| async move { Ok(within(limit, chunks.try_next()).await?.map(|chunk| (chunk, chunks))) },
        )
        .boxed()
    }
}

async fn within<T>(limit: Duration, step: impl Future<Output = Result<T, BackendError>>) -> Result<T, BackendError> {
    timeout(limit, step).await.unwrap_or(Err(BackendError::TimedOut))
}
