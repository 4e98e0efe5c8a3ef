//! Remembers which consumer groups use each topic, so that an operator can find a key without knowing its group.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use dedup_core::{Group, Topic};
use tokio_util::sync::CancellationToken;

use crate::home::Homes;
use crate::home::link::Lane;
use crate::postgres::calls::scalar;
use crate::tools::watched;

/// The pairs of topic and group that an instance remembers. It ignores further ones.
const PAIRS_MAX: usize = 10_000;
/// The limit on groups that a home saves for one topic, as in `dedup.note_group`.
pub const GROUPS_SAVED_MAX: usize = 1_000;
pub const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);
const SAVE_PAIRS: usize = 200;

/// The groups that this instance has served, other than the default one.
#[derive(Clone, Default)]
pub struct SeenGroups(Arc<RwLock<Seen>>);

#[derive(Default)]
struct Seen {
    by_topic: HashMap<Topic, HashSet<String>>,
    /// Topic and group, in the order in which they appeared.
    pairs: Vec<(String, String)>,
}

impl SeenGroups {
    /// Starts the task that saves new groups in the homes of this region.
    pub fn start(homes: &Homes, stop: &CancellationToken) -> Self {
        let this = Self::default();
        let (groups, homes, stop) = (this.clone(), homes.clone(), stop.clone());
        watched::spawn("groups", async move {
            stop.run_until_cancelled(groups.save_forever(&homes)).await;
        });
        this
    }

    pub fn note(&self, topic: &Topic, group: &Group<'_>) {
        let is_new =
            |seen: &Seen| seen.pairs.len() < PAIRS_MAX && seen.by_topic.get(topic).is_none_or(|groups| !groups.contains(group.as_str()));
        if *group == Group::default() || !is_new(&self.0.read().unwrap_or_else(PoisonError::into_inner)) {
            return;
        }
        let mut seen = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if seen.by_topic.entry(topic.clone()).or_default().insert(group.as_str().to_owned()) {
            seen.pairs.push((topic.to_string(), group.as_str().to_owned()));
        }
    }

    /// Returns each topic and group.
    pub fn all(&self) -> Vec<(String, String)> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).pairs.clone()
    }

    /// Saves new groups in this region's homes only. That is enough, because a search for a key reads the groups of all homes.
    async fn save_forever(&self, homes: &Homes) {
        let sql = "SELECT dedup.note_groups_v1($1, $2) /* dedup: note groups */";
        let mut saved = vec![0; homes.own().count()];
        loop {
            tokio::time::sleep(SAVE_INTERVAL).await;
            for (home, saved) in homes.own().zip(&mut saved) {
                let (topics, groups): (Vec<String>, Vec<String>) =
                    self.0.read().unwrap_or_else(PoisonError::into_inner).pairs.iter().skip(*saved).take(SAVE_PAIRS).cloned().unzip();
                let save = async |client: &_, _: &_| scalar::<bool>(client, sql, &[&topics, &groups]).await;
                if !topics.is_empty()
                    && home.call_on(Lane::Auxiliary, Instant::now() + home.link.timeout(SAVE_TIMEOUT, 4), save).await.is_ok()
                {
                    *saved += topics.len();
                }
            }
        }
    }
}
