//! Runs one metrics collection at a time, which concurrent scrapes share.
//!
//! A collection reads every series of the process. With one collection per scrape, a few scrapers that time out and retry would
//! keep the process busy with results that are never read.

use std::sync::{Arc, Mutex, PoisonError};

use actix_web::web::Bytes;
use dedup_runtime::metrics::MetricsError;
use dedup_store::chain;
use tokio::sync::{Semaphore, watch};

use crate::http::backpressure::{ChunkedBody, Reservation, UnsentResponses, overloaded};
use crate::http::problem::{Code, Problem};

/// The limit on concurrent scrapes. Normally there are one or two Prometheus servers.
const SCRAPES_MAX: usize = 16;

/// The metrics text, and its reservation in the budget for unsent responses.
type Collected = Result<(Bytes, Arc<Reservation>), Problem>;

/// The collection in progress, if any.
#[derive(Debug)]
pub struct Scrapes {
    running: Arc<Mutex<Option<watch::Receiver<Option<Collected>>>>>,
    permits: Semaphore,
}

impl Default for Scrapes {
    fn default() -> Self {
        Self { running: Arc::default(), permits: Semaphore::new(SCRAPES_MAX) }
    }
}

impl Scrapes {
    /// Returns the text of the collection in progress, or starts one by running `collect` on a blocking thread.
    /// All readers share one copy of the text, however slowly they read.
    pub async fn text(
        &self,
        unsent: &Arc<UnsentResponses>,
        collect: impl FnOnce() -> Result<Bytes, MetricsError> + Send + 'static,
    ) -> Result<ChunkedBody, Problem> {
        self.collected(unsent, collect).await.map(|(text, reservation)| ChunkedBody::new(text, reservation))
    }

    /// Like [`Scrapes::text`], without the series of topics and machines that `visible` rejects.
    pub async fn text_of_topics(
        &self,
        unsent: &Arc<UnsentResponses>,
        collect: impl FnOnce() -> Result<Bytes, MetricsError> + Send + 'static,
        visible: impl Fn(&str) -> bool,
    ) -> Result<ChunkedBody, Problem> {
        let (all, _reservation) = self.collected(unsent, collect).await?;
        let text: String =
            String::from_utf8_lossy(&all).split_inclusive('\n').filter(|line| topic_of(line).is_none_or(|topic| visible(&topic))).collect();
        let reservation = unsent.reserve(text.len()).ok_or_else(overloaded)?;
        Ok(ChunkedBody::new(text.into(), Arc::new(reservation)))
    }

    async fn collected(
        &self,
        unsent: &Arc<UnsentResponses>,
        collect: impl FnOnce() -> Result<Bytes, MetricsError> + Send + 'static,
    ) -> Collected {
        let Ok(_permit) = self.permits.try_acquire() else {
            let problem = Problem::new(Code::Overloaded, format!("too many concurrent scrapes (limit {SCRAPES_MAX})"));
            return Err(problem.with("applied", "no").with("retry", "any").with("retry_after_ms", 1000));
        };
        let mut receiver = self.join(Arc::clone(unsent), collect);
        let result = receiver.wait_for(Option::is_some).await.ok().and_then(|result| result.clone());
        // The sender is dropped without a value if the collection panics.
        result.unwrap_or_else(|| Err(failed("metrics collection ended without a result")))
    }

    fn join(
        &self,
        unsent: Arc<UnsentResponses>,
        collect: impl FnOnce() -> Result<Bytes, MetricsError> + Send + 'static,
    ) -> watch::Receiver<Option<Collected>> {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(running) = running.as_ref() {
            return running.clone();
        }
        let (sender, receiver) = watch::channel(None);
        *running = Some(receiver.clone());
        let slot = Arc::clone(&self.running);
        tokio::task::spawn_blocking(move || {
            let guard = RunningGuard(slot);
            let collected = match collect() {
                Ok(text) => unsent.reserve(text.len()).map(|reservation| (text, Arc::new(reservation))).ok_or_else(overloaded),
                Err(error) => Err(failed(&chain(&error))),
            };
            // Scrapes that arrive from now on must start a new collection.
            drop(guard);
            sender.send_replace(Some(collected));
        });
        receiver
    }
}

/// Returns the topic that a line of Prometheus text is about. A group's name may contain commas, but its quotes are escaped, so it cannot
/// be mistaken for a `topic` label.
fn topic_of(line: &str) -> Option<String> {
    let (_, labels) = line.split_once('{')?;
    labels.split(',').find_map(|label| match label.split_once("=\"")? {
        ("topic", rest) => Some(rest.split_once('"')?.0.to_owned()),
        ("machine", rest) => Some(format!("machine/{}", rest.split_once('"')?.0)),
        _ => None,
    })
}

fn failed(error: &str) -> Problem {
    tracing::error!(error, "failed to render metrics");
    Problem::new(Code::Internal, "failed to render metrics")
}

/// Marks the collection as finished when dropped, even after a panic.
struct RunningGuard(Arc<Mutex<Option<watch::Receiver<Option<Collected>>>>>);

impl Drop for RunningGuard {
    fn drop(&mut self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use actix_web::body::to_bytes;
    use futures_util::FutureExt;
    use futures_util::future::{join, join_all};

    use super::*;

    #[test]
    fn a_group_cannot_pass_for_a_topic() {
        for group in [r#"a,topic=\"mine\""#, "a,topic=", "a,machine="] {
            assert_eq!(topic_of(&format!(r#"total{{group="{group}",region="eu",topic="theirs"}} 1"#)).as_deref(), Some("theirs"));
        }
    }

    #[tokio::test]
    async fn concurrent_scrapes_share_one_collection_up_to_a_limit() {
        let (scrapes, unsent) = (Scrapes::default(), Arc::new(UnsentResponses::new(1 << 20)));
        let text = async |collect| to_bytes(scrapes.text(&unsent, collect).await?).await.map_err(|never| -> Problem { match never {} });
        let made = Arc::new(AtomicUsize::new(0));
        // A collection cannot end while the test holds this lock, so every scraper has time to join it.
        let gate = Arc::new(tokio::sync::Mutex::new(()));
        let collect = || {
            let (made, gate) = (Arc::clone(&made), Arc::clone(&gate));
            move || {
                drop(gate.blocking_lock());
                Ok(Bytes::from(made.fetch_add(1, Ordering::SeqCst).to_string()))
            }
        };
        // Scrapes that are cancelled at once still share one collection.
        let closed = gate.lock().await;
        for _ in 0..50 {
            assert!(text(collect()).now_or_never().is_none());
        }
        let (results, ()) = join(join_all((0..30).map(|_| text(collect()))), async { drop(closed) }).await;
        let (texts, rejected): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
        assert_eq!((texts.len(), rejected.len()), (SCRAPES_MAX, 30 - SCRAPES_MAX));
        assert!(rejected.into_iter().all(|rejected| rejected.is_err_and(|problem| problem.code == Code::Overloaded)));
        assert_eq!(made.load(Ordering::SeqCst), 1);
        assert_eq!(text(collect()).await.expect("a new collection"), made.load(Ordering::SeqCst).saturating_sub(1).to_string());
        let panics = scrapes.text(&unsent, || panic!("on purpose")).await;
        assert!(panics.is_err_and(|problem| problem.code == Code::Internal));
        text(collect()).await.expect("scrapes work after a panic");
        // Slow readers share one text, and the memory for unread texts is limited.
        let large = || {
            let gate = Arc::clone(&gate);
            scrapes.text(&unsent, move || {
                drop(gate.blocking_lock());
                Ok(Bytes::from(vec![b'x'; 600 << 10]))
            })
        };
        let closed = gate.lock().await;
        let (slow, ()) = join(join_all((0..SCRAPES_MAX).map(|_| large())), async { drop(closed) }).await;
        assert!(slow.iter().all(Result::is_ok));
        assert!(large().await.is_err_and(|problem| problem.code == Code::Overloaded));
        drop(slow);
        // The collecting thread may hold the text a moment longer than its readers.
        let has_room = async { while large().await.is_err() {} };
        tokio::time::timeout(Duration::from_secs(30), has_room).await.expect("the memory is released");
    }
}
