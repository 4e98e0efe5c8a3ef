//! An instance's copy of the ownership map, and what it means for each home.
//!
//! The map records who owns each prefix, the moves of prefixes by `dedup reshard`, and how far each home has advanced. A move copies a
//! prefix from a source home to target homes, and then hands it over. An exchange merges this copy with a home's (`exchange.rs`). A home
//! that is behind the map is suspended and returns no verdicts. A loss is a period whose keys a home may lack.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use dedup_core::{HomeId, HomeState, HomeTable, Loss, OwnershipMap, RecordedMove};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_postgres::Client;
use tokio_util::sync::CancellationToken;

use super::{Report, exchange, read_state};

/// How long a new instance waits for the maps of all homes before it uses any home.
const FIRST_READS: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct MapTracker {
    table: Arc<HomeTable>,
    /// The map keeps a dropped prefix with its home, and only an operator knows that the home is gone for good.
    removed_homes: Vec<String>,
    /// When this process first read any home's map. A home that was down before then is still awaited, because it may have started since.
    first_read: OnceLock<Instant>,
    homes: Vec<Flags>,
    known: Mutex<Known>,
}

struct Known {
    map: OwnershipMap,
    /// This and the next two fields have an entry for each home, from its last exchange.
    states: Vec<Option<HomeState>>,
    losses: Vec<Option<Loss>>,
    opened_as: Vec<String>,
}

#[derive(Default)]
struct Flags {
    /// Fires when the home's map has been read, or the home has turned out to be down.
    tried: CancellationToken,
    exchange_now: Notify,
    is_outdated: AtomicBool,
    is_routed_correctly: AtomicBool,
}

impl MapTracker {
    pub fn new(table: Arc<HomeTable>, removed_homes: Vec<String>) -> Self {
        let known = Mutex::new(Known {
            map: OwnershipMap::default(),
            states: vec![None; table.len()],
            losses: vec![None; table.len()],
            opened_as: vec![String::new(); table.len()],
        });
        Self { homes: table.iter().map(|_| Flags::default()).collect(), table, removed_homes, first_read: OnceLock::new(), known }
    }

    fn flags(&self, home: HomeId) -> &Flags {
        &self.homes[usize::from(home.0)]
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the home's last known state does not reflect the map's owners of a prefix, as just after a move.
    pub fn is_outdated(&self, home: HomeId) -> bool {
        self.flags(home).is_outdated.load(Ordering::SeqCst)
    }

    /// Whether the keys that this instance routes to the home belong there. The home checks that itself,
    /// but a fallback home that decides in its place (`fallback/mod.rs`) cannot.
    pub fn is_routed_correctly(&self, home: HomeId) -> bool {
        self.flags(home).is_routed_correctly.load(Ordering::SeqCst) && !self.table.has_stale_keys(home)
    }

    pub fn unfinished_moves(&self, home: HomeId) -> Vec<RecordedMove> {
        let known = self.known();
        known.states[usize::from(home.0)].iter().flat_map(|state| &state.moves).filter(|moved| !moved.is_finished()).cloned().collect()
    }

    /// Returns the homes that own a prefix, and that this instance's configuration lacks.
    pub fn unconfigured_homes(&self) -> Vec<String> {
        let known = self.known();
        let owners: BTreeSet<&String> = known.map.prefixes().into_values().flatten().collect();
        owners.into_iter().filter(|name| self.table.id_of(name).is_none() && !self.removed_homes.contains(name)).cloned().collect()
    }

    /// Returns the home's possible loss that no operator has acknowledged.
    pub fn loss(&self, home: HomeId) -> Option<Loss> {
        self.known().losses[usize::from(home.0)]
    }

    /// Identifies the server process and the database of the home's last exchange.
    pub fn opened_as(&self, home: HomeId) -> String {
        self.known().opened_as[usize::from(home.0)].clone()
    }

    /// Returns how far the home is known to have advanced, and the periods in which it served.
    pub fn history_of(&self, home: HomeId) -> OwnershipMap {
        self.known().map.history_of(&self.table.get(home).name)
    }

    pub fn merge(&self, map: &OwnershipMap) {
        self.learn(&mut self.known(), map);
    }

    pub fn mark_tried(&self, home: HomeId) {
        if self.first_read.get().is_some() {
            self.flags(home).tried.cancel();
        }
    }

    /// Reads the home's map at the start of the process, without checking yet whether the home is behind.
    pub async fn read_first(&self, home: HomeId, client: &Client) -> Result<(), tokio_postgres::Error> {
        if !self.flags(home).tried.is_cancelled() {
            self.merge(&read_state(client).await?.state.merged_map());
            self.first_read.get_or_init(Instant::now);
            self.mark_tried(home);
        }
        Ok(())
    }

    pub async fn wait_for_first_reads(&self) {
        let deadline = *self.first_read.get_or_init(Instant::now) + FIRST_READS;
        for home in &self.homes {
            let _ = tokio::time::timeout_at(deadline, home.tried.cancelled()).await;
        }
    }

    /// Waits about a second for the next exchange, or less after an urgent change of the map. A home stores a routine update only once per
    /// second, so the jitter keeps one instance from always being the writer.
    pub async fn wait_for_turn(&self, home: HomeId) {
        let _ = tokio::time::timeout(INTERVAL.mul_f64(rand::random_range(0.9..1.1)), self.flags(home).exchange_now.notified()).await;
    }

    /// Exchanges maps with the home. Returns why it is suspended, if it is.
    pub async fn exchange(&self, home: HomeId, client: &Client, report: Report) -> Result<Option<String>, tokio_postgres::Error> {
        let map = self.known().map.clone();
        let mut exchanged = exchange(client, &map, report).await?;
        let (map, mut known) = (std::mem::take(&mut exchanged.state.map), self.known());
        known.states[usize::from(home.0)] = Some(exchanged.state);
        known.opened_as[usize::from(home.0)] = exchanged.opened_as;
        let old_loss = std::mem::replace(&mut known.losses[usize::from(home.0)], exchanged.loss);
        if let Some(loss) = exchanged.loss.filter(|loss| old_loss != Some(*loss)) {
            tracing::warn!(home = %self.table.get(home).name, why = %loss, "home may have lost keys; `dedup recover` acknowledges that");
        }
        self.learn(&mut known, &map);
        Ok(exchanged.suspended)
    }

    fn learn(&self, known: &mut Known, map: &OwnershipMap) {
        let before = known.map.clone();
        known.map.merge(map);
        let is_urgent = known.map.differs_beyond_checkpoints(&before);
        // This comes first, so that the target of a move is marked as outdated before any key is routed to it.
        for (flags, state) in self.homes.iter().zip(&known.states) {
            flags.is_outdated.store(state.as_ref().is_some_and(|state| state.outdated_prefix(&known.map).is_some()), Ordering::SeqCst);
            if is_urgent {
                flags.exchange_now.notify_one();
            }
        }
        self.table.follow_moves(&known.map);
        for ((home, _), state) in self.table.iter().zip(&known.states) {
            // Only the source home is certain to know whether a planned move has handed its prefix over. Until it is read, it may have.
            let may_have_moved = state.is_none() && self.table.is_source_of_pending_move(home);
            let agrees = self.table.prefixes_of(home).all(|prefix| self.table.check_prefix(prefix, &known.map).is_ok());
            self.flags(home).is_routed_correctly.store(agrees && !may_have_moved, Ordering::SeqCst);
        }
    }
}
