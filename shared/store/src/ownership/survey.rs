//! Collects the ownership maps of all reachable homes for a `dedup` subcommand.
//!
//! A map records who owns each prefix and how far each home has advanced. A home that is behind the merged map is suspended: it returns no
//! verdicts.

use std::collections::BTreeMap;
use std::time::Duration;

use dedup_core::{HomeState, Loss, OwnershipMap, Suspension};
use futures_util::future::join_all;
use tokio_postgres::Client;

use super::{Report, StoredState, exchange, read_state};
use crate::postgres::{Cause, PgTarget, call_hello, connect_once};
use crate::tools::chain::chain;

/// For each step in one home.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How a command reaches a home.
#[derive(Clone)]
pub struct HomeLogin {
    /// The home's name.
    pub name: String,
    /// The service's login, which is tried first.
    pub service: PgTarget,
    /// The login of the schema's owner, if the command has one.
    pub owner: Option<PgTarget>,
}

/// The homes of a deployment at one time.
#[derive(Default)]
pub struct Survey {
    /// The merged maps. They were read before the states in `homes`, so that a home that advances meanwhile does not seem to be behind.
    pub map: OwnershipMap,
    /// The homes that could not be read, each with the reason. A database without a schema is not listed.
    pub unreachable: BTreeMap<String, String>,
    homes: BTreeMap<String, (Client, StoredState)>,
}

impl Survey {
    /// Reads all homes and changes nothing. Homes of another deployment than the first reachable one count as unreachable.
    pub async fn read(logins: &[HomeLogin]) -> Self {
        let (mut survey, mut deployment) = (Self::default(), None);
        for (login, found) in logins.iter().zip(join_all(logins.iter().map(|login| within(open(login)))).await) {
            let why = match found {
                Ok(None) => continue,
                Ok(Some((_, stored))) if stored.state.name != login.name => format!("the database belongs to home {}", stored.state.name),
                Ok(Some((client, stored))) if *deployment.get_or_insert_with(|| stored.deployment.clone()) == stored.deployment => {
                    survey.map.merge(&stored.state.merged_map());
                    survey.homes.insert(login.name.clone(), (client, stored));
                    continue;
                }
                Ok(Some(_)) => "the database has a different secret, or only one of the two homes is in a copy".to_owned(),
                Err(why) => why,
            };
            survey.unreachable.insert(login.name.clone(), why);
        }
        survey.update(async |client| Ok(read_state(client).await?)).await;
        survey
    }

    /// Stores the merged map in every reachable home, which suspends the outdated ones.
    pub async fn publish(&mut self) {
        let map = self.map.clone();
        self.update(async |client| {
            // This home's schema is too old for the exchange. It gets the map after its migration.
            if let stored @ StoredState { opened_as: None, .. } = read_state(client).await? {
                return Ok(stored);
            }
            if !exchange(client, &map, Report::Nothing).await?.is_stored {
                return Err("an open transaction blocks the update of the ownership map".into());
            }
            Ok(read_state(client).await?)
        })
        .await;
    }

    /// Replaces each home's state with the result of `step`, or lists the home as unreachable if that fails. It skips a home without a
    /// `revision`, whose schema predates the map.
    async fn update(&mut self, step: impl AsyncFn(&Client) -> Result<StoredState, Cause>) {
        let steps = std::mem::take(&mut self.homes).into_iter().map(|(name, (client, old))| async {
            let new = if old.revision.is_some() { within(step(&client)).await } else { Ok(old) };
            (name, client, new)
        });
        for (name, client, new) in join_all(steps).await {
            match new {
                Ok(stored) => drop(self.homes.insert(name, (client, stored))),
                Err(why) => drop(self.unreachable.insert(name, why)),
            }
        }
    }

    /// Returns the state of a reachable home. If its schema predates the map, the state has only the prefixes.
    pub fn state(&self, home: &str) -> Option<&HomeState> {
        self.homes.get(home).map(|(_, stored)| &stored.state)
    }

    /// Returns why a home is suspended, if it is.
    pub fn suspension(&self, home: &str) -> Option<Suspension> {
        let state = &self.stored(home)?.state;
        let mut map = state.merged_map();
        map.merge(&self.map);
        // A home that has received a whole prefix from `dedup reshard` only seems to be behind: storing the map makes it serve that prefix.
        state.suspension(&map).filter(|_| state.completed_copy(&map).is_none())
    }

    /// Returns the full state of a reachable home, unless its schema predates the map.
    pub fn stored(&self, home: &str) -> Option<&StoredState> {
        self.homes.get(home).map(|(_, stored)| stored).filter(|stored| stored.revision.is_some())
    }

    /// Returns the states of all reachable homes.
    pub fn all_stored(&self) -> impl Iterator<Item = &StoredState> {
        self.homes.values().map(|(_, stored)| stored)
    }

    /// Returns the period whose keys a home may have lost, even if it has yet to record that, unless an operator has acknowledged it.
    pub fn loss(&self, home: &str) -> Option<Loss> {
        let stored = self.stored(home)?;
        let mut map = stored.state.merged_map();
        map.merge(&self.map);
        // The last lost keys left no trace, so the period lasts at least until now, as it will once the home records it.
        let unrecorded = stored.unrecorded_loss(&map).map(|loss| Loss { until_ms: loss.until_ms.max(stored.state.now_ms), ..loss });
        stored.loss.into_iter().chain(unrecorded).reduce(Loss::union)
    }

    /// Returns each home's name, and its topics as a JSON array.
    pub async fn topics(&self) -> Result<Vec<(&str, String)>, String> {
        let mut topics = Vec::new();
        for (name, (client, _)) in self.homes.iter().filter(|(_, (_, stored))| stored.revision.is_some()) {
            let sql = "SELECT dedup.topic_definitions_v1() /* dedup: ownership */";
            let read = within(async { Ok(client.query_one(sql, &[]).await?.try_get(0)?) }).await;
            topics.push((name.as_str(), read.map_err(|why| format!("cannot read the topics of home {name}: {why}"))?));
        }
        Ok(topics)
    }
}

pub(super) async fn open(login: &HomeLogin) -> Result<Option<(Client, StoredState)>, Cause> {
    match (open_as(&login.service).await, &login.owner) {
        (Err(_), Some(owner)) => open_as(owner).await,
        (found, _) => found,
    }
}

async fn open_as(target: &PgTarget) -> Result<Option<(Client, StoredState)>, Cause> {
    let client = connect_once(target).await?;
    let has_map = "SELECT FROM pg_proc WHERE pronamespace = to_regnamespace('dedup') AND proname = 'home_state_v1' /* dedup: ownership */";
    if client.query_opt(has_map, &[]).await?.is_some() {
        let stored = read_state(&client).await?;
        return Ok(Some((client, stored)));
    }
    let Some(hello) = call_hello(&client).await? else { return Ok(None) };
    let state = HomeState { name: hello.name, inherited: hello.prefixes, ownership: hello.shards.ownership, ..HomeState::default() };
    Ok(Some((client, StoredState { state, deployment: hello.deployment.to_string(), ..StoredState::default() })))
}

pub(super) async fn within<T>(step: impl Future<Output = Result<T, Cause>>) -> Result<T, String> {
    tokio::time::timeout(TIMEOUT, step).await.map_err(|_| format!("no response within {TIMEOUT:?}"))?.map_err(|why| chain(&why))
}
