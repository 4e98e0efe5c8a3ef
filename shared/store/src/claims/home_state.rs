//! What an instance knows about a home, so that it can write to the home's current segment itself (`direct.rs`).

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use dedup_core::{Topic, Window};
use serde::Deserialize;
use uuid::Uuid;

use crate::postgres::Identity;

/// One state of a home, since one start of its server.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub struct HomeState {
    /// A random value that the home replaces with each change of its identity, segments, archives or topics.
    pub version: Uuid,
    server_start_us: u64,
    /// Rises with a failover or restore.
    pub incarnation: i32,
    /// The high bits of new fences.
    pub fence_prefix: i64,
    /// The segment that receives new keys. `None` while instances must not write to it.
    pub segment: Option<i32>,
    /// The base time of the segment's rows.
    pub origin_ms: i64,
    /// The Bloom filter of each older segment and archive, if it has one yet.
    pub filter_ids: Vec<Option<Uuid>>,
    /// A claim with a lower fence may have been forgotten with its topic or group.
    pub floor_fence: i64,
}

impl HomeState {
    /// Reveals a switch to a promoted standby, which changes no table. A connection pooler can make that switch unnoticed.
    pub fn server_start(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_micros(self.server_start_us)
    }
}

/// The home's copy of a topic.
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct TopicState {
    pub id: i32,
    /// Changes with every change of the copy.
    pub revision: i64,
    pub keeps_keys: bool,
    /// How long results are kept: -1 until the record is archived, and 0 for not at all.
    pub keep_results_ms: i64,
    /// No record of the topic expires after this time. The home keeps this bound in `dedup.topic_use`, to know if the topic can be deleted.
    used_until_ms: i64,
}

impl TopicState {
    /// Returns the last time at which a key with this window can be granted and still expire by `used_until_ms`. After that, the home must
    /// raise the bound.
    pub fn last_grant_ms(self, window: Window) -> i64 {
        if self.used_until_ms == i64::MAX { i64::MAX } else { self.used_until_ms - window.to_stored() }
    }
}

/// The result of `dedup.request_state_v1`.
#[derive(Deserialize)]
pub struct Report {
    #[serde(flatten)]
    home: HomeState,
    topics: HashMap<String, TopicState>,
}

struct Known {
    identity: Identity,
    home: Arc<HomeState>,
    topics: HashMap<String, TopicState, foldhash::fast::RandomState>,
}

/// The latest state that a home has reported, with the topics that it has reported at that version.
#[derive(Default)]
pub struct KnownState(Mutex<Option<Known>>);

impl KnownState {
    fn lock(&self) -> MutexGuard<'_, Option<Known>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the state and the topics, in order, if all are known.
    pub fn get<'t>(&self, identity: &Identity, topics: impl Iterator<Item = &'t Topic>) -> Option<(Arc<HomeState>, Vec<TopicState>)> {
        let known = self.lock();
        let known = known.as_ref().filter(|known| known.identity == *identity)?;
        Some((Arc::clone(&known.home), topics.map(|topic| known.topics.get(topic.as_str()).copied()).collect::<Option<_>>()?))
    }

    /// Remembers the report of a committed call.
    pub fn remember(&self, identity: &Identity, Report { home, topics }: Report) {
        let mut known = self.lock();
        known.take_if(|known| *known.home != home || known.identity != *identity);
        let known = known.get_or_insert_with(|| Known { identity: identity.clone(), home: Arc::new(home), topics: HashMap::default() });
        known.topics.extend(topics);
    }
}
