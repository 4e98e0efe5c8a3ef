//! Reads each host of a home separately, to find out whether several are primaries.

use std::cmp::Reverse;
use std::time::Duration;

use dedup_core::{HomeState, Loss, Position};
use futures_util::future::join_all;
use tokio_postgres::Client;

use super::survey::open;
use super::{HomeLogin, StoredState};
use crate::chain;
use crate::postgres::{Cause, ConnectError};

/// The hosts in a home's connection string.
pub struct Hosts {
    /// The most advanced one comes first.
    pub primaries: Vec<Primary>,
    /// The address of every other host, and what is known of it.
    pub others: Vec<(String, String)>,
}

/// A host that accepts writes.
pub struct Primary {
    pub(crate) address: String,
    /// Reaches only this host.
    pub login: HomeLogin,
    pub(crate) client: Client,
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
    /// Returns its address and position.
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
            let found = tokio::time::timeout(timeout, open(&login)).await;
            (login, found.unwrap_or(Err(ConnectError::TimedOut(timeout).into())))
        });
        let mut hosts = Self { primaries: Vec::new(), others: Vec::new() };
        for (login, found) in join_all(read).await {
            let address = login.service.address();
            let why = match found {
                Ok(Some((_, stored))) if stored.state.name != login.name => format!("belongs to home {}", stored.state.name),
                Ok(Some((_, stored))) if hosts.has_server(&stored) => "is another address of the same server".to_owned(),
                Ok(Some((client, stored))) => {
                    hosts.primaries.push(Primary { address, login, client, stored });
                    continue;
                }
                Ok(None) => "has no schema dedup".to_owned(),
                Err(Cause::Connect(ConnectError::ReadOnly)) => "is a standby or read-only".to_owned(),
                Err(why) => format!("cannot be read, and may be ahead: {}", chain(&why)),
            };
            hosts.others.push((address, why));
        }
        // A standby that was promoted by mistake has a later timeline, but has never reported it as an instance's home.
        let rank = |HomeState { name, map, position, .. }: &HomeState| (map.position_of(name).map(Position::rank), position.rank());
        hosts.primaries.sort_by_key(|primary| Reverse(rank(&primary.stored.state)));
        hosts
    }

    fn has_server(&self, stored: &StoredState) -> bool {
        stored.opened_as.is_some() && self.primaries.iter().any(|primary| primary.stored.opened_as == stored.opened_as)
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
            let mut map = ahead.stored.state.knowledge();
            map.merge(&other.stored.state.knowledge());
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
