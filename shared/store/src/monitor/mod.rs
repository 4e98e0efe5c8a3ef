//! Keeps an instance's view of one home current (its identity, topics, forget log and clock), over a connection of its own, and marks the
//! home as up or down.
//!
//! While the home is down, only the monitor tries to reach it, with a jittered backoff. Logs and SQL call its connection the feed. The
//! forget log lists the keys to evict from caches (`forget_log.rs`). A primary is trusted only while its synchronous standbys confirm it by
//! acknowledging its commits (`heartbeat.rs`).

mod forget_log;
mod handshake;
mod heartbeat;
mod probe;
mod safeguards;

use std::convert::Infallible;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dedup_core::DeploymentId;
use futures_util::future::join;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::forget_log::Progress;
use crate::fallback::Fallbacks;
use crate::home::link::BULK_ROUND_TRIPS;
use crate::home::{DownReason, Home};
use crate::ownership::PositionStore;
use crate::postgres::{Cause, NotificationConnection};
use crate::tiers::Tiers;
use crate::tools::chain::chain;
use crate::tools::timeouts::longer_in_tests;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The longest time for which deregistering may delay the shutdown.
const DEREGISTER_TIMEOUT: Duration = Duration::from_millis(500);

/// The state that the monitors of all homes share.
pub struct Instance {
    /// A random id of this process.
    pub process: Uuid,
    pub name: String,
    /// The id that all homes must share. It comes from the region's homes or, if those were unreachable at startup, the first to respond.
    pub deployment: OnceLock<DeploymentId>,
    pub tiers: Arc<Tiers>,
    pub fallbacks: Fallbacks,
    /// Remembers how far each home has advanced, to detect a restore.
    pub positions: PositionStore,
    /// How long entries of the forget log stay in memory.
    pub keep_forgets: Duration,
}

pub struct Monitor {
    instance: Arc<Instance>,
    home: Arc<Home>,
    /// Whether the server names synchronous standbys, which must confirm it.
    has_standbys: AtomicBool,
}

/// The state of one connection.
#[derive(Default)]
struct Session {
    has_been_up: bool,
    reported: Option<Progress>,
}

impl Monitor {
    pub fn new(instance: Arc<Instance>, home: Arc<Home>) -> Self {
        Self { instance, home, has_standbys: AtomicBool::new(true) }
    }

    pub async fn run(self, stop: CancellationToken) {
        tokio::select! {
            () = self.reconnect_until_stopped(&stop) => {}
            never = probe::keep_probing(&self.home) => match never {},
        }
    }

    async fn reconnect_until_stopped(&self, stop: &CancellationToken) {
        let mut backoff = BACKOFF_MIN;
        loop {
            let (mut connection, mut session) = (None, Session::default());
            let Some(Err(reason)) = stop.run_until_cancelled(self.follow(&mut connection, &mut session)).await else {
                if let (Some(connection), Some(_)) = (&connection, &session.reported) {
                    let calls = join(self.deregister(&connection.client), self.save_final_position(&connection.client));
                    let _ = tokio::time::timeout(longer_in_tests(DEREGISTER_TIMEOUT), calls).await;
                }
                return;
            };
            // One lost connection is not an outage.
            if session.has_been_up {
                tracing::info!(home = %self.home.spec.name, why = chain(&reason), "change feed disconnected; reconnecting");
                backoff = BACKOFF_MIN;
                continue;
            }
            self.home.health.set_down(&reason);
            if stop.run_until_cancelled(tokio::time::sleep(backoff.mul_f64(rand::random_range(0.75..1.25)))).await.is_none() {
                return;
            }
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Connects, and follows the home until a check fails.
    async fn follow(&self, connection: &mut Option<NotificationConnection>, session: &mut Session) -> Result<Infallible, DownReason> {
        let connection = &*connection.insert(self.connect().await?);
        self.handshake(connection).await?;
        // On a slow link, the standbys' confirmation of the primary would expire if its renewal had to wait for the other calls.
        tokio::select! {
            result = self.keep_current(connection, session) => result,
            result = self.keep_confirmed(connection) => result,
            result = self.keep_verifying(&connection.client) => result,
            () = self.home.health.login_rejected.notified() => Err(DownReason::LoginRejected),
            never = self.keep_connections_open() => match never {},
            never = self.keep_measuring(connection) => match never {},
        }
    }

    async fn call<T>(&self, call: impl Future<Output = Result<T, tokio_postgres::Error>>) -> Result<T, DownReason> {
        self.call_within(2, call).await
    }

    /// For a call that may transfer much data, or queue behind one that does.
    async fn bulk_call<T>(&self, call: impl Future<Output = Result<T, tokio_postgres::Error>>) -> Result<T, DownReason> {
        self.call_within(BULK_ROUND_TRIPS, call).await
    }

    async fn call_within<T>(
        &self,
        round_trips: u32,
        call: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, DownReason> {
        let result = tokio::time::timeout(self.home.link.timeout(CALL_TIMEOUT, round_trips), call).await;
        Ok(result.map_err(|_| DownReason::TimedOut)?.map_err(Cause::from)?)
    }
}
