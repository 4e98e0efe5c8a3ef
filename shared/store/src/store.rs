//! The service's entry point to this crate. It connects to the homes, starts their monitors, and gives access to the other components.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dedup_core::{DeploymentId, HomeTable, Secret};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::admin::Admin;
use crate::cache::hot::HotTier;
use crate::cache::local::LocalTier;
use crate::claims::Claims;
use crate::fallback::Fallbacks;
use crate::home::{HomeSettings, Homes, filters};
use crate::machines::Machines;
use crate::metrics::StoreMetrics;
use crate::monitor::{Instance, Monitor};
use crate::ownership::PositionStore;
use crate::tiers::Tiers;
use crate::tools::watched;
use crate::topics::Topics;
use crate::topics::groups::SeenGroups;

/// The configuration and caches of one instance.
pub struct StoreSettings {
    /// The instance's region.
    pub region: String,
    /// The instance's name.
    pub instance: String,
    /// The deployment id that the region's homes store, if one of them has been reached.
    pub deployment: Option<DeploymentId>,
    /// In the order of the routing table.
    pub homes: Vec<HomeSettings>,
    /// The names of the homes that the deployment has given up with their keys.
    pub removed_homes: Vec<String>,
    /// The in-process cache.
    pub local: LocalTier,
    /// The Redis cache, if configured.
    pub hot: Option<HotTier>,
    /// How long the instance remembers that a key was forgotten (deleted on request): at least as long as any cached value lives.
    pub keep_forgets: Duration,
    /// Memory for the Bloom filters of all homes, in bytes. With 0, none are loaded.
    pub filter_bytes: u64,
    /// A directory in which to remember how far each home has advanced, which reveals a restore from an older backup.
    pub state_dir: Option<PathBuf>,
}

/// All tiers and the operations on them. Clones share them.
#[derive(Clone)]
pub struct Store(Arc<Parts>);

struct Parts {
    claims: Claims,
    machines: Machines,
    admin: Admin,
    monitors: TaskTracker,
}

impl Store {
    /// Starts the background tasks on the current runtime. They run until `stop`.
    pub fn start(table: Arc<HomeTable>, secret: Secret, settings: StoreSettings, metrics: &StoreMetrics, stop: &CancellationToken) -> Self {
        let StoreSettings {
            region,
            instance,
            deployment,
            homes: home_settings,
            removed_homes,
            local,
            hot,
            keep_forgets,
            filter_bytes,
            state_dir,
        } = settings;
        let homes = Homes::new(table, &home_settings, removed_homes, &region, metrics);
        let positions = PositionStore { directory: state_dir, hot: hot.clone() };
        let tiers = Arc::new(Tiers { homes: homes.clone(), local, hot, secret });
        let fallbacks = Fallbacks::start(&homes, stop);
        let groups = SeenGroups::start(&homes, stop);
        let (claims, machines) = (Claims::start(&tiers, &fallbacks, &groups), Machines::start(&tiers));
        let admin =
            Admin { tiers: Arc::clone(&tiers), topics: Topics::start(homes.clone(), stop.clone()), fallbacks: fallbacks.clone(), groups };

        let deployment = deployment.map_or_else(OnceLock::new, OnceLock::from);
        let instance =
            Arc::new(Instance { process: Uuid::new_v4(), name: instance, deployment, tiers, fallbacks, positions, keep_forgets });
        let monitors = TaskTracker::new();
        for home in homes.iter() {
            let monitor = Monitor::new(Arc::clone(&instance), Arc::clone(home));
            monitors.spawn(watched::watched("feed", monitor.run(stop.clone())));
        }
        monitors.close();
        watched::register("call");
        watched::spawn("filters", filters::run(homes, filter_bytes, stop.clone()));
        Self(Arc::new(Parts { claims, machines, admin, monitors }))
    }

    /// After `stop` is cancelled, waits until each home has been notified that this process is shutting down.
    pub async fn wait_until_deregistered(&self, timeout: Duration) {
        let _ = tokio::time::timeout(timeout, self.0.monitors.wait()).await;
    }

    /// Returns the checks and claims.
    pub fn claims(&self) -> &Claims {
        &self.0.claims
    }

    /// Returns the state machines.
    pub fn machines(&self) -> &Machines {
        &self.0.machines
    }

    /// Returns the operator API.
    pub fn admin(&self) -> &Admin {
        &self.0.admin
    }

    /// Returns the topics of all homes.
    pub fn topics(&self) -> &Topics {
        &self.0.admin.topics
    }

    /// Returns the state of fallback homes, and their conflicts.
    pub fn fallbacks(&self) -> &Fallbacks {
        &self.0.admin.fallbacks
    }

    /// Returns the home databases.
    pub fn homes(&self) -> &Homes {
        &self.0.admin.tiers.homes
    }

    /// Returns the routing table from key prefixes to homes.
    pub fn table(&self) -> &Arc<HomeTable> {
        self.homes().table()
    }

    /// Returns the in-process cache.
    pub fn local(&self) -> &LocalTier {
        &self.0.admin.tiers.local
    }

    /// Returns the Redis cache, if configured.
    pub fn hot(&self) -> Option<&HotTier> {
        self.0.admin.tiers.hot.as_ref()
    }

    /// Returns the secret for digests and tokens.
    pub fn secret(&self) -> &Secret {
        &self.0.admin.tiers.secret
    }
}
