//! All homes of a deployment.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dedup_core::{Fence, HomeId, HomeSpec, HomeTable, Loss, Mode, RecordedMove, Topic, TopicPolicy};
use tokio::sync::{Notify, Semaphore};

use super::filter_set::FilterHealth;
use super::server::epoch_of;
use super::{Backlog, DIRECT_CALLS_MAX, Filters, Forgets, Health, Home, Link, Server, TopicCopies};
use crate::metrics::StoreMetrics;
use crate::ownership::MapTracker;
use crate::postgres::{Durability, PgTarget};
use crate::tools::log_limit::LogLimit;

/// The configuration of one home.
#[derive(Clone)]
pub struct HomeSettings {
    /// Its address and login.
    pub target: PgTarget,
    /// The limit on connections for requests, including the one for retries of locked keys.
    pub connections: usize,
    /// The limit on waiting requests.
    pub queue_items: usize,
    /// The durability checks that are waived.
    pub durability: Durability,
}

/// A home's state, for health reports.
#[derive(Debug, Clone)]
pub struct HomeHealth {
    /// Name of the home.
    pub name: String,
    /// Whether requests to it can succeed.
    pub up: bool,
    /// Why it is unavailable.
    pub why: Option<String>,
    /// The period whose keys it may have lost. It is reported until an operator acknowledges the loss.
    pub loss: Option<Loss>,
    /// Whether its availability has been checked at least once.
    pub tried: bool,
    /// When `up` last changed.
    pub since: Instant,
    /// Requests queued or in flight.
    pub queued: usize,
    /// The shortest round trip measured on the heartbeat connection.
    pub round_trip: Option<Duration>,
    /// The number of loaded Bloom filters, and their size in bytes.
    pub filters: (usize, u64),
}

/// All homes, in the order of the routing table.
#[derive(Clone)]
pub struct Homes {
    homes: Arc<[Arc<Home>]>,
    table: Arc<HomeTable>,
    /// The region of this instance.
    pub(crate) region: Arc<str>,
    pub(crate) ownership: Arc<MapTracker>,
    pub(super) segments_changed: Arc<Notify>,
}

impl Homes {
    /// `settings` has the order of the table.
    pub(crate) fn new(
        table: Arc<HomeTable>,
        settings: &[HomeSettings],
        removed: Vec<String>,
        region: &str,
        metrics: &StoreMetrics,
    ) -> Self {
        let (ownership, segments_changed) = (Arc::new(MapTracker::new(Arc::clone(&table), removed)), Arc::new(Notify::new()));
        let home = |((id, spec), settings): ((HomeId, &HomeSpec), &HomeSettings)| {
            let link = Arc::new(Link::new(settings.target.clone(), settings.connections));
            Arc::new(Home {
                id,
                spec: spec.clone(),
                durability: settings.durability,
                health: Health::new(id, spec.name.clone(), Arc::clone(&ownership)),
                server: Server::new(),
                backlog: Backlog::new(settings.queue_items),
                topics: TopicCopies::new(Arc::clone(&link)),
                // The keys that operators have deleted, whose cache entries are invalid.
                forgets: Forgets::new(),
                filters: Filters::new(Arc::clone(&segments_changed)),
                metrics: metrics.clone(),
                direct_calls: Semaphore::new(DIRECT_CALLS_MAX),
                failure_log: LogLimit::default(),
                link,
            })
        };
        Self { homes: table.iter().zip(settings).map(home).collect(), table, region: region.into(), ownership, segments_changed }
    }

    pub(crate) fn get(&self, id: HomeId) -> &Arc<Home> {
        &self.homes[usize::from(id.0)]
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Arc<Home>> {
        self.homes.iter()
    }

    /// Returns the homes of this instance's region.
    pub(crate) fn own(&self) -> impl Iterator<Item = &Arc<Home>> {
        self.iter().filter(|home| *home.spec.region == *self.region)
    }

    /// Returns the newest copy of a topic that has been read from any home, unless it is deleted.
    pub(crate) fn newest_topic(&self, topic: &Topic) -> Option<Arc<TopicPolicy>> {
        let newest = self.iter().filter_map(|home| home.topics.get(topic)).max_by_key(|copy| copy.row.rank())?;
        (!newest.row.deleted).then_some(newest.policy)
    }

    /// Returns the longest round-trip time to a reachable home.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.iter().filter(|home| home.rejection().is_none()).filter_map(|home| home.link.round_trip()).max().unwrap_or_default()
    }

    /// Returns the homes to which `dedup reshard` may have copied a claim that home `id` granted with the fencing token `fence`.
    ///
    /// Each reshard raises a counter in the home, its epoch. The token contains the epoch of the grant, so earlier reshards are left out.
    ///
    /// If the home has just updated the claim (completed it, say), pass the `incarnation` from its response, which contains the epoch of
    /// that update. Later reshards are then left out too, because their copies include the update.
    pub(crate) fn successors(&self, id: HomeId, fence: Fence, incarnation: Option<i32>) -> Vec<HomeId> {
        // Read from the home when this instance last connected. It has a handover for each reshard that moved a key prefix away.
        let verified = self.get(id).server.verified();
        let is_between = |epoch: i32| i64::from(epoch) >= fence.epoch() && incarnation.is_none_or(|handled| epoch < epoch_of(handled));
        let handovers = verified.iter().flat_map(|verified| &verified.handovers).filter(|handover| is_between(handover.epoch));
        handovers.flat_map(|handover| &handover.homes).filter_map(|name| self.table.id_of(name)).filter(|other| *other != id).collect()
    }

    /// Returns the routing table.
    pub fn table(&self) -> &Arc<HomeTable> {
        &self.table
    }

    /// Returns the deployment's homes that the routing table lacks, as when a region was added after this instance had started.
    pub fn unconfigured(&self) -> Vec<String> {
        self.ownership.unconfigured_homes()
    }

    /// Returns the topics that have `mode: observe` in any home. That is a dry run: callers get `first` even for a duplicate.
    pub fn observed_topics(&self) -> Vec<Topic> {
        let observed = |home: &Arc<Home>| -> Vec<Topic> {
            let topics = home.topics.all();
            let live = topics.values().filter(|c| !c.row.deleted && c.policy.policies.mode == Mode::Observe);
            live.map(|c| c.policy.topic.clone()).collect()
        };
        let all: BTreeSet<Topic> = self.iter().flat_map(observed).collect();
        all.into_iter().collect()
    }

    /// Returns the unfinished moves of key prefixes (`dedup reshard`) in this region's homes, each with the home's name.
    pub fn unfinished_moves(&self) -> Vec<(&str, RecordedMove)> {
        self.own().flat_map(|home| self.ownership.unfinished_moves(home.id).into_iter().map(|moved| (&*home.spec.name, moved))).collect()
    }

    /// Returns the statistics of each home's loaded Bloom filters, with its name.
    pub fn filters(&self) -> Vec<(String, FilterHealth)> {
        self.iter().map(|home| (home.spec.name.clone(), home.filters.loaded().health())).collect()
    }

    /// Returns the state of each home.
    pub fn health(&self) -> Vec<HomeHealth> {
        let health = |home: &Arc<Home>| {
            let tried = !home.health.is_starting();
            let (why, since) = home.health.report();
            HomeHealth {
                name: home.spec.name.clone(),
                up: why.is_none(),
                why,
                loss: self.ownership.loss(home.id),
                tried,
                since,
                queued: home.backlog.queued(),
                round_trip: home.link.round_trip(),
                filters: home.filters.loaded().size(),
            }
        };
        self.iter().map(health).collect()
    }
}
