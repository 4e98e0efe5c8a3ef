//! Whether a home answers, and what its replies tell of it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Home;
use crate::postgres::call_doubt;
use crate::{Rejection, RejectionKind};

/// Whether a home answers, for people.
#[derive(Debug, Clone)]
pub struct HomeHealth {
    /// Name of the home.
    pub name: String,
    /// It answers.
    pub up: bool,
    /// Why not.
    pub why: Option<String>,
    /// It was found up or down at least once.
    pub tried: bool,
    /// Since when it is as it is.
    pub since: Instant,
    /// Questions waiting or in flight.
    pub queued: usize,
    /// Shortest round trip of the feed's connection, if any was made.
    pub round_trip: Option<Duration>,
    /// Filters loaded, and their bytes.
    pub filters: (usize, u64),
}

/// What a reply tells of the home besides its answers.
pub(crate) struct Learnt {
    pub home_ms: i64,
    pub incarnation: i32,
    pub sent: Instant,
}

#[derive(Debug, Clone)]
pub struct Status {
    pub up: bool,
    pub why: Option<String>,
    pub since: Instant,
    pub tried: bool,
}

/// Within this a home that came back gets all its room again.
const OPENING: Duration = Duration::from_secs(1);
/// What it gets at once: some calls' worth.
const OPENING_ROOM_MIN: usize = 1024;

impl Home {
    /// Why nothing is to be asked right now.
    pub fn rejection(&self) -> Option<Rejection> {
        (!self.status.load().up).then(|| Rejection::not_applied(RejectionKind::HomeUnavailable))
    }

    pub(crate) fn set_up(&self) {
        if !self.status.load().up {
            tracing::info!(home = %self.spec.name, "home is up");
            self.status.store(Arc::new(Status { up: true, why: None, since: Instant::now(), tried: true }));
        }
    }

    /// Questions that may wait. A home that has just come back is not met by all who waited for it at once: the room opens within a second.
    pub(crate) fn room(&self) -> usize {
        let all = self.settings.queue_items;
        let opened = self.status.load().since.elapsed();
        if opened >= OPENING || !self.came_back.load(Ordering::Relaxed) {
            return all;
        }
        let share = usize::try_from(opened.as_millis() * all as u128 / OPENING.as_millis()).unwrap_or(all);
        share.max(OPENING_ROOM_MIN).min(all)
    }

    pub(crate) fn set_down(&self, why: &str) {
        let old = self.status.load();
        if old.up || old.why.as_deref() != Some(why) {
            tracing::warn!(home = %self.spec.name, why, "home is down");
            if old.up {
                self.came_back.store(true, Ordering::Relaxed);
            }
            let since = if old.up { Instant::now() } else { old.since };
            self.status.store(Arc::new(Status { up: false, why: Some(why.to_owned()), since, tried: true }));
        }
    }

    /// A line could not be opened: the feed looks at once, and it alone says whether the home is down.
    pub(crate) fn cannot_connect(&self, why: &str) {
        tracing::debug!(home = %self.spec.name, why, "failed to connect to home database");
        self.look_now.notify_one();
    }

    pub(crate) fn not_this_home(&self, status: &str) {
        self.connections.drop_all();
        self.set_down(&format!("reached the wrong database server ({status})"));
        self.look_now.notify_one();
    }

    /// Takes what a reply tells of the home. `false`: a lower incarnation than one seen before, so an old primary that was not told of its
    /// end; nothing it says counts.
    #[must_use]
    pub(crate) fn learn(&self, learnt: &Learnt) -> bool {
        let old = self.incarnation.fetch_max(learnt.incarnation, Ordering::AcqRel);
        if learnt.incarnation < old {
            self.not_this_home("outdated primary");
            return false;
        }
        self.clock.learn(learnt.home_ms, learnt.sent);
        if old != 0 && old != learnt.incarnation {
            let new = learnt.incarnation;
            tracing::warn!(home = %self.spec.name, old, new, "home failed over or its epoch was raised; cached records invalidated");
        }
        true
    }

    pub fn health(&self) -> HomeHealth {
        let status = self.status.load();
        HomeHealth {
            name: self.spec.name.clone(),
            up: status.up,
            why: status.why.clone(),
            tried: status.tried,
            since: status.since,
            queued: self.queued.load(Ordering::Relaxed),
            round_trip: self.round_trip(),
            filters: self.filters.load().size(),
        }
    }

    /// A commit came back with a warning: a wait for standbys was cancelled, so what all can see now may be on no standby. Until one has it,
    /// nothing the home says counts, to whomever it says it.
    pub(crate) async fn doubt(&self, client: &deadpool_postgres::Client) {
        let told = tokio::time::timeout(self.timeout(Duration::from_secs(1), 1), call_doubt(client)).await;
        if !matches!(told, Ok(Ok(()))) {
            tracing::warn!(home = %self.spec.name, "failed to mark the primary as unconfirmed after a cancelled replication wait");
        }
        self.set_down("a wait for synchronous replication was cancelled; the home is unavailable until a standby catches up");
        self.look_now.notify_one();
    }
}
