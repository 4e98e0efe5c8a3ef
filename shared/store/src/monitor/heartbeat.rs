//! Polls a home each second and after each notification, and reads what has changed: its topics, Bloom filters and log of forgotten keys.
//!
//! The poll also reads the home's fallback report, which lists the unreachable homes whose keys it decides in their place
//! (`fallback/mod.rs`).
//!
//! A primary with synchronous standbys is trusted only while it is confirmed: a standby has acknowledged one of its commits in the last
//! two seconds. Otherwise a standby may have been promoted.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{HEARTBEAT_INTERVAL, Monitor, Session};
use crate::fallback::read_fallback_report;
use crate::home::DownReason;
use crate::home::server::epoch_of;
use crate::postgres::{NotificationConnection, call_pulse, confirm_with_standbys};
use crate::tools::watched;

const ONLY_HOME_REPORT_INTERVAL: Duration = Duration::from_secs(5);

impl Monitor {
    /// Catches up, marks the home as up, and follows its changes until a call fails.
    pub(super) async fn keep_current(&self, connection: &NotificationConnection, session: &mut Session) -> Result<Infallible, DownReason> {
        let (home, homes) = (&self.home, &self.instance.tiers.homes);
        // Only operators need the fallback report of the only home or of another region's home, so it is read less often.
        let report_interval = match homes.table().len() {
            1 => ONLY_HOME_REPORT_INTERVAL,
            _ if *home.spec.region != *homes.region => HEARTBEAT_INTERVAL,
            _ => Duration::ZERO,
        };
        let (mut topics_change, mut report_read) = (None, None::<Instant>);
        loop {
            topics_change = Some(self.poll(connection, topics_change).await?);
            // A forget blocks until each instance has sent its position in the forget log (`report_progress`). So a fallback report that
            // only operators need is read after that.
            let is_report_urgent = report_read.is_none() || report_interval.is_zero();
            if is_report_urgent {
                report_read = Some(self.read_fallback_report(connection).await?);
            }
            // A request may have marked the home as down because no standby acknowledged a commit. A poll does not detect that.
            if session.has_been_up && !home.health.is_up() {
                self.await_confirmation(connection).await?;
            }
            home.health.set_up();
            session.has_been_up = true;
            self.report_progress(&connection.client, &mut session.reported).await;
            if !is_report_urgent && report_read.is_some_and(|at| at.elapsed() >= report_interval) {
                report_read = Some(self.read_fallback_report(connection).await?);
            }
            tokio::select! {
                () = tokio::time::sleep(HEARTBEAT_INTERVAL) => {}
                notified = connection.notified() => notified.ok_or(DownReason::Disconnected)?,
                () = home.health.heartbeat_now.notified() => {}
            }
        }
    }

    /// Returns when the read began.
    async fn read_fallback_report(&self, connection: &NotificationConnection) -> Result<Instant, DownReason> {
        let began = Instant::now();
        self.instance.fallbacks.set_report(&self.home, self.call(read_fallback_report(&connection.client)).await?);
        Ok(began)
    }

    /// Polls once. `topics_change` is the home's counter of topic changes at the last poll, and the result is its new value.
    async fn poll(&self, connection: &NotificationConnection, topics_change: Option<i64>) -> Result<i64, DownReason> {
        watched::failpoint("feed");
        let (home, sent) = (&self.home, Instant::now());
        let pulse = self.call(call_pulse(&connection.client)).await?;
        self.has_standbys.store(!pulse.standbys.is_empty(), Ordering::Relaxed);
        DownReason::check(&pulse, home.durability)?;
        // The incarnation combines the Postgres timeline, which a failover raises, and the home's epoch, which a recovery or resharding
        // raises. A lower one than before comes from a former primary.
        if !home.observe(pulse.home_ms, pulse.incarnation, sent) {
            return Err(DownReason::OutdatedPrimary);
        }
        // `dedup reshard` raises the home's epoch. Reconnecting reads the new shard map.
        if home.server.verified().is_some_and(|verified| verified.epoch != epoch_of(pulse.incarnation)) {
            return Err(DownReason::EpochChanged);
        }
        if topics_change != Some(pulse.topics_change) {
            self.bulk_call(home.topics.follow(&connection.client, topics_change.is_none())).await?;
        }
        home.filters.observe(pulse.segments_change);
        self.read_forget_log(&connection.client, &pulse).await?;
        Ok(pulse.topics_change)
    }

    /// Renews the primary's confirmation by its standbys, until that fails.
    pub(super) async fn keep_confirmed(&self, connection: &NotificationConnection) -> Result<Infallible, DownReason> {
        // The handshake's confirmation is already two round trips old, so the first pause is shorter by that time.
        let mut pause = HEARTBEAT_INTERVAL.saturating_sub(self.home.link.network_time(2));
        loop {
            tokio::time::sleep(pause).await;
            let began = Instant::now();
            if self.has_standbys.load(Ordering::Relaxed)
                && !self.bulk_call(confirm_with_standbys(&connection.client, || connection.warnings())).await?
            {
                return Err(DownReason::Unconfirmed);
            }
            pause = HEARTBEAT_INTERVAL.saturating_sub(began.elapsed());
        }
    }
}
