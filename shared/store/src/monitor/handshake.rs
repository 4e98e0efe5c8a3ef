//! Connects to a home, measures the round-trip time, and verifies that the database is the expected home.
//!
//! A home is remote beyond [`LOCAL_ROUND_TRIP`], and distant beyond [`DISTANT`]. Its epoch is a counter that `dedup recover` and
//! `dedup reshard` raise. A primary is confirmed while a synchronous standby has recently acknowledged one of its commits.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use dedup_core::DeploymentId;
use futures_util::StreamExt;
use futures_util::future::{join_all, try_join3};
use futures_util::stream::FuturesUnordered;

use super::{HEARTBEAT_INTERVAL, Monitor};
use crate::batch::operation::Operation;
use crate::claims::decide_call::Decide;
use crate::claims::finish_call::Finish;
use crate::home::DownReason;
use crate::home::link::{DISTANT, LOCAL_ROUND_TRIP, Slot};
use crate::home::server::{VerifiedIdentity, cache_id};
use crate::machines::operation::Apply;
use crate::postgres::{
    Cause, HomeProblem, Identity, NotificationConnection, ShardState, call_hello, call_pulse, check_home, confirm_with_standbys,
    open_notification_connection,
};

const PING: &str = "/* dedup: feed */";
/// The limit on pings before the home is used.
const PINGS: usize = 5;
/// Not a multiple of the heartbeat's interval, so that pings do not always queue behind it.
const PING_INTERVAL: Duration = Duration::from_millis(730);
/// Longer than a promoted standby waits before it counts as confirmed.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
const CONFIRM_PAUSE: Duration = Duration::from_millis(100);
const STALE_KEYS_PAUSE: Duration = Duration::from_millis(5);

impl Monitor {
    /// Connects, and reports the home as down once that takes longer than a healthy server would. Attempts
    /// then overlap: the first may be merely slow, and a later one notices sooner that the network is back.
    pub(super) async fn connect(&self) -> Result<NotificationConnection, DownReason> {
        let (link, mut attempts) = (&self.home.link, FuturesUnordered::new());
        loop {
            attempts.push(open_notification_connection(&link.target));
            if let Ok(Some(result)) = tokio::time::timeout(link.handshake_time(), attempts.next()).await {
                return Ok(result.map_err(Cause::from)?);
            }
            self.home.health.set_down(&DownReason::TimedOut);
        }
    }

    pub(super) async fn handshake(&self, connection: &NotificationConnection) -> Result<(), DownReason> {
        self.measure(connection).await?;
        self.identify(connection).await?;
        self.home.link.connections.use_host(connection.host);
        self.open_connections().await;
        self.call(connection.client.batch_execute("LISTEN dedup_forget /* dedup: feed */")).await?;
        self.await_confirmation(connection).await
    }

    /// Measures the round-trip time before requests use the home. Under load, a nearby home could seem remote. It would then get more and
    /// smaller batches, which would keep it busy.
    async fn measure(&self, connection: &NotificationConnection) -> Result<(), DownReason> {
        let mut shortest = Duration::MAX;
        for _ in 0..PINGS {
            let sent = Instant::now();
            self.call(connection.client.batch_execute(PING)).await?;
            shortest = shortest.min(sent.elapsed());
            if shortest <= LOCAL_ROUND_TRIP || shortest > DISTANT {
                break;
            }
        }
        self.home.link.set_round_trip(shortest);
        Ok(())
    }

    /// Lowers the round-trip time if a later ping is faster, because all of the first pings can be slow on a busy machine.
    /// The heartbeat's time would not do: it includes a query, which alone can exceed [`LOCAL_ROUND_TRIP`].
    pub(super) async fn keep_measuring(&self, connection: &NotificationConnection) -> Infallible {
        let link = &self.home.link;
        while let Some(shortest) = link.round_trip().filter(|_| link.is_remote()) {
            tokio::time::sleep(PING_INTERVAL).await;
            let sent = Instant::now();
            // The heartbeat detects a connection that has failed or hangs.
            if connection.client.batch_execute(PING).await.is_ok() {
                link.set_round_trip(shortest.min(sent.elapsed()));
            }
        }
        std::future::pending().await
    }

    /// Checks that the database is the configured home and is not outdated, and stores the identity that requests send with their calls.
    async fn identify(&self, connection: &NotificationConnection) -> Result<(), DownReason> {
        let (home, tiers) = (&self.home, &self.instance.tiers);
        let (table, secret_id) = (tiers.homes.table(), tiers.secret.id());
        let hello = self.call(call_hello(&connection.client)).await?.ok_or(DownReason::NoSchema)?;
        let problems = check_home(&hello, table, home.id, Some(secret_id), home.durability);
        // Key prefixes that differ from the configuration may be the result of a restore. These checks therefore run despite that problem,
        // so that `verify_history` can detect the restore and stop the database from serving.
        if problems.iter().all(HomeProblem::is_about_prefixes) {
            self.verify_deployment(hello.deployment)?;
            self.verify_schema(&connection.client).await?;
            // Incarnation 0 means that the server has no usable Postgres timeline. The heartbeat's error names the cause.
            if hello.incarnation == 0 {
                self.call(call_pulse(&connection.client)).await?;
            }
            self.verify_history(&connection.client, &hello).await?;
        }
        if !problems.is_empty() {
            return Err(DownReason::FailedChecks(problems));
        }
        // The home gets a new id when `dedup reshard` moves a prefix away, and rejects calls with the old id. Wait for the requests that
        // were routed here before the move, because with the new id the home would accept their keys.
        while table.has_stale_keys(home.id) {
            home.health.set_down(&DownReason::AwaitsRoutedRequests);
            tokio::time::sleep(STALE_KEYS_PAUSE).await;
        }
        let identity = Identity { home_id: hello.home_id, secret_id: secret_id.to_vec() };
        if home.server.verified().is_some_and(|old| old.identity != identity || old.epoch != hello.epoch) {
            tracing::warn!(home = %home.spec.name, "home identity or epoch changed; cached records invalidated");
            home.link.connections.drop_all();
            // Drops the in-memory list of keys that operators have deleted. No cache entry is trusted until it has been read again.
            home.forgets.reset();
        }
        let ShardState { handovers, first_home_id, .. } = hello.shards;
        // Ties cache entries to this server process and database, so that a restored copy that shares Redis cannot supply them.
        let cache_id = cache_id(hello.home_id, &tiers.homes.ownership.opened_as(home.id));
        home.server.set_verified(VerifiedIdentity { identity, cache_id, epoch: hello.epoch, first_home_id, handovers });
        Ok(())
    }

    /// Fails if the home is in another deployment. An instance that used both a restored copy and its original would mix their data.
    fn verify_deployment(&self, found: DeploymentId) -> Result<(), DownReason> {
        if *self.instance.deployment.get_or_init(|| found) != found {
            return Err(DownReason::FailedChecks(vec![HomeProblem::OtherDeployment]));
        }
        // `hot` is the Redis cache, which keeps the entries of each deployment apart.
        self.instance.tiers.hot.iter().for_each(|hot| hot.use_deployment(found));
        Ok(())
    }

    /// Waits until the standbys confirm the primary, which takes some seconds after a promotion.
    pub(super) async fn await_confirmation(&self, connection: &NotificationConnection) -> Result<(), DownReason> {
        let began = Instant::now();
        while !self.call(confirm_with_standbys(&connection.client, || connection.warnings())).await? {
            self.home.health.set_down(&DownReason::Unconfirmed);
            if began.elapsed() > self.home.link.timeout(CONFIRM_TIMEOUT, 4) {
                return Err(DownReason::Unconfirmed);
            }
            tokio::time::sleep(CONFIRM_PAUSE).await;
        }
        Ok(())
    }

    pub(super) async fn keep_connections_open(&self) -> Infallible {
        loop {
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            self.open_connections().await;
        }
    }

    /// Opens the missing connections to a distant home and prepares their statements. At a round trip of 400 ms, both
    /// together would use up a request's deadline.
    async fn open_connections(&self) {
        if self.home.link.is_distant() {
            join_all(self.home.link.closed_slots().iter().map(|slot| self.open(slot))).await;
        }
    }

    async fn open(&self, slot: &Slot<'_>) {
        let Ok(connection) = slot.connection().await else { return };
        let client = connection.client();
        let prepared = try_join3(Decide::prepare(client), Finish::prepare(client), Apply::prepare(client)).await;
        self.home.link.connections.done(&connection, prepared.is_ok());
    }
}
