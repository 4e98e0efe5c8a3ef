//! Fallback homes, which decide another home's keys during its outage (`available`) or to save a round trip (`eventual`).
//!
//! The fallback home's `state` tells all instances of its region which home decides, and `routing` follows it. Its grants are
//! provisional: it lists them in a journal, which `delivery` takes to the key's home. That home reconciles them with its own grants, and
//! records `conflicts`.

mod conflicts;
mod delivery;
mod forgets;
mod routing;
mod state;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use futures_util::future::join_all;
use tokio::sync::{Mutex, Notify};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use self::conflicts::{Acknowledgement, Conflict, ConflictQuery, Granted};
pub use self::routing::{Fallback, KeyHome};
pub use self::state::{FallbackPhase, FallbackReport, FallbackState, read_fallback_report};
use crate::home::forgets::LogPosition;
use crate::home::{Home, Homes};
use crate::tools::watched;

const DELIVERY_INTERVAL: Duration = Duration::from_millis(250);
const FORGETS_INTERVAL: Duration = Duration::from_secs(1);
const WATERMARK_INTERVAL: Duration = Duration::from_secs(10);
/// How long a home must be down before a fallback begins, and up before it ends.
const STABLE: Duration = Duration::from_secs(1);

/// The fallback state of all homes.
#[derive(Clone)]
pub struct Fallbacks {
    homes: Homes,
    /// In the order of the homes.
    slots: Arc<[Slot]>,
    /// Fires when a home's forget log has grown.
    forgets_read: Arc<Notify>,
}

#[derive(Default)]
struct Slot {
    /// The home's latest status as a fallback home: which other homes it decides for.
    report: ArcSwap<FallbackReport>,
    /// Lets only one of many concurrent requests change the home's fallback state.
    change: Mutex<()>,
    /// How far this region's fallback home has applied the home's forget log, if it follows it.
    followed: ArcSwapOption<LogPosition>,
}

/// A fallback home of this region, and one of the homes that it decides for.
struct FallbackPair<'a> {
    fallbacks: &'a Fallbacks,
    fallback: &'a Home,
    key_home: &'a Home,
    state: FallbackState,
}

impl Fallbacks {
    /// Starts the background tasks. Forgets have their own, so that they never wait for a long delivery.
    pub(crate) fn start(homes: &Homes, stop: &CancellationToken) -> Self {
        let this = Self { homes: homes.clone(), slots: homes.iter().map(|_| Slot::default()).collect(), forgets_read: Arc::default() };
        let process_id = Uuid::new_v4();
        this.repeat("journal", DELIVERY_INTERVAL, Arc::default(), stop, move |this| async move {
            join_all(this.pairs().iter().map(|pair| pair.deliver(process_id))).await;
        });
        this.repeat("follow", FORGETS_INTERVAL, Arc::clone(&this.forgets_read), stop, |this| async move {
            join_all(this.pairs().iter().map(FallbackPair::follow_forgets)).await;
        });
        this.repeat("reconciled", WATERMARK_INTERVAL, Arc::default(), stop, |this| async move {
            // After a failure the home keeps its earlier watermark (the time until which all grants are delivered), which is safe.
            join_all(this.homes.own().map(|home| delivery::advance_watermark(&this.homes, home))).await;
        });
        this
    }

    /// Starts a task that runs `step` after each `pause`, or sooner if `wake` fires.
    fn repeat<F: Future<Output = ()> + Send>(
        &self,
        name: &'static str,
        pause: Duration,
        wake: Arc<Notify>,
        stop: &CancellationToken,
        step: impl Fn(Self) -> F + Send + 'static,
    ) {
        let (this, stop) = (self.clone(), stop.clone());
        watched::spawn(name, async move {
            while stop.run_until_cancelled(tokio::time::timeout(pause, wake.notified())).await.is_some() {
                watched::failpoint(name);
                step(this.clone()).await;
            }
        });
    }

    fn slot(&self, home: &Home) -> &Slot {
        &self.slots[usize::from(home.id.0)]
    }

    fn pairs(&self) -> Vec<FallbackPair<'_>> {
        let mut pairs = Vec::new();
        for fallback in self.homes.own() {
            for state in &self.slot(fallback).report.load().states {
                let key_home = self.homes.table().id_of(&state.key_home).map(|id| self.homes.get(id));
                pairs.extend(key_home.map(|key_home| FallbackPair { fallbacks: self, fallback, key_home, state: state.clone() }));
            }
        }
        pairs
    }
}
