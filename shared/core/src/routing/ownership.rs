//! Compares the prefixes that a home has recorded with the configuration. A prefix's shards are the homes that share its keys. In a move,
//! `dedup reshard` hands a prefix from one home (the source) to its configured shards; the hand-over is the switch.

use super::{HomeId, HomeTable, OwnershipMap, Route, ShardMap};

/// What a home's database records about its prefixes.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Ownership {
    /// The prefixes of which it holds all or some keys.
    pub prefixes: Vec<String>,
    /// The homes of each prefix that it shares or has handed over.
    pub shards: ShardMap,
}

/// A home and the configuration disagree about where the keys of a prefix are.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the database places the prefix {prefix:?} in the homes {recorded:?}, but the configuration places it in {configured:?}; \
     correct [shards] and `prefixes`. A prefix stays in its old home's `prefixes` until `dedup reshard` has moved it"
)]
pub struct ShardMismatch {
    prefix: String,
    recorded: Vec<String>,
    configured: Vec<String>,
}

impl Ownership {
    /// Returns the homes of a prefix according to the home `name`, if it knows them.
    pub fn homes_of(&self, prefix: &str, name: &str) -> Option<Vec<String>> {
        self.shards.get(prefix).cloned().or_else(|| self.prefixes.iter().any(|own| own == prefix).then(|| vec![name.to_owned()]))
    }
}

impl HomeTable {
    /// Returns what a home must record under this configuration, given what it records now.
    /// A new prefix is added. Only `dedup reshard` changes the homes of an existing one.
    pub fn ownership(&self, home: HomeId, recorded: &Ownership) -> Result<Ownership, ShardMismatch> {
        let name = &self.get(home).name;
        let mut wanted = Ownership { prefixes: Vec::new(), shards: recorded.shards.clone() };
        for route in &self.routes {
            let source = route.moving.as_ref().map(|moving| moving.source);
            let (is_source, is_shard) = (source == Some(home), route.homes.contains(&home));
            let configured = self.names(route);
            let holds_keys = match recorded.homes_of(&route.prefix, name) {
                _ if !is_source && !is_shard => false,
                // No move is configured, or it has switched.
                Some(homes) if homes == configured => is_shard,
                // The source keeps the whole prefix until the switch.
                Some(homes) if is_source && homes == [name.as_str()] => true,
                Some(recorded) => return Err(ShardMismatch { prefix: route.prefix.clone(), recorded, configured }),
                // A target gets a moving prefix only from `dedup reshard`.
                None if source.is_some() => is_source,
                None => {
                    wanted.shards.extend((configured.len() > 1).then(|| (route.prefix.clone(), configured)));
                    true
                }
            };
            wanted.prefixes.extend(holds_keys.then(|| route.prefix.clone()));
        }
        // The SQL functions generate ids and keys with the home's first prefix, so sharding must not change which one is first. A sharded
        // prefix is not listed in `prefixes` and comes last in `routes`, so a home that has one keeps the recorded order.
        let is_listed = |prefix: &String| self.get(home).prefixes.contains(prefix);
        if !wanted.prefixes.iter().all(is_listed) {
            wanted.prefixes.sort_by_key(|prefix| recorded.prefixes.iter().position(|old| old == prefix).unwrap_or(usize::MAX));
        }
        Ok(wanted)
    }

    /// Routes each prefix to its configured shards, if `map` shows that `dedup reshard` has moved it there.
    pub fn follow_moves(&self, map: &OwnershipMap) {
        for (route, moving) in self.routes.iter().filter_map(|route| Some((route, route.pending_move()?))) {
            if map.homes_of(&route.prefix) == Some(&self.names(route)) {
                moving.switch();
            }
        }
    }

    /// Fails if this table routes a prefix to other homes than the map does.
    pub fn check_prefix(&self, prefix: &str, map: &OwnershipMap) -> Result<(), ShardMismatch> {
        let (Ok(routed), Some(recorded)) = (self.homes_of(prefix), map.homes_of(prefix)) else { return Ok(()) };
        let configured = || routed.iter().map(|id| &self.get(*id).name);
        if configured().eq(recorded) {
            return Ok(());
        }
        Err(ShardMismatch { prefix: prefix.to_owned(), recorded: recorded.to_vec(), configured: configured().cloned().collect() })
    }

    /// Returns every prefix that fails [`HomeTable::check_prefix`].
    pub fn mismatches(&self, map: &OwnershipMap) -> Vec<ShardMismatch> {
        self.routes.iter().filter_map(|route| self.check_prefix(&route.prefix, map).err()).collect()
    }

    /// Whether a prefix is configured to leave this home, and is not known to have left.
    pub fn is_source_of_pending_move(&self, home: HomeId) -> bool {
        self.routes.iter().filter_map(Route::pending_move).any(|moving| moving.source == home)
    }

    /// Returns the future homes of each prefix that is configured to move.
    pub fn planned_shards(&self) -> ShardMap {
        self.routes.iter().filter(|route| route.moving.is_some()).map(|route| (route.prefix.clone(), self.names(route))).collect()
    }

    /// Whether this process still holds a `Key` that was routed to this home before its prefix moved away.
    pub fn has_stale_keys(&self, home: HomeId) -> bool {
        self.routes.iter().filter_map(|route| route.moving.as_ref()).any(|moving| moving.source == home && moving.has_stale_keys())
    }

    fn names(&self, route: &Route) -> Vec<String> {
        route.homes.iter().map(|id| self.get(*id).name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{HomeSpec, Key};

    const A: HomeId = HomeId(0);
    const B: HomeId = HomeId(1);

    fn strings(strings: &[&str]) -> Vec<String> {
        strings.iter().map(|text| (*text).to_owned()).collect()
    }

    fn map(shards: &[&str]) -> ShardMap {
        (!shards.is_empty()).then(|| ("eu".to_owned(), strings(shards))).into_iter().collect()
    }

    fn table(listed_by_a: &[&str], shards: &[&str]) -> HomeTable {
        let home = |name: &str, prefixes| HomeSpec { name: name.into(), region: "eu".into(), prefixes };
        HomeTable::with_shards(vec![home("a", strings(listed_by_a)), home("b", Vec::new())], &map(shards)).expect("a valid table")
    }

    fn owns(prefixes: &[&str], shards: &[&str]) -> Ownership {
        Ownership { prefixes: strings(prefixes), shards: map(shards) }
    }

    #[test]
    fn only_a_move_changes_the_homes_of_a_prefix() {
        let (empty, whole, shard) = (owns(&[], &[]), owns(&["eu"], &[]), owns(&["eu"], &["a", "b"]));
        let (sharded, moving) = (table(&[], &["a", "b"]), table(&["eu"], &["a", "b"]));
        assert_eq!(sharded.ownership(B, &empty), Ok(shard.clone()));
        assert_eq!(moving.ownership(B, &empty), Ok(empty.clone()));
        assert_eq!(moving.ownership(A, &whole), Ok(whole.clone()));
        assert_eq!(moving.ownership(A, &shard), Ok(shard.clone()));
        let departed = owns(&[], &["b"]);
        assert_eq!(table(&["eu"], &["b"]).ownership(A, &departed), Ok(departed.clone()));

        assert!(sharded.ownership(A, &whole).is_err(), "its keys were not copied");
        assert!(moving.ownership(B, &whole).is_err(), "two homes own the prefix");
        assert!(table(&[], &["b", "a"]).ownership(A, &shard).is_err(), "the order differs");
        assert!(table(&["eu"], &[]).ownership(A, &shard).is_err(), "the configuration is outdated");
        assert!(table(&["eu"], &[]).ownership(A, &departed).is_err(), "the prefix has left");
    }

    #[test]
    fn a_key_that_was_routed_before_the_switch_is_tracked() {
        let table = table(&["eu"], &["b"]);
        let route = || Key::parse("eu:1", 512, None, &table).expect("a valid key");
        let mut map = OwnershipMap::default();
        map.add_initial_homes("eu", &strings(&["a"]), 1, 0);
        table.follow_moves(&map);
        let early = route().into_owned();
        assert_eq!((early.home(), table.has_stale_keys(A)), (A, false));

        map.add_initial_homes("eu", &strings(&["b"]), 2, 0);
        table.follow_moves(&map);
        let late = route();
        assert_eq!((late.home(), table.has_stale_keys(A)), (B, true));
        drop(early);
        assert!(!table.has_stale_keys(A));
    }
}
