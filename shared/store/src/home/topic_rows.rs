//! Reads the topics of a home.

use dedup_core::{KeepKey, Topic, TopicPolicy, Window};
use tokio_postgres::types::Type;
use tokio_postgres::{GenericClient, Row};
use uuid::Uuid;

use crate::postgres::calls::from_row;

/// A topic as a home has it, tombstones too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicRow {
    pub policy: TopicPolicy,
    pub stamp: Uuid,
    pub deleted: bool,
    pub changed_ms: i64,
    /// Why it is closed, if it is; of a copy on its way to a home, that the topic was closed for it.
    pub closing: Option<Closing>,
}

/// A topic that is closed for a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Closing {
    /// Of a deletion the stamp of the tombstone to be.
    pub id: Uuid,
    pub deletes: bool,
    /// The closure has expired, so its change can no longer be applied.
    pub over: bool,
}

impl TopicRow {
    /// What settles which copy is newer.
    pub fn rank(&self) -> (i64, Uuid) {
        (self.policy.version, self.stamp)
    }
}

/// How much of a home's history of topics is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicsAt {
    incarnation: i32,
    change: i64,
}

impl TopicsAt {
    pub const NOTHING: Self = Self { incarnation: -1, change: 0 };
}

/// What changed since then.
pub struct TopicsNews {
    pub at: TopicsAt,
    /// These are all topics, not only those that changed.
    pub whole: bool,
    /// `None`: this program cannot understand the topic any more.
    pub topics: Vec<(Topic, Option<TopicRow>)>,
}

/// The topics of a home that changed since the last look.
pub async fn call_topics(client: &impl GenericClient, since: TopicsAt) -> Result<TopicsNews, tokio_postgres::Error> {
    let sql = "SELECT *, dedup.shorter_windows_v1(name) AS shorter_windows FROM dedup.topics_v3($1, $2) /* dedup: topics */";
    let rows = client.query_typed(sql, &[(&since.incarnation, Type::INT4), (&since.change, Type::INT8)]).await?;
    let mut news = TopicsNews { at: since, whole: false, topics: Vec::new() };
    for row in &rows {
        news.at = TopicsAt { incarnation: row.try_get("incarnation")?, change: row.try_get("change")? };
        news.whole = row.try_get("whole")?;
        if let Some(Ok(topic)) = row.try_get::<_, Option<&str>>("name")?.map(Topic::from_stored) {
            news.topics.push((topic.clone(), read(row, topic)?));
        }
    }
    Ok(news)
}

fn read(row: &Row, topic: Topic) -> Result<Option<TopicRow>, tokio_postgres::Error> {
    // A row this program cannot understand (made by a newer one) is left out, not guessed at.
    let Some(keep_key) = KeepKey::parse(row.try_get("keep_key")?) else { return Ok(None) };
    let Ok(groups) = serde_json::from_str(row.try_get("groups")?) else { return Ok(None) };
    let Ok(policies) = serde_json::from_str(row.try_get("policies")?) else { return Ok(None) };
    let Ok(shorter_windows) = serde_json::from_str(row.try_get("shorter_windows")?) else { return Ok(None) };
    let window = Window::from_stored(row.try_get("window_ms")?);
    let keep_results_ms = Some(row.try_get("keep_results_ms")?).filter(|ms| *ms >= 0);
    let policy = from_row!(row, TopicPolicy {
        version, revision, generation, lease_ms, lease_max_ms, default_region;
        topic, groups, window, keep_key, keep_results_ms, policies, shorter_windows
    });
    let closing = match row.try_get("closing")? {
        Some(id) => Some(Closing { id, deletes: row.try_get("closing_deletes")?, over: row.try_get("closing_over")? }),
        None => None,
    };
    Ok(Some(from_row!(row, TopicRow { stamp, deleted, changed_ms; policy, closing })))
}
