//! Topics as a home stores them, and as an export lists them.

use std::collections::BTreeMap;

use dedup_core::{HomeTable, Policies};
use tokio_postgres::{GenericClient, Row};

use crate::Error;

/// A topic of one home.
#[derive(Debug, Clone)]
pub struct HomeTopic {
    /// Its number in that home.
    pub id: i32,
    /// Its name.
    pub name: String,
    /// A counter that is hashed with every key. Raising it forgets the whole topic.
    pub generation: i64,
    /// The generations of the groups that have been forgotten.
    pub groups: BTreeMap<String, i64>,
    /// Its window, or `FOREVER_MS`.
    pub window_ms: i64,
    /// The prefix for keys that have none.
    pub default_region: Option<String>,
    /// Its other settings.
    pub policies: Policies,
}

impl HomeTopic {
    pub(crate) async fn read_all(client: &impl GenericClient) -> Result<Vec<Self>, Error> {
        let sql = "SELECT * FROM dedup.import_topics_v2() /* dedup: topics */";
        client.query(sql, &[]).await?.iter().map(Self::from_row).collect()
    }

    fn from_row(row: &Row) -> Result<Self, Error> {
        let name: String = row.try_get("name")?;
        Ok(Self {
            id: row.try_get("topic_id")?,
            generation: row.try_get("generation")?,
            groups: serde_json::from_str(row.try_get("groups")?)
                .map_err(|_| Error::Refused(format!("failed to parse the stored groups of topic {name}")))?,
            window_ms: row.try_get("window_ms")?,
            default_region: row.try_get("default_region")?,
            policies: serde_json::from_str(row.try_get("policies")?)
                .map_err(|_| Error::Refused(format!("topic {name} has settings from a newer version; upgrade dedup")))?,
            name,
        })
    }
}

/// The settings of a topic that name a prefix.
#[derive(Debug, serde::Deserialize)]
pub struct TopicRouting {
    name: String,
    deleted: bool,
    default_region: Option<String>,
    policies: Pin,
}

/// The only policy that names a prefix.
#[derive(Debug, serde::Deserialize)]
struct Pin {
    pinned_region: Option<String>,
}

impl TopicRouting {
    /// Parses the topics of `dedup.export_home_v1`.
    pub fn parse_all(json: &str) -> Result<Vec<Self>, serde_json::Error> {
        serde_json::from_str(json)
    }

    /// Describes the problem if the topic sends keys to a prefix that no configured home serves.
    pub fn describe_unserved_prefix(&self, table: &HomeTable) -> Option<String> {
        let pinned = self.policies.pinned_region.as_ref().map(|prefix| ("is pinned to", prefix));
        let (relation, prefix) = pinned.or_else(|| Some(("defaults to", self.default_region.as_ref()?)))?;
        (!self.deleted && table.homes_of(prefix).is_err())
            .then(|| format!("topic {} {relation} prefix {prefix}, which no configured home serves", self.name))
    }
}
