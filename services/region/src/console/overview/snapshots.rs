//! Caches what the overview shows of each home. Homes are read only while the overview is open, and once for all viewers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use dedup_core::{HomeId, HomeTable};
use dedup_store::{HomeGauges, HomeHealth, HomeStats, Homes, ServerStatus, longer_in_tests, watched};
use futures_util::future::{join_all, join3};
use tokio::sync::Mutex;

use crate::service::Service;
use crate::stats::{DAY_MINUTES, READ_TIMEOUT, regions};

/// The periods over which the overview counts requests, and their indexes. "Now" is the previous minute and the current one.
const PERIOD_MINUTES: [i32; 3] = [1, 60, DAY_MINUTES];
pub const NOW: usize = 0;
pub const HOUR: usize = 1;
pub const DAY: usize = 2;

/// A region's statistics for those three periods.
pub type Region<'a> = regions::Region<'a, 3>;

/// A snapshot is reused for a multiple of the time that it took to read, which bounds the load on the home.
const REUSE_FACTOR: u32 = 30;
const REUSE_MIN: Duration = Duration::from_secs(1);
const REUSE_MAX: Duration = Duration::from_secs(5);
/// How long a page waits for a slow home. The read continues, and a later update shows it.
const PAGE_WAIT: Duration = Duration::from_millis(800);
/// How long a page waits if it can show the previous snapshot instead.
const UPDATE_WAIT: Duration = Duration::from_millis(100);

/// What this instance knows about a home.
pub struct Home {
    pub id: HomeId,
    pub health: HomeHealth,
    /// `None` unless the home is up and has responded recently.
    pub snapshot: Option<Arc<Snapshot>>,
}

/// One read of a home.
pub struct Snapshot {
    /// Verdict counts, and the health that instances have reported.
    pub stats: HomeStats,
    /// The state of the home's claims and storage.
    pub figures: HomeGauges,
    pub server: ServerStatus,
    fresh_until: Instant,
}

/// The latest snapshot of each home.
pub struct Snapshots(Vec<Slot>);

#[derive(Default)]
struct Slot {
    latest: Arc<ArcSwapOption<Snapshot>>,
    /// Held during a read.
    reading: Arc<Mutex<()>>,
}

impl Snapshots {
    pub fn new(homes: &HomeTable) -> Self {
        Self(homes.iter().map(|_| Slot::default()).collect())
    }

    /// Returns each home with its snapshot, in configuration order.
    pub async fn get(&self, service: &Service) -> Vec<Home> {
        let snapshots = join_all(service.store.table().iter().zip(&self.0).map(|((home, _), slot)| slot.get(service, home))).await;
        let homes = service.store.table().iter().zip(service.store.homes().health()).zip(snapshots);
        homes.map(|(((id, _), health), snapshot)| Home { id, snapshot: snapshot.filter(|_| health.up), health }).collect()
    }
}

impl Slot {
    async fn get(&self, service: &Service, home: HomeId) -> Option<Arc<Snapshot>> {
        let latest = |grace| self.latest.load_full().filter(|snapshot| Instant::now() < snapshot.fresh_until + grace);
        if let Some(fresh) = latest(Duration::ZERO) {
            return Some(fresh);
        }
        if let Ok(reading) = Arc::clone(&self.reading).try_lock_owned() {
            let (homes, slot) = (service.store.homes().clone(), Arc::clone(&self.latest));
            // This instance stores its counts in the first home of its region, so flush them before reading that home.
            let first_own = homes.table().iter().find(|(_, spec)| spec.region == service.region);
            let recorder = first_own.is_some_and(|(id, _)| id == home).then(|| service.recorder.clone());
            watched::spawn_call("call", async move {
                let began = Instant::now();
                if let Some(recorder) = recorder {
                    recorder.flush().await;
                }
                slot.store(read(&homes, home, began).await.map(Arc::new));
                drop(reading);
            });
        }
        // A stale snapshot is still shown for `READ_TIMEOUT`. While there is one to show, wait only briefly for the new read.
        let wait = if latest(READ_TIMEOUT - PAGE_WAIT).is_some() { UPDATE_WAIT } else { PAGE_WAIT };
        drop(tokio::time::timeout(longer_in_tests(wait), self.reading.lock()).await);
        latest(READ_TIMEOUT)
    }
}

async fn read(homes: &Homes, home: HomeId, began: Instant) -> Option<Snapshot> {
    let deadline = began + READ_TIMEOUT;
    let (stats, figures, server) =
        join3(homes.stats(home, &PERIOD_MINUTES, deadline), homes.figures(home, deadline), homes.server_status(home, deadline)).await;
    let reuse = (began.elapsed() * REUSE_FACTOR).clamp(REUSE_MIN, REUSE_MAX);
    Some(Snapshot { stats: stats.ok()?, figures: figures.ok()?, server: server.ok()?, fresh_until: Instant::now() + reuse })
}
