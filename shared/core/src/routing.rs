//! The routing table, which maps each key prefix to the homes that own it. If a prefix has several homes, they are its shards.

mod history;
mod home_state;
mod map;
mod ownership;
mod route;

use std::collections::BTreeMap;

pub use self::history::{Loss, Run};
pub use self::home_state::{HomeState, RecordedMove, Suspension};
pub use self::map::{OwnershipMap, Position, PrefixMove};
pub use self::ownership::{Ownership, ShardMismatch};
pub(crate) use self::route::{Route, RouteGuard};

/// The homes that each sharded prefix is spread over, by name. The order decides where a key belongs.
pub type ShardMap = BTreeMap<String, Vec<String>>;

/// Index of a home in the [`HomeTable`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct HomeId(pub u16);

/// A home: the Postgres database that is the authority for the keys of its prefixes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HomeSpec {
    /// The home's name, shown as `home_region` in responses and metric labels.
    pub name: String,
    /// The region in which it runs.
    pub region: String,
    /// Prefixes of the keys it owns.
    pub prefixes: Vec<String>,
}

/// A prefix that no home owns.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown region prefix; known prefixes: {known}")]
pub struct RouteError {
    /// Known prefixes, comma-separated.
    pub known: String,
}

/// All homes of the deployment; the same in every instance of every region.
#[derive(Debug, Clone)]
pub struct HomeTable {
    homes: Vec<HomeSpec>,
    routes: Vec<Route>,
}

impl HomeTable {
    /// Builds the table. `Err` names a prefix that two homes list.
    pub fn new(homes: Vec<HomeSpec>) -> Result<Self, String> {
        Self::with_shards(homes, &ShardMap::new())
    }

    /// Builds a table with sharded prefixes. A sharded prefix that a home also lists in `prefixes` stays in that home until `dedup reshard`
    /// has moved it. `Err` names a prefix that two homes list, or whose shards are not homes.
    pub fn with_shards(homes: Vec<HomeSpec>, shards: &ShardMap) -> Result<Self, String> {
        let mut table = Self { homes, routes: Vec::new() };
        let mut routes: Vec<Route> = Vec::new();
        for (id, home) in table.iter() {
            for prefix in &home.prefixes {
                if routes.iter().any(|route| route.prefix == *prefix) {
                    return Err(prefix.clone());
                }
                routes.push(Route::new(prefix, vec![id]));
            }
        }
        for (prefix, names) in shards {
            let ids: Option<Vec<HomeId>> = names.iter().map(|name| table.id_of(name)).collect();
            let ids = ids.filter(|ids| !ids.is_empty()).ok_or(prefix)?;
            match routes.iter_mut().find(|route| route.prefix == *prefix) {
                Some(route) => route.move_to(ids),
                None => routes.push(Route::new(prefix, ids)),
            }
        }
        table.routes = routes;
        Ok(table)
    }

    /// A deployment has a handful of prefixes, so a scan beats a map.
    pub(crate) fn route(&self, prefix: &str) -> Result<&Route, RouteError> {
        self.routes.iter().find(|route| route.prefix == prefix).ok_or_else(|| RouteError { known: self.known_prefixes().join(", ") })
    }

    /// Returns the home of a prefix, or its first shard.
    pub fn home_of(&self, prefix: &str) -> Result<HomeId, RouteError> {
        Ok(self.homes_of(prefix)?[0])
    }

    /// Returns the homes that hold the keys of a prefix now.
    pub fn homes_of(&self, prefix: &str) -> Result<&[HomeId], RouteError> {
        self.route(prefix).map(Route::current_homes)
    }

    /// Returns the home of a stored key with this prefix.
    pub fn home_of_key(&self, prefix: &str, key: &str) -> Result<HomeId, RouteError> {
        Ok(self.route(prefix)?.home_of(key).0)
    }

    /// Every prefix, in the order of the table.
    pub fn known_prefixes(&self) -> Vec<&str> {
        self.routes.iter().map(|route| route.prefix.as_str()).collect()
    }

    /// Returns the prefixes of which a home holds all or some keys now.
    pub fn prefixes_of(&self, home: HomeId) -> impl Iterator<Item = &str> {
        self.routes.iter().filter(move |route| route.current_homes().contains(&home)).map(|route| route.prefix.as_str())
    }

    /// Returns the first prefix that a region holds.
    pub fn first_prefix_in(&self, region: &str) -> Option<&str> {
        self.iter().filter(|(_, home)| home.region == region).find_map(|(id, _)| self.prefixes_of(id).next())
    }

    /// Returns the home with this name.
    pub fn id_of(&self, name: &str) -> Option<HomeId> {
        self.iter().find(|(_, home)| home.name == name).map(|(id, _)| id)
    }

    /// The homes with their ids.
    pub fn iter(&self) -> impl Iterator<Item = (HomeId, &HomeSpec)> {
        self.homes.iter().enumerate().map(|(i, h)| (HomeId(u16::try_from(i).expect("far fewer homes than 65,536")), h))
    }

    /// Returns the home with this id.
    pub fn get(&self, id: HomeId) -> &HomeSpec {
        &self.homes[usize::from(id.0)]
    }

    /// Number of homes.
    pub fn len(&self) -> usize {
        self.homes.len()
    }

    /// Whether the table has no homes.
    pub fn is_empty(&self) -> bool {
        self.homes.is_empty()
    }
}
