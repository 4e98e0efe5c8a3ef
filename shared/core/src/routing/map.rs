//! The ownership map: the homes of each prefix, and the latest known progress ([`Position`]) of each home. Every home stores a copy, so
//! that the others can recognize a database that was restored from an old backup.
//!
//! Copies can be merged in any order with the same result, so they need no leader. A move (`dedup reshard`) copies a prefix from a source
//! home to target homes, and ends with the switch, which hands the prefix over.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Run;

/// The checkpoints that a failover may lose without suspending the home.
const FAILOVER_CHECKPOINTS_MAX: i64 = 60;
/// How many [`Run`]s (periods in which one server process served a home) are kept of each home, here and in `dedup.updated_runs`.
const RUNS_MAX: usize = 4;

/// What the deployment knows about its prefixes and homes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnershipMap {
    /// The initial homes of each prefix.
    origins: BTreeMap<String, InitialHomes>,
    /// Sorted by prefix and source.
    moves: Vec<PrefixMove>,
    /// The latest known position of each home.
    homes: BTreeMap<String, Position>,
    /// The latest runs of each home, in whichever database, oldest first.
    runs: BTreeMap<String, Vec<Run>>,
}

/// The homes of a prefix before any `dedup reshard`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct InitialHomes {
    homes: Vec<String>,
    version: usize,
    /// If two homes have added the same prefix independently, the earlier one keeps it.
    since_ms: i64,
}

/// A move by `dedup reshard`. The map has only those that have switched.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixMove {
    /// The prefix.
    pub prefix: String,
    /// Its home before the move. A home hands a prefix over at most once.
    pub source: String,
    /// Its homes after the move.
    pub homes: Vec<String>,
    /// Identifies this attempt to copy the prefix. It is unrelated to a [`Run`].
    pub run: Uuid,
    /// A random label for the last changes that were sent, unrelated to [`Position`]. A target with the source's label has them all.
    /// A counter could repeat after a restore.
    pub position: Option<Uuid>,
    /// The source's last [epoch](Position::epoch) before the switch. Only the source records it.
    pub epoch: Option<i32>,
    /// The time of the switch, or of the latest progress before it.
    pub touched_ms: i64,
}

/// A point in the history of a home.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Position {
    /// The high bits of the home's fencing tokens. A recovery, a move or `dedup raise-epoch` raises it, so that no token repeats.
    pub epoch: i32,
    /// When the database was created, which distinguishes databases that have the same home name.
    pub created_ms: i64,
    /// The Postgres timeline, which rises with each promotion. It follows the epoch in a fencing token.
    pub timeline: i32,
    /// A counter that rises about once a second while the home issues fencing tokens or ids. It is unrelated to Postgres's checkpoints.
    /// The counter of those tokens would not do: its value can be read before it is durable, so a crash would look like a restore.
    pub checkpoint: i64,
}

impl Position {
    /// Orders positions from the earliest to the latest. A new database replaces an old one only with a higher epoch.
    pub fn rank(self) -> impl Ord {
        (self.epoch, Reverse(self.created_ms), self.timeline, self.checkpoint)
    }

    /// Returns how many checkpoints of `known` this history lacks, if both are of one epoch.
    pub(super) fn lost_checkpoints(self, known: Self) -> i64 {
        if self.epoch == known.epoch { known.checkpoint - self.checkpoint } else { 0 }
    }

    /// Whether a home at this position could repeat fencing tokens, is another database, or has lost more than a failover explains.
    pub(super) fn is_behind(self, known: Self) -> bool {
        self.rank() < known.rank()
            || self.epoch == known.epoch && self.created_ms != known.created_ms
            || self.lost_checkpoints(known) > FAILOVER_CHECKPOINTS_MAX
    }
}

impl PrefixMove {
    /// Whether the home is the source or a target.
    pub fn involves(&self, home: &str) -> bool {
        self.source == home || self.homes.iter().any(|target| target == home)
    }
}

impl OwnershipMap {
    /// Adds whatever is newer in `other`.
    pub fn merge(&mut self, other: &Self) {
        other
            .origins
            .iter()
            .for_each(|(prefix, initial)| self.add_initial_homes(prefix, &initial.homes, initial.version, initial.since_ms));
        other.moves.iter().for_each(|moved| self.add_move(moved));
        other.homes.iter().for_each(|(home, position)| self.add_position(home, *position));
        other.runs.iter().for_each(|(home, runs)| self.add_runs(home, runs));
    }

    /// Records the initial homes of a prefix, unless a higher version or an earlier record exists.
    pub fn add_initial_homes(&mut self, prefix: &str, homes: &[String], version: usize, since_ms: i64) {
        let wins = |old: &InitialHomes| (version, Reverse(since_ms), homes) > (old.version, Reverse(old.since_ms), old.homes.as_slice());
        if self.origins.get(prefix).is_none_or(wins) {
            self.origins.insert(prefix.to_owned(), InitialHomes { homes: homes.to_vec(), version, since_ms });
        }
    }

    /// Records a move. Of two records of one move, the source's wins, because only it has an `epoch`. The other fields break ties, so that
    /// the order of merging does not matter.
    pub(super) fn add_move(&mut self, new: &PrefixMove) {
        let rank = |moved: &PrefixMove| (moved.epoch, moved.run, moved.position, Reverse(moved.touched_ms));
        match self.moves.binary_search_by(|old| (&old.prefix, &old.source).cmp(&(&new.prefix, &new.source))) {
            Ok(at) if rank(new) > rank(&self.moves[at]) => self.moves[at] = new.clone(),
            Ok(_) => {}
            Err(at) => self.moves.insert(at, new.clone()),
        }
    }

    /// Records a home's position, unless a later one is known.
    pub fn add_position(&mut self, home: &str, position: Position) {
        if self.position_of(home).is_none_or(|old| position.rank() > old.rank()) {
            self.homes.insert(home.to_owned(), position);
        }
    }

    /// Returns the latest known position of a home.
    pub fn position_of(&self, home: &str) -> Option<Position> {
        self.homes.get(home).copied()
    }

    /// Records runs of a home, and keeps the latest ones.
    pub fn add_runs(&mut self, home: &str, new: &[Run]) {
        if new.is_empty() {
            return;
        }
        let runs = self.runs.entry(home.to_owned()).or_default();
        runs.extend_from_slice(new);
        runs.sort_by_key(|run| (run.opened_ms, Reverse(run.checkpoint)));
        runs.dedup_by(|dropped, kept| {
            let is_same = dropped.opened_ms == kept.opened_ms;
            if is_same {
                kept.served_ms = kept.served_ms.max(dropped.served_ms);
            }
            is_same
        });
        runs.drain(..runs.len().saturating_sub(RUNS_MAX));
    }

    /// Records that an instance is using this run of a home.
    pub fn record_service(&mut self, home: &str, run: &Run, now_ms: i64) {
        self.add_runs(home, &[Run { served_ms: now_ms - now_ms % Run::SERVED_STEP_MS, ..run.clone() }]);
    }

    /// Returns the latest runs of a home, in whichever database, oldest first.
    pub fn runs_of(&self, home: &str) -> &[Run] {
        self.runs.get(home).map_or(&[], Vec::as_slice)
    }

    /// Returns a map that has only the position and the runs of one home.
    #[must_use]
    pub fn history_of(&self, home: &str) -> Self {
        let mut history = Self::default();
        self.position_of(home).into_iter().for_each(|position| history.add_position(home, position));
        history.add_runs(home, self.runs_of(home));
        history
    }

    /// Returns all moves.
    pub fn moves(&self) -> &[PrefixMove] {
        &self.moves
    }

    /// Returns the move that gave a prefix its current homes.
    pub fn last_move(&self, prefix: &str) -> Option<&PrefixMove> {
        let moves = || self.moves.iter().filter(|moved| moved.prefix == prefix);
        // Only a prefix's sole home can hand it over, so a move is outdated if its only target is the source of another move.
        let is_last = |moved: &&PrefixMove| !moves().any(|next| moved.homes == [next.source.as_str()]);
        moves().filter(is_last).max_by_key(|moved| moved.touched_ms)
    }

    /// Returns the current homes of a prefix, in shard order.
    pub fn homes_of(&self, prefix: &str) -> Option<&[String]> {
        self.last_move(prefix).map(|moved| &moved.homes).or_else(|| Some(&self.origins.get(prefix)?.homes)).map(Vec::as_slice)
    }

    /// Returns the version of a prefix's entry. It starts at 1 and rises with each move.
    pub fn version_of(&self, prefix: &str) -> usize {
        self.origins.get(prefix).map_or(1, |initial| initial.version) + self.moves.iter().filter(|moved| moved.prefix == prefix).count()
    }

    /// Returns every prefix with its current homes.
    pub fn prefixes(&self) -> BTreeMap<&str, &[String]> {
        let prefixes = self.origins.keys().chain(self.moves.iter().map(|moved| &moved.prefix));
        prefixes.filter_map(|prefix| Some((prefix.as_str(), self.homes_of(prefix)?))).collect()
    }

    /// Whether the maps differ in more than checkpoints.
    pub fn differs_beyond_checkpoints(&self, other: &Self) -> bool {
        let positions = |map: &Self| map.homes.values().map(|position| Position { checkpoint: 0, ..*position }).collect::<Vec<_>>();
        self.origins != other.origins || self.moves != other.moves || positions(self) != positions(other)
    }
}
