//! A pool of running, migrated homes (Postgres servers), which tests borrow one after another.
//!
//! Starting and migrating a home costs more than copying its database. Each borrower gets a new copy,
//! with the same secret and identity. A set of homes is discarded once a test has restarted or reconfigured any of them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};

use futures_util::future::try_join_all;

use crate::postgres::Baseline;
use crate::watchdog::Watchdog;
use crate::{Error, Options, Postgres};

/// Bounds the memory and temporary files that idle servers use.
const IDLE_HOMES_MAX: usize = 12;

/// The sets of homes that no test is using, oldest first.
static IDLE: Mutex<VecDeque<(Loan, Vec<Postgres>)>> = Mutex::new(VecDeque::new());

/// The options that `dedup migrate` stores in the homes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Topology {
    homes: Vec<String>,
    extra_homes: Vec<(String, String)>,
    without_prefix: Vec<String>,
    shards: Option<String>,
}

impl Topology {
    /// Returns `None` if these options need servers of their own.
    pub(crate) fn of(options: &Options) -> Option<Self> {
        let has_plain_servers = options.postgres_settings.is_empty()
            && options.standbys == 0
            && options.pooler.is_none()
            && options.postgres_disk_mb.is_none()
            && !options.postgres_netns
            && !options.patroni;
        (options.borrows_homes && has_plain_servers && options.secret_hex.is_none()).then(|| Self {
            homes: options.regions.clone(),
            extra_homes: options.extra_homes.clone(),
            without_prefix: options.without_prefix.clone(),
            shards: options.extra_tables.split_once("[shards]").map(|(_, shards)| shards.to_owned()),
        })
    }
}

/// The pool's record of one set of homes.
#[derive(Debug)]
pub(crate) struct Loan {
    pub(crate) secret_hex: String,
    topology: Topology,
    /// The cleanup process (`watchdog.rs`) that owns the servers. It is separate from that of the testbed, so that they outlive the
    /// testbed.
    watchdog: Arc<Watchdog>,
    /// How many processes the watchdog had registered when the homes were new. A higher count shows that a test has restarted one, or made
    /// a backup or standby.
    processes_started: usize,
    /// The saved state to which each home is reset for its next borrower.
    baselines: Vec<Baseline>,
    /// A test with two deployments relies on their different secrets, so it never gets the same homes twice.
    borrowers: Vec<ThreadId>,
}

impl Loan {
    /// Records the state of newly migrated homes, which `watchdog` owns.
    pub(crate) async fn first(topology: Topology, homes: &[&Postgres], secret_hex: &str, watchdog: Arc<Watchdog>) -> Result<Self, Error> {
        let baselines = try_join_all(homes.iter().map(|home| home.save_baseline())).await?;
        let (processes_started, borrowers) = (watchdog.processes_started(), vec![thread::current().id()]);
        Ok(Self { secret_hex: secret_hex.into(), topology, watchdog, processes_started, baselines, borrowers })
    }

    /// Takes idle homes of this topology and resets them. Returns `None` if there are none.
    pub(crate) async fn borrow(topology: &Topology) -> Option<(Self, Vec<Postgres>)> {
        let test = thread::current().id();
        loop {
            let (mut loan, homes) = {
                let mut idle = idle();
                let position = idle.iter().position(|(loan, _)| loan.topology == *topology && !loan.borrowers.contains(&test))?;
                idle.remove(position)?
            };
            let resets = homes.iter().zip(&loan.baselines).map(|(home, baseline)| home.reset_to(baseline));
            // An error means that a test has damaged a server.
            if try_join_all(resets).await.is_ok_and(|resets| resets.into_iter().all(|is_reset| is_reset)) {
                loan.borrowers.push(test);
                return Some((loan, homes));
            }
        }
    }

    /// Returns the homes to the pool, or stops them.
    pub(crate) fn release(self, homes: Vec<Postgres>) {
        let is_intact = self.watchdog.processes_started() == self.processes_started && homes.iter().all(Postgres::is_responsive);
        if !is_intact || !homes.iter().all(Postgres::is_small) || thread::panicking() {
            return;
        }
        let mut idle = idle();
        idle.push_back((self, homes));
        let mut evicted = Vec::new();
        while idle.iter().map(|(_, homes)| homes.len()).sum::<usize>() > IDLE_HOMES_MAX {
            evicted.extend(idle.pop_front());
        }
        // Stopping servers takes a while, so release the lock first.
        drop(idle);
    }
}

fn idle() -> MutexGuard<'static, VecDeque<(Loan, Vec<Postgres>)>> {
    IDLE.lock().unwrap_or_else(PoisonError::into_inner)
}
