//! Decides whether an interrupted import may resume, and detects changes to topics or routing that would make its records wrong.

use std::collections::BTreeMap;

use anyhow::ensure;
use dedup_core::HomeTable;
use uuid::Uuid;

use crate::writer::drop_unused_staging;
use crate::{Error, HomeTopic, Session, Tier};

/// The topics and routes with which an import turns keys into records.
pub struct Dependencies {
    topics: BTreeMap<String, String>,
    routes: String,
    /// The longest interruption after which the import may resume.
    pause_max_ms: i64,
}

fn describe(topic: &HomeTopic) -> String {
    let HomeTopic { id, generation, groups, window_ms, default_region, policies, .. } = topic;
    format!("{:?}", (id, generation, groups, window_ms, policies.routing(default_region.as_deref())))
}

impl Dependencies {
    /// Returns the dependencies of an export. An export has the times of its keys, so its import can resume after any pause.
    pub(super) fn of_export<'t>(topics: impl IntoIterator<Item = &'t HomeTopic>, table: &HomeTable) -> Self {
        let names = |prefix| table.homes_of(prefix).unwrap_or_default().iter().map(|home| &table.get(*home).name).collect::<Vec<_>>();
        let routes: BTreeMap<_, _> = table.known_prefixes().into_iter().map(|prefix| (prefix, names(prefix))).collect();
        let topics = topics.into_iter().map(|topic| (topic.name.clone(), describe(topic))).collect();
        Self { topics, routes: format!("{routes:?}"), pause_max_ms: i64::MAX }
    }

    /// Returns the dependencies of a list of keys. The window of a key without a time starts when it is read, so a long pause would use up
    /// much of it.
    pub fn of_keys(topic: &HomeTopic, table: &HomeTable) -> Self {
        Self { pause_max_ms: topic.window_ms / 100, ..Self::of_export([topic], table) }
    }

    /// Registers the import. Returns whether the progress of an earlier run had to be discarded.
    pub async fn begin(&self, home: &Session, id: Uuid, tier: Tier) -> Result<bool, Error> {
        home.exclude_reshard().await?;
        // With `--into warm`, keys take effect at once, so an operator may forget some during a pause. The import then starts over.
        let (description, loads_rows) = (format!("{:?} {}", self.topics, self.routes), tier == Tier::Warm);
        let sql = "SELECT dedup.begin_import_v1($1, $2, $3, $4) /* dedup: import */";
        let starts_over = home.scalar(sql, &[&id, &description, &loads_rows, &self.pause_max_ms]).await?;
        drop_unused_staging(home).await.map(|()| starts_over)
    }

    /// Fails if a topic has changed since the import began.
    pub async fn verify(&self, home: &Session) -> anyhow::Result<()> {
        let current: BTreeMap<String, String> =
            HomeTopic::read_all(home.client()).await?.iter().map(|topic| (topic.name.clone(), describe(topic))).collect();
        for (name, before) in &self.topics {
            ensure!(
                current.get(name) == Some(before),
                "topic {name} was forgotten or changed during the import, so its imported keys may have no effect; repeat the command"
            );
        }
        Ok(())
    }
}
