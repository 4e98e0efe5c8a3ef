//! Finds the part of a home's known history that its database lacks, as after a restore or failover.
//!
//! A home's progress is its [checkpoint](super::Position::checkpoint), a counter that rises while it grants keys (returns `first`), and is
//! unrelated to Postgres's checkpoints. Its epoch is a number that `dedup recover` raises, so that no fencing token repeats. The known
//! history is in the ownership map (`map.rs`), of which every home stores a copy.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{HomeState, OwnershipMap};

/// The time during which one server process served a home in one epoch.
///
/// The map keeps only a home's latest [`super::Position`], which hides a loss once a restored database has advanced beyond it. The map also
/// keeps the last few runs, and these still reveal the loss.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Run {
    /// When it began. This also identifies it.
    pub opened_ms: i64,
    /// The server's address and the database.
    pub server: String,
    /// The home's [epoch](super::Position::epoch).
    pub epoch: i32,
    /// The time of the last checkpoint before it.
    pub since_ms: i64,
    /// Its first checkpoint. After a crash or promotion, Postgres sequences skip ahead, which adds a checkpoint even without a grant.
    pub first_checkpoint: i64,
    /// Its latest checkpoint.
    pub checkpoint: i64,
    /// The time of that checkpoint.
    pub checkpoint_ms: i64,
    /// About the last time that an instance was using it, even without requests.
    pub served_ms: i64,
}

impl Run {
    /// How often `served_ms` advances. Each step is a write to every home and to Redis.
    pub const SERVED_STEP_MS: i64 = 2_000;

    /// Returns the last time that it is known to have been in use.
    pub fn last_seen_ms(&self) -> i64 {
        self.served_ms.max(self.checkpoint_ms)
    }
}

/// A period whose keys a home may lack, on the home's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Its start, or 0 if any earlier key may be missing.
    pub from_ms: i64,
    /// Its end.
    pub until_ms: i64,
}

impl Loss {
    /// Returns the shortest period that contains both.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self { from_ms: self.from_ms.min(other.from_ms), until_ms: self.until_ms.max(other.until_ms) }
    }

    /// Returns the start and the end in RFC 3339.
    pub fn times(self) -> [String; 2] {
        [self.from_ms, self.until_ms].map(|ms| format!("{:.3}", Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)))
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, until] = self.times();
        let from = if self.from_ms > 0 { &from } else { "the creation of the home" };
        write!(f, "keys granted or completed between {from} and {until} may be lost, and would be accepted again")
    }
}

impl HomeState {
    /// Returns the period whose keys this database lacks according to `map`. It ends with the last known checkpoint.
    ///
    /// The runs may not show when a loss ended, as when the home was in another database or ran an older release. `until_ms` is then 0, and
    /// the period starts at `complete_until_ms`, up to which the database is known to be complete.
    pub fn missing_period(&self, map: &OwnershipMap, complete_until_ms: i64) -> Option<Loss> {
        let known = map.position_of(&self.name)?;
        // Runs of earlier epochs are skipped: `dedup recover` raises the epoch, and with that the operator accepts their loss.
        let is_relevant = |run: &&Run| known.created_ms == self.position.created_ms && run.epoch >= self.position.epoch;
        let runs = || map.runs_of(&self.name).iter().filter(is_relevant);
        let is_covered_by_runs = runs().any(|run| run.epoch == known.epoch && run.checkpoint >= known.checkpoint);
        let open_ended_loss = Loss { from_ms: complete_until_ms, until_ms: 0 };
        let uncovered_loss = (!is_covered_by_runs && self.has_lost_commits(map)).then_some(open_ended_loss);
        // `missing_part` ignores a run's first checkpoint, but an application that calls the SQL functions directly may have been granted
        // keys before it. So if nothing else is missing, even that checkpoint counts as a loss. The exception is when another server has
        // continued the home: it may be a copy that was started and never served a request.
        let first_checkpoint_loss = (self.position.lost_checkpoints(known) > 0 && self.successor(map).is_none()).then_some(open_ended_loss);
        runs()
            .filter_map(|run| self.missing_part(run, complete_until_ms))
            .chain(uncovered_loss)
            .reduce(Loss::union)
            .or(first_checkpoint_loss)
    }

    /// Returns the part of a known run that this database's own runs do not cover.
    fn missing_part(&self, run: &Run, complete_until_ms: i64) -> Option<Loss> {
        let (is_missing, from_ms) = match self.runs.iter().rfind(|own| own.opened_ms <= run.opened_ms) {
            // The database has this run, but perhaps not its end.
            Some(own) if own.opened_ms == run.opened_ms => (run.checkpoint > own.checkpoint, own.checkpoint_ms),
            // The database lacks this run. Compare with its progress at the end of its previous run, or else before all of its runs.
            earlier => {
                let before_all =
                    self.runs.first().map_or((self.position.checkpoint, complete_until_ms), |own| (own.first_checkpoint, own.since_ms));
                let (checkpoint, checkpoint_ms) = earlier.map_or(before_all, |own| (own.checkpoint, own.checkpoint_ms));
                // A restart alone adds one checkpoint. Keys are missing only if the run advanced further, or began after a larger gap.
                (run.checkpoint > run.first_checkpoint || run.first_checkpoint > checkpoint + 1, checkpoint_ms.min(run.since_ms))
            }
        };
        is_missing.then_some(Loss { from_ms, until_ms: run.checkpoint_ms })
    }

    /// Returns the other server that has continued this home on a later timeline or epoch.
    pub(super) fn successor<'m>(&self, map: &'m OwnershipMap) -> Option<&'m str> {
        let (own, known) = (self.position, map.position_of(&self.name)?);
        let is_foreign = |run: &&Run| run.epoch == known.epoch && !self.runs.iter().any(|own| own.opened_ms == run.opened_ms);
        let run = map.runs_of(&self.name).iter().rfind(is_foreign)?;
        ((own.epoch, own.timeline) < (known.epoch, known.timeline) && run.server != self.server).then_some(&run.server)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Position;

    /// A run whose checkpoints are 10 ms apart.
    fn run(opened_ms: i64, since_ms: i64, first_checkpoint: i64, checkpoint: i64) -> Run {
        let checkpoint_ms = opened_ms + 10 * (checkpoint - first_checkpoint);
        Run { opened_ms, server: opened_ms.to_string(), epoch: 1, since_ms, first_checkpoint, checkpoint, checkpoint_ms, served_ms: 0 }
    }

    fn database(timeline: i32, runs: &[Run]) -> HomeState {
        let position = Position { epoch: 1, created_ms: 1, timeline, checkpoint: runs[runs.len() - 1].checkpoint };
        let mut state = HomeState { name: "eu".into(), position, runs: runs.to_vec(), ..HomeState::default() };
        state.map.add_position("eu", position);
        state
    }

    fn missing(own: &HomeState, other: &HomeState) -> Option<(i64, i64)> {
        let mut map = own.merged_map();
        map.merge(&other.merged_map());
        own.missing_period(&map, -1).map(|loss| (loss.from_ms, loss.until_ms))
    }

    #[test]
    fn a_loss_starts_at_the_backup_even_after_the_restored_home_has_overtaken() {
        let original = database(1, &[run(100, 0, 0, 10)]);
        for checkpoint in [6, 50] {
            let restored = database(1, &[run(100, 0, 0, 5), run(1_000, 150, 6, checkpoint), run(2_000, 1_500, checkpoint, checkpoint)]);
            assert_eq!(missing(&restored, &original), Some((150, 200)));
        }
    }

    #[test]
    fn a_copy_causes_a_loss_only_if_it_grants_keys() {
        let original = database(1, &[run(100, 0, 0, 10)]);
        let copy = |checkpoint| database(2, &[run(100, 0, 0, 10), run(300, 200, 11, checkpoint)]);
        assert_eq!(missing(&original, &copy(11)), None);
        assert_eq!(missing(&original, &copy(13)), Some((200, 320)));
        assert_eq!(missing(&copy(13), &original), None);
        assert_eq!(original.successor(&copy(11).merged_map()), Some("300"));
    }

    #[test]
    fn a_restore_from_before_a_restart_may_lose_the_first_checkpoint() {
        let restarted = database(1, &[run(100, 0, 0, 10), run(300, 200, 11, 11)]);
        assert_eq!(missing(&database(1, &[run(100, 0, 0, 10)]), &restarted), Some((-1, 0)));
    }

    #[test]
    fn many_restarts_lose_nothing_and_a_recovery_acknowledges_a_loss() {
        let runs: Vec<Run> = (1..9).map(|n| run(n * 100, n * 100 - 50, n * 10, n * 10 + 5)).collect();
        assert_eq!(missing(&database(1, &runs[4..]), &database(1, &runs[..4])), None);
        let mut restored = database(1, &runs[..2]);
        assert_eq!(missing(&restored, &database(1, &runs[4..])), Some((250, 850)));
        restored.position.epoch = 2;
        assert_eq!(missing(&restored, &database(1, &runs[4..])), None);
    }
}
