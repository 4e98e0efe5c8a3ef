//! Decides whether a home's data is current according to the [`OwnershipMap`], the shared record of each prefix's homes and of each home's
//! progress (its [`Position`]). An outdated home is suspended: it returns no verdicts.
//!
//! In a move, `dedup reshard` copies a prefix from a source home to target homes, and then hands it over (the switch). To replace a home's
//! database, an operator imports its export (`dedup export`) into a new one.

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use super::{Ownership, OwnershipMap, Position, PrefixMove, Run};

/// What a home's database records about itself. Exports carry it too.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HomeState {
    /// The home's name.
    pub name: String,
    /// The prefixes whose keys the home holds, according to this database.
    pub ownership: Ownership,
    /// The prefixes that the home had when it was upgraded from a release without an ownership map. Such a release dropped the rows of
    /// `dedup.moves` when it imported an export, so a missing row does not prove that one of these prefixes missed a move.
    pub inherited: Vec<String>,
    /// The moves in which it takes or took part.
    pub moves: Vec<RecordedMove>,
    /// How far this database has come in the home's history.
    pub position: Position,
    /// Whether the home has issued fencing tokens or ids since its progress counter, the [checkpoint](Position::checkpoint), last rose.
    pub has_new_grants: bool,
    /// Whether Postgres has started since that checkpoint. A restore from a backup starts it, and the promotion of a standby does not.
    pub is_restarted: bool,
    /// In a database that replaces another one and has not served yet: the position of the imported export.
    /// It is zero until that import has ended.
    pub imported: Option<Position>,
    /// Its copy of the map.
    pub map: OwnershipMap,
    /// The latest periods in which a server process served this database, oldest first.
    pub runs: Vec<Run>,
    /// The server's address and the database.
    pub server: String,
    /// The server's time.
    pub now_ms: i64,
}

/// A row of `dedup.moves`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RecordedMove {
    /// In the source: copying, copied, switched or done. In a target: receiving or received.
    pub state: String,
    /// The move.
    #[serde(flatten)]
    pub details: PrefixMove,
}

impl RecordedMove {
    /// Returns the row that `home` has after the switch.
    pub fn switched(moved: &PrefixMove, home: &str) -> Self {
        let is_source = moved.source == home;
        let details = PrefixMove { epoch: moved.epoch.filter(|_| is_source), ..moved.clone() };
        Self { state: if is_source { "switched" } else { "received" }.to_owned(), details }
    }

    /// Whether this home knows that the prefix has been handed over.
    pub fn is_switched(&self) -> bool {
        matches!(self.state.as_str(), "switched" | "done" | "received")
    }

    /// Whether `dedup reshard` has nothing left to do in this home.
    pub fn is_finished(&self) -> bool {
        matches!(self.state.as_str(), "done" | "received")
    }
}

/// Why a home must not return verdicts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Suspension {
    /// The home has missed a move, or another home had the prefix first.
    #[error("its data does not match version {version} of the ownership map, which places prefix {prefix} in {}", homes.join(", "))]
    Outdated {
        /// The prefix.
        prefix: String,
        /// The newest version of its entry.
        version: usize,
        /// Its homes in that version.
        homes: Vec<String>,
    },
    /// It lacks commits that the home is known to have made.
    #[error("the database is older than the home's last known state, as after a restore or on a replaced primary")]
    Restored,
    /// Another server has continued the home. A promoted copy is indistinguishable from a failover.
    #[error("the database is older than the home's last known state, which is from the server {0}, a new primary or a promoted copy")]
    Superseded(String),
    /// It is not the database that the deployment knows by this name.
    #[error("the deployment knows another database by this name")]
    Replaced,
    /// It has only a part of an export.
    #[error("the import of its export has not finished")]
    UnfinishedImport,
    /// It lacks the keys that were granted after its export.
    #[error("its previous database was still in use after the export")]
    StaleExport,
}

impl Suspension {
    /// Returns the next step for an operator.
    pub fn advice(&self, home: &str) -> String {
        let condition = match self {
            Self::Outdated { .. } => "",
            Self::Restored => "a rehearsal needs --as-copy; otherwise check that [[homes]] names the current primary; if it does, ",
            Self::Superseded(_) => {
                "if that server is the primary, use only it in [[homes]]; if it is a copy or lost for good, stop its instances and "
            }
            Self::Replaced => "correct [[homes]], or import a current export of the home; if that database is lost, ",
            Self::UnfinishedImport | Self::StaleExport => "import a current export of the home; if that database is lost, ",
        };
        format!("{condition}run `dedup recover --home {home}`")
    }

    /// Returns the cause and the next step.
    pub fn message(&self, home: &str) -> String {
        format!("home {home} is suspended because {self}; {}", self.advice(home))
    }
}

impl HomeState {
    /// Returns all that this database knows about the deployment: its copy of the map, with its own prefixes, moves and runs added.
    pub fn merged_map(&self) -> OwnershipMap {
        let mut map = self.map.clone();
        map.add_runs(&self.name, &self.runs);
        self.moves.iter().filter(|recorded| recorded.is_switched()).for_each(|recorded| map.add_move(&recorded.details));
        for prefix in &self.ownership.prefixes {
            if let (None, Some(homes)) = (map.homes_of(prefix), self.ownership.homes_of(prefix, &self.name)) {
                // If two homes list a prefix, the earlier one keeps it, so a prefix from before the upgrade gets the time 0.
                map.add_initial_homes(prefix, &homes, 1, if self.inherited.contains(prefix) { 0 } else { self.now_ms });
            }
        }
        map
    }

    /// Returns why the home must not return verdicts. Read `map` before this state: a later map may have a later position of this home,
    /// which would make a healthy home look restored.
    pub fn suspension(&self, map: &OwnershipMap) -> Option<Suspension> {
        match self.lost_history(map) {
            None | Some(Suspension::Restored | Suspension::Superseded(_)) => self.outdated_prefix(map).or_else(|| self.lost_history(map)),
            other => other,
        }
    }

    /// Finds a prefix that this database assigns to other homes than `map` does, or whose move to this home it has missed.
    pub fn outdated_prefix(&self, map: &OwnershipMap) -> Option<Suspension> {
        let is_outdated = |(prefix, homes): &(&str, &[String])| {
            let lists = |prefixes: &[String]| prefixes.iter().any(|own| own == prefix);
            let holds_other_keys = lists(&self.ownership.prefixes) && self.ownership.homes_of(prefix, &self.name).as_deref() != Some(homes);
            // For an `inherited` prefix, the row of the move may have been dropped.
            let missed_move = !lists(&self.inherited) && map.last_move(prefix).is_some_and(|moved| !self.has_switched(moved));
            holds_other_keys || missed_move && homes.contains(&self.name)
        };
        let (prefix, homes) = map.prefixes().into_iter().find(is_outdated)?;
        Some(Suspension::Outdated { prefix: prefix.to_owned(), version: map.version_of(prefix), homes: homes.to_vec() })
    }

    /// Returns why this database lacks part of the home's history as `map` records it. Prefixes are not compared.
    pub fn lost_history(&self, map: &OwnershipMap) -> Option<Suspension> {
        if self.imported == Some(Position::default()) {
            return Some(Suspension::UnfinishedImport);
        }
        let known = map.position_of(&self.name)?;
        // `is_behind` tolerates the few checkpoints that a failover may lose. After a restart, any loss counts as a restore.
        let is_restored = self.is_restarted && self.position.lost_checkpoints(known) > 0;
        // `created_ms` identifies a database. A new one that has imported the known one's export is judged by that export's position.
        match self.imported.filter(|_| known.created_ms != self.position.created_ms) {
            Some(exported) => exported.is_behind(known).then_some(Suspension::StaleExport),
            None if !is_restored && !self.position.is_behind(known) => None,
            None if self.position.created_ms == known.created_ms => {
                Some(self.successor(map).map_or(Suspension::Restored, |server| Suspension::Superseded(server.to_owned())))
            }
            None => Some(Suspension::Replaced),
        }
    }

    /// Whether the home has lost commits, even if only as few as a failover may lose.
    pub fn has_lost_commits(&self, map: &OwnershipMap) -> bool {
        self.lost_history(map).is_some() || map.position_of(&self.name).is_some_and(|known| self.position.lost_checkpoints(known) > 0)
    }

    /// Whether the home's data is from after the switch of this move.
    pub fn has_switched(&self, moved: &PrefixMove) -> bool {
        self.moves.iter().any(|recorded| recorded.details.run == moved.run && recorded.is_switched())
    }

    /// Returns the moves whose switch this database contains, including those whose `dedup.moves` row an earlier release has dropped.
    pub fn reflected_moves(&self) -> Vec<RecordedMove> {
        let inherited = self.inherited.iter().filter_map(|prefix| self.map.last_move(prefix));
        let dropped =
            inherited.filter(|moved| moved.involves(&self.name) && !self.has_switched(moved) && self.outdated_prefix(&self.map).is_none());
        let recorded = self.moves.iter().filter(|recorded| recorded.is_switched()).cloned();
        recorded.chain(dropped.map(|moved| RecordedMove::switched(moved, &self.name))).collect()
    }

    /// Returns a move that has switched, if this home is a target that has received all its changes but does not serve the prefix yet. A
    /// move's `position` is a random label of the last changes sent, and is unrelated to [`Position`].
    pub fn completed_copy<'m>(&self, map: &'m OwnershipMap) -> Option<&'m PrefixMove> {
        let incoming = &self.moves.iter().find(|recorded| recorded.state == "receiving")?.details;
        let moved = map.last_move(&incoming.prefix)?;
        (moved.position.is_some() && moved.position == incoming.position && self.lost_history(map).is_none()).then_some(moved)
    }

    /// Returns the position that an export of this state contains.
    pub fn exported_position(&self) -> Position {
        self.imported.unwrap_or(self.next_position())
    }

    /// Returns its position after the next checkpoint.
    pub fn next_position(&self) -> Position {
        Position { checkpoint: self.position.checkpoint + i64::from(self.has_new_grants), ..self.position }
    }

    /// Returns the prefixes that `map` gives this home. Its first prefix stays first.
    pub fn ownership_in(&self, map: &OwnershipMap) -> Ownership {
        let mut ownership = Ownership::default();
        for (prefix, homes) in map.prefixes() {
            let is_own = homes.contains(&self.name);
            let was_own = map.moves().iter().any(|moved| moved.prefix == prefix && moved.source == self.name);
            ownership.prefixes.extend(is_own.then(|| prefix.to_owned()));
            ownership.shards.extend((was_own || is_own && homes.len() > 1).then(|| (prefix.to_owned(), homes.to_vec())));
        }
        ownership.prefixes.sort_by_key(|prefix| self.ownership.prefixes.iter().position(|old| old == prefix).unwrap_or(usize::MAX));
        ownership
    }
}
