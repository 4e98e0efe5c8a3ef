//! Checks that a home's schema is complete and its data current.
//!
//! Instances carry the ownership map between homes. It records who owns each prefix, and each home's position: how far its database has
//! advanced. A database that is behind the map, as after a restore, is suspended and decides nothing.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use tokio_postgres::Client;

use super::Monitor;
use crate::home::DownReason;
use crate::ownership::{HomeLogin, Hosts, MapTracker, Report, exchange};
use crate::postgres::{HomeDescription, call_verify_schema};

const SCHEMA_INTERVAL: Duration = Duration::from_secs(1);
const HOSTS_INTERVAL: Duration = Duration::from_secs(10);
/// A slower host is left to the next comparison of hosts, so that it cannot delay an instance's start for long.
const HOST_TIMEOUT: Duration = Duration::from_secs(1);
/// An unchanged position is saved this often, because Redis may have lost it.
const SAVE_AGAIN: Duration = Duration::from_secs(60);

impl Monitor {
    fn ownership(&self) -> &MapTracker {
        &self.instance.tiers.homes.ownership
    }

    /// Fails unless the home's schema is complete.
    pub(super) async fn verify_schema(&self, client: &Client) -> Result<(), DownReason> {
        self.call(call_verify_schema(client)).await?.map_or(Ok(()), |why| Err(DownReason::ReportedByHome(why)))
    }

    /// Compares a newly connected database with everything that is known about its home. Fails if it is suspended.
    ///
    /// A restored database cannot tell by itself that it is behind. So this first collects the positions known elsewhere: in Redis and on
    /// disk, on the home's other hosts (at the first connection only), and in the other homes. The last step makes the comparison.
    pub(super) async fn verify_history(&self, client: &Client, hello: &HomeDescription) -> Result<(), DownReason> {
        self.sync_position(hello.shards.first_home_id).await;
        if self.home.server.verified().is_none() {
            self.compare_hosts().await;
        }
        self.call(self.ownership().read_first(self.home.id, client)).await?;
        self.ownership().wait_for_first_reads().await;
        // Positions advance only about once a second. This detects a shorter loss, by looking for this instance's last acknowledged write.
        self.call(self.home.server.last_write.check(client)).await?;
        self.exchange_map(client, Report::Position).await
    }

    /// Repeats the checks until one fails.
    pub(super) async fn keep_verifying(&self, client: &Client) -> Result<Infallible, DownReason> {
        let schema = async {
            loop {
                tokio::time::sleep(SCHEMA_INTERVAL).await;
                self.verify_schema(client).await?;
            }
        };
        let hosts = async {
            loop {
                tokio::time::sleep(HOSTS_INTERVAL).await;
                self.compare_hosts().await;
            }
        };
        tokio::select! {
            result = schema => result,
            result = hosts => result,
            result = self.keep_map_current(client) => result,
        }
    }

    /// Saves the home's position at shutdown. Otherwise a restore while no instance runs could lose the last second's keys unnoticed.
    pub(super) async fn save_final_position(&self, client: &Client) {
        if let (Ok(()), Some(server)) = (self.exchange_map(client, Report::FinalPosition).await, self.home.server.verified()) {
            self.sync_position(server.first_home_id).await;
        }
    }

    async fn keep_map_current(&self, client: &Client) -> Result<Infallible, DownReason> {
        let mut saved = None;
        loop {
            self.ownership().wait_for_turn(self.home.id).await;
            self.exchange_map(client, Report::Position).await?;
            let history = self.ownership().history_of(self.home.id);
            let is_saved = saved.as_ref().is_some_and(|(old, at): &(_, Instant)| *old == history && at.elapsed() < SAVE_AGAIN);
            if let (false, Some(server)) = (is_saved, self.home.server.verified()) {
                saved = self.sync_position(server.first_home_id).await.then(|| (history, Instant::now()));
            }
        }
    }

    /// Merges this instance's map with the home's, in both directions. Fails if the home is suspended.
    async fn exchange_map(&self, client: &Client, report: Report) -> Result<(), DownReason> {
        self.bulk_call(self.ownership().exchange(self.home.id, client, report))
            .await?
            .map_or(Ok(()), |why| Err(DownReason::ReportedByHome(why)))
    }

    /// Merges the home's position with the copies in Redis and on disk. Returns whether all of them could be used.
    /// The copies are stored under `first_home_id`, the id that the home was created with, which a restore keeps.
    async fn sync_position(&self, first_home_id: uuid::Uuid) -> bool {
        let mut history = self.ownership().history_of(self.home.id);
        let is_complete = self.instance.positions.sync(first_home_id, &mut history).await;
        self.ownership().merge(&history);
        is_complete
    }

    /// Learns the positions of all listed hosts that are primaries, and suspends the outdated ones. Otherwise a new
    /// instance or an SQL caller could use a replaced primary that has started again.
    async fn compare_hosts(&self) {
        if self.home.link.target.host_count() == 1 {
            return;
        }
        let login = HomeLogin { name: self.home.spec.name.clone(), service: self.home.link.target.clone(), owner: None };
        let hosts = Hosts::read(&login, HOST_TIMEOUT + self.home.link.network_time(12)).await;
        let Some(conflict) = hosts.conflict() else { return };
        tracing::warn!(home = %self.home.spec.name, why = conflict.what, advice = conflict.advice, "home has several primaries");
        let deployment = self.instance.deployment.get().map(ToString::to_string).unwrap_or_default();
        let own = || hosts.primaries.iter().filter(|primary| primary.stored.deployment == deployment);
        own().for_each(|primary| self.ownership().merge(&primary.stored.state.merged_map()));
        for primary in own() {
            // The next comparison tries again.
            let _ = self.bulk_call(exchange(&primary.client, &self.ownership().history_of(self.home.id), Report::Nothing)).await;
        }
    }
}
