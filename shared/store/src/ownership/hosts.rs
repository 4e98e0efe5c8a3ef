//! Reads each host of a home separately, to find out whether several are primaries.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use dedup_core::{HomeState, Loss, Position};
use futures_util::future::join_all;
use tokio_postgres::Client;

use super::survey::open;
use super::{HomeLogin, StoredState};
use crate::postgres::{Cause, ConnectError};
use crate::tools::chain::chain;

/// The hosts in a home's connection string.
pub struct Hosts {
    /// The most advanced one comes first.
    pub primaries: Vec<Primary>,
    /// All other hosts.
    pub others: Vec<OtherHost>,
}

/// A host that is a standby, is unreadable, does not hold this home, or is a second address of a listed primary.
pub struct OtherHost {
    /// Its address, and what is known of it.
    pub description: String,
    /// It may be a primary.
    pub is_unreadable: bool,
}

/// A host that accepts writes.
pub struct Primary {
    pub(crate) address: String,
    /// Reaches only this host.
    pub login: HomeLogin,
    pub(crate) client: Client,
    /// The start of its server, to the microsecond, which identifies it under any address.
    started: SystemTime,
    /// Its state.
    pub stored: StoredState,
}

/// Describes a home with several primaries.
pub struct PrimaryConflict {
    /// The finding.
    pub what: String,
    /// What the operator should do.
    pub advice: String,
}

impl Primary {
    async fn read(login: HomeLogin) -> Result<Option<Self>, Cause> {
        let Some((client, stored)) = open(&login).await? else { return Ok(None) };
        let started = client.query_typed_one("SELECT pg_postmaster_start_time() /* dedup: ownership */", &[]).await?.try_get(0)?;
        Ok(Some(Self { address: login.service.address(), login, client, started, stored }))
    }

    /// Returns its address and position: the three counters that show how far it has advanced. The epoch rises with a recovery or reshard,
    /// the Postgres timeline with a failover, and dedup's checkpoint about once a second while the home accepts keys.
    pub fn describe(&self) -> String {
        let position = self.stored.state.position;
        format!("{} (epoch {}, timeline {}, checkpoint {})", self.address, position.epoch, position.timeline, position.checkpoint)
    }
}

impl Hosts {
    /// Reads all hosts at once, each for at most `timeout`, and changes nothing.
    pub async fn read(login: &HomeLogin, timeout: Duration) -> Self {
        let read = (0..login.service.host_count()).map(async |index| {
            let owner = login.owner.as_ref().map(|owner| owner.only_host(index));
            let login = HomeLogin { name: login.name.clone(), service: login.service.only_host(index), owner };
            let (address, found) = (login.service.address(), tokio::time::timeout(timeout, Primary::read(login)).await);
            (address, found.unwrap_or(Err(ConnectError::TimedOut(timeout).into())))
        });
        let mut hosts = Self { primaries: Vec::new(), others: Vec::new() };
        for (address, found) in join_all(read).await {
            let (why, is_unreadable) = match found {
                Ok(Some(new)) if new.stored.state.name != login.name => (format!("belongs to home {}", new.stored.state.name), false),
                Ok(Some(new)) if hosts.primaries.iter().any(|known| known.started == new.started) => {
                    ("is another address of the same server".to_owned(), false)
                }
                Ok(Some(new)) => {
                    hosts.primaries.push(new);
                    continue;
                }
                Ok(None) => ("has no schema dedup".to_owned(), false),
                Err(Cause::Connect(ConnectError::ReadOnly)) => ("is a standby or read-only".to_owned(), false),
                Err(why) => (format!("cannot be read, and may be ahead: {}", chain(&why)), true),
            };
            hosts.others.push(OtherHost { description: format!("{address} {why}"), is_unreadable });
        }
        // Rank first by the position that instances have recorded in the host's ownership map, which tracks how far each home has advanced.
        // By its own position, a standby that was promoted by mistake and never used would win, because it has a later timeline.
        let rank = |HomeState { name, map, position, .. }: &HomeState| (map.position_of(name).map(Position::rank), position.rank());
        hosts.primaries.sort_by_key(|primary| Reverse(rank(&primary.stored.state)));
        hosts
    }

    /// Returns the login of the most advanced primary.
    pub fn leader(&self) -> Option<&HomeLogin> {
        self.primaries.first().map(|primary| &primary.login)
    }

    /// Describes the conflict if several hosts are primaries.
    pub fn conflict(&self) -> Option<PrimaryConflict> {
        let (ahead, behind) = self.primaries.split_first().filter(|(_, behind)| !behind.is_empty())?;
        let list = |name: fn(&Primary) -> String| behind.iter().map(name).collect::<Vec<_>>().join(" and ");
        let lacks = |other: &Primary| {
            let mut map = ahead.stored.state.merged_map();
            map.merge(&other.stored.state.merged_map());
            ahead.stored.state.missing_period(&map, ahead.stored.opened_with_ms)
        };
        let (count, addresses) = (self.primaries.len(), list(|primary| primary.address.clone()));
        let what = format!("{count} servers are primaries; {} is ahead of {}", ahead.describe(), list(Primary::describe));
        Some(match behind.iter().filter_map(lacks).reduce(Loss::union) {
            None => {
                PrimaryConflict { what, advice: format!("stop Postgres on {addresses}, and rebuild it as a standby of {}", ahead.address) }
            }
            Some(loss) => PrimaryConflict {
                what: format!("{what}, but lacks the keys that were granted there after {}", loss.times()[0]),
                advice: format!("stop Postgres on {addresses}, and keep a copy of its data before you rebuild it as a standby"),
            },
        })
    }
}
