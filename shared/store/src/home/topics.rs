//! The home's own copies of the topics, by which it decides.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use dedup_core::{Topic, TopicPolicy};

use super::Home;
use super::distance::BULK_ROUND_TRIPS;
use crate::postgres::{TopicRow, TopicsAt, TopicsNews, call_topics};

/// A topic as one home has it.
#[derive(Debug, Clone)]
pub struct TopicCopy {
    pub(crate) row: Arc<TopicRow>,
    /// Its policy, shared with every question.
    pub policy: Arc<TopicPolicy>,
}

/// The latest reading of a home's topics.
#[derive(Debug)]
pub(crate) struct TopicsRead {
    begun: Instant,
    worked: bool,
    /// What was known after it.
    at: TopicsAt,
    /// When the next one may follow.
    rest_until: Instant,
}

impl Home {
    pub fn topic(&self, topic: &Topic) -> Option<TopicCopy> {
        self.topics.load().get(topic).cloned()
    }

    pub fn topics(&self) -> Arc<HashMap<Topic, TopicCopy>> {
        self.topics.load_full()
    }

    fn take_topics(&self, news: TopicsNews) -> TopicsAt {
        if news.whole || !news.topics.is_empty() {
            let mut copies = if news.whole { HashMap::new() } else { HashMap::clone(&self.topics.load()) };
            for (topic, row) in news.topics {
                match row {
                    Some(row) => copies.insert(topic, TopicCopy { policy: Arc::new(row.policy.clone()), row: Arc::new(row) }),
                    None => copies.remove(&topic),
                };
            }
            self.topics.store(Arc::new(copies));
        }
        self.topics_loaded.store(true, Ordering::Release);
        news.at
    }

    /// Whether the topics known here were read at `asked` or later; reads them if not. Many may ask at once: one reads for all, and there is
    /// a rest after a read that found nothing new, three times as long as it took where that is short, so that asking for unknown names does not become load.
    pub async fn topics_as_of(&self, asked: Instant) -> bool {
        self.topics_read_since(asked, true).await
    }

    /// The same once something was changed, without a rest.
    pub async fn topics_after_change(&self) -> bool {
        self.topics_read_since(Instant::now(), false).await
    }

    async fn topics_read_since(&self, asked: Instant, rests: bool) -> bool {
        const RESTS: u32 = 3;
        const REST: Duration = Duration::from_millis(20);
        let mut latest = self.topics_gate.lock().await;
        let mut known = TopicsAt::NOTHING;
        if let Some(read) = &*latest {
            known = read.at;
            if read.begun >= asked {
                return read.worked;
            }
            if rests {
                tokio::time::sleep_until(read.rest_until.into()).await;
            }
        }
        let begun = Instant::now();
        let read = self.read_topics(known).await;
        let ended = Instant::now();
        let found = read.is_some_and(|at| at != known);
        let rest_until = if found { ended } else { ended + REST.min((ended - begun) * RESTS) };
        *latest = Some(TopicsRead { begun, worked: read.is_some(), at: read.unwrap_or(known), rest_until });
        read.is_some()
    }

    async fn read_topics(&self, known: TopicsAt) -> Option<TopicsAt> {
        let line = self.connection(false).await.ok()?;
        let news =
            tokio::time::timeout(self.timeout(Duration::from_secs(2), BULK_ROUND_TRIPS), call_topics(&***line.client(), known)).await;
        let news = news.ok().and_then(Result::ok);
        self.connections.done(&line, news.is_some());
        news.map(|news| self.take_topics(news))
    }

    /// Reads the topics over the feed's own connection; `anew`: all of them, whatever is known.
    pub(crate) async fn follow_topics(&self, client: &tokio_postgres::Client, anew: bool) -> Result<(), tokio_postgres::Error> {
        let mut latest = self.topics_gate.lock().await;
        let known = latest.as_ref().filter(|_| !anew).map_or(TopicsAt::NOTHING, |read| read.at);
        let begun = Instant::now();
        let at = self.take_topics(call_topics(client, known).await?);
        *latest = Some(TopicsRead { begun, worked: true, at, rest_until: begun });
        Ok(())
    }

    /// Whether the topics were ever read.
    pub fn topics_loaded(&self) -> bool {
        self.topics_loaded.load(Ordering::Acquire)
    }
}
