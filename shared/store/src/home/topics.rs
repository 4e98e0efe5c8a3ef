//! An instance's cache of the topics that one home stores.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use dedup_core::{Topic, TopicPolicy};
use tokio::sync::Mutex;

use super::link::{BULK_ROUND_TRIPS, Lane, Link};
use super::topic_rows::{TopicChanges, TopicRow, TopicsPosition, call_topics};
use crate::postgres::classify;

const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// A read that finds no change is followed by a pause, so that requests for unknown topics cause little load.
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// A topic as one home has it.
#[derive(Debug, Clone)]
pub struct TopicCopy {
    pub row: Arc<TopicRow>,
    /// The policy of `row`, in an `Arc` that requests share.
    pub policy: Arc<TopicPolicy>,
}

pub struct TopicCopies {
    link: Arc<Link>,
    copies: ArcSwap<HashMap<Topic, TopicCopy>>,
    is_loaded: AtomicBool,
    /// Reads take turns, so that an older one never replaces a newer one.
    last_read: Mutex<Option<Read>>,
}

struct Read {
    began: Instant,
    succeeded: bool,
    /// How far the home's topic changes are known after this read.
    at: TopicsPosition,
    pause_until: Instant,
}

impl TopicCopies {
    pub fn new(link: Arc<Link>) -> Self {
        Self { link, copies: ArcSwap::default(), is_loaded: AtomicBool::new(false), last_read: Mutex::default() }
    }

    pub fn get(&self, topic: &Topic) -> Option<TopicCopy> {
        self.copies.load().get(topic).cloned()
    }

    pub fn all(&self) -> Arc<HashMap<Topic, TopicCopy>> {
        self.copies.load_full()
    }

    pub fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Acquire)
    }

    /// Reads the topics, unless a read has begun since `since`. Returns whether that read succeeded.
    pub async fn refresh(&self, since: Instant) -> bool {
        self.read(since, true).await
    }

    /// Reads the topics without a pause.
    pub async fn refresh_after_change(&self) -> bool {
        self.read(Instant::now(), false).await
    }

    async fn read(&self, since: Instant, pauses: bool) -> bool {
        let mut last_read = self.last_read.lock().await;
        match &*last_read {
            Some(last) if last.began >= since => return last.succeeded,
            Some(last) if pauses => tokio::time::sleep_until(last.pause_until.into()).await,
            _ => {}
        }
        let (known, began) = (last_read.as_ref().map_or(TopicsPosition::START, |last| last.at), Instant::now());
        let timeout = self.link.timeout(READ_TIMEOUT, BULK_ROUND_TRIPS);
        let changes = self.link.call(Lane::Requests, timeout, async |client| call_topics(&***client, known).await.map_err(classify)).await;
        let succeeded = changes.is_ok();
        let at = changes.map_or(known, |changes| self.apply(changes));
        let pause = if at == known { PAUSE_MAX.min(began.elapsed() * PAUSE_FACTOR) } else { Duration::ZERO };
        *last_read = Some(Read { began, succeeded, at, pause_until: Instant::now() + pause });
        succeeded
    }

    /// Reads the changed topics, or all of them, over the connection of the task that polls the home (`monitor/`).
    pub async fn follow(&self, client: &tokio_postgres::Client, reads_all: bool) -> Result<(), tokio_postgres::Error> {
        let mut last_read = self.last_read.lock().await;
        let known = last_read.as_ref().filter(|_| !reads_all).map_or(TopicsPosition::START, |last| last.at);
        let began = Instant::now();
        let at = self.apply(call_topics(client, known).await?);
        *last_read = Some(Read { began, succeeded: true, at, pause_until: began });
        Ok(())
    }

    fn apply(&self, changes: TopicChanges) -> TopicsPosition {
        if changes.is_complete || !changes.topics.is_empty() {
            let mut copies = if changes.is_complete { HashMap::new() } else { HashMap::clone(&self.copies.load()) };
            for (topic, row) in changes.topics {
                match row {
                    Some(row) => copies.insert(topic, TopicCopy { policy: Arc::new(row.policy.clone()), row: Arc::new(row) }),
                    None => copies.remove(&topic),
                };
            }
            self.copies.store(Arc::new(copies));
        }
        self.is_loaded.store(true, Ordering::Release);
        changes.at
    }
}
