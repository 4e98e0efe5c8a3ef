//! Reads the topics of a home.

use dedup_core::{KeepKey, Topic, TopicPolicy, Window};
use tokio_postgres::types::Type;
use tokio_postgres::{GenericClient, Row};
use uuid::Uuid;

use crate::postgres::calls::from_row;

/// A home's copy of a topic. A deleted topic keeps its row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicRow {
    pub policy: TopicPolicy,
    /// A random id of the update, which breaks ties between concurrent updates of the same version.
    pub stamp: Uuid,
    pub deleted: bool,
    pub changed_ms: i64,
    /// The pending change that has closed the topic to requests. In a row that is being sent to a home, the change that the row completes.
    pub closing: Option<Closing>,
}

/// A deletion of a topic, or a removal of states from a state machine. It closes the topic: requests wait until it has been applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Closing {
    /// For a deletion, the stamp that the deleted row will have.
    pub id: Uuid,
    pub deletes: bool,
    /// The change can no longer be applied.
    pub has_expired: bool,
}

impl TopicRow {
    /// Of two copies, the one with the higher rank is newer.
    pub fn rank(&self) -> (i64, Uuid) {
        (self.policy.version, self.stamp)
    }
}

/// A position in a home's topic changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicsPosition {
    /// Rises with a failover or restore, which may set `change`, the home's counter of topic changes, back.
    incarnation: i32,
    change: i64,
}

impl TopicsPosition {
    pub const START: Self = Self { incarnation: -1, change: 0 };
}

/// The topics that have changed since a position.
pub struct TopicChanges {
    pub at: TopicsPosition,
    /// Whether unchanged topics are included.
    pub is_complete: bool,
    /// The row is `None` if it has settings that only a newer version of `dedup` knows.
    pub topics: Vec<(Topic, Option<TopicRow>)>,
}

/// Reads the topics that have changed since a position.
pub async fn call_topics(client: &impl GenericClient, since: TopicsPosition) -> Result<TopicChanges, tokio_postgres::Error> {
    let sql = "SELECT *, dedup.shorter_windows_v1(name) AS shorter_windows, (policies::jsonb - 'on_lapse')::text AS settings
        FROM dedup.topics_v3($1, $2) /* dedup: topics */";
    let rows = client.query_typed(sql, &[(&since.incarnation, Type::INT4), (&since.change, Type::INT8)]).await?;
    let mut changes = TopicChanges { at: since, is_complete: false, topics: Vec::new() };
    for row in &rows {
        changes.at = TopicsPosition { incarnation: row.try_get("incarnation")?, change: row.try_get("change")? };
        changes.is_complete = row.try_get("whole")?;
        if let Some(Ok(topic)) = row.try_get::<_, Option<&str>>("name")?.map(Topic::from_stored) {
            changes.topics.push((topic.clone(), read(row, topic)?));
        }
    }
    Ok(changes)
}

fn read(row: &Row, topic: Topic) -> Result<Option<TopicRow>, tokio_postgres::Error> {
    let Some(keep_key) = KeepKey::parse(row.try_get("keep_key")?) else { return Ok(None) };
    let Ok(groups) = serde_json::from_str(row.try_get("groups")?) else { return Ok(None) };
    let Ok(policies) = serde_json::from_str(row.try_get("settings")?) else { return Ok(None) };
    let Ok(shorter_windows) = serde_json::from_str(row.try_get("shorter_windows")?) else { return Ok(None) };
    let window = Window::from_stored(row.try_get("window_ms")?);
    let keep_results_ms = Some(row.try_get("keep_results_ms")?).filter(|ms| *ms >= 0);
    let policy = from_row!(row, TopicPolicy {
        version, revision, generation, lease_ms, lease_max_ms, default_region;
        topic, groups, window, keep_key, keep_results_ms, policies, shorter_windows
    });
    let closing = match row.try_get("closing")? {
        Some(id) => Some(Closing { id, deletes: row.try_get("closing_deletes")?, has_expired: row.try_get("closing_over")? }),
        None => None,
    };
    Ok(Some(from_row!(row, TopicRow { stamp, deleted, changed_ms; policy, closing })))
}
