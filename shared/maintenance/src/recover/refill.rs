//! Copies records back into a restored home whose backup predates a move of a prefix (`dedup reshard`). The prefix's old home (the source)
//! and each new home (a target) keep all completed records from before the move, so any of them can supply these.

use dedup_core::PrefixMove;
use dedup_store::ownership::{StoredState, Survey};
use serde_json::json;
use uuid::Uuid;

use super::Recovery;
use crate::Error;
use crate::copy::{Purpose, copy};

/// Returns the time up to which a home has the source's records. `moved.touched_ms`, the time of the switch to the new homes, means that it
/// has them all. `lost_from_ms` is the start of a loss in that home, and `checkpoint_ms` is when it last recorded its progress.
fn complete_until_ms(home: &StoredState, moved: &PrefixMove) -> i64 {
    if home.state.has_switched(moved) {
        moved.touched_ms.min(home.lost_from_ms.unwrap_or(i64::MAX))
    } else if home.state.name == moved.source {
        // The source was itself restored to before the switch, so it must not count as complete.
        (moved.touched_ms - 1).min(home.checkpoint_ms)
    } else {
        0
    }
}

impl Recovery<'_> {
    /// Copies from the source and from the most complete home. Returns the time up to which this home is complete afterwards.
    pub(super) async fn refill(&mut self, moved: &PrefixMove, own: &StoredState, survey: &Survey) -> Result<i64, Error> {
        let prefix = &moved.prefix;
        let others: Vec<&String> = moved.homes.iter().chain([&moved.source]).filter(|name| **name != self.home.name).collect();
        let reachable = || others.iter().filter_map(|name| survey.stored(name));
        // The source is last, so it wins a tie. Only the source may still have this home's state machine entities and open claims.
        let best = reachable().max_by_key(|home| (complete_until_ms(home, moved), home.state.has_switched(moved)));
        let until_ms = best.into_iter().chain([own]).map(|home| complete_until_ms(home, moved)).max().unwrap_or(0);
        let missing = others.iter().find(|name| self.table.id_of(name).is_some() && survey.stored(name).is_none());
        if let Some(name) = missing.filter(|_| until_ms < moved.touched_ms) {
            let why = survey.unreachable.get(*name).map_or("its schema is missing or outdated", String::as_str);
            return Err(Error::Refused(format!(
                "home {name} may hold the only copy of some keys of prefix {prefix}, but cannot be read: {why}. Start or recover it, \
                 then repeat this command. If its database is lost for good, create an empty one with `dedup migrate`"
            )));
        }
        let source = reachable().find(|home| home.state.name == moved.source);
        let mut donors: Vec<&str> = source.into_iter().chain(best).map(|home| home.state.name.as_str()).collect();
        donors.dedup();
        for donor in donors {
            (self.report)(format!("copying the records from before the move of prefix {prefix} from home {donor}"));
            let (mut donor, missed) = (self.connect(donor).await?, json!(moved).to_string());
            copy(&mut donor, std::slice::from_mut(&mut self.home), Uuid::new_v4(), Purpose::Refill(&missed), drop).await?;
        }
        (self.report)("state machine entities and open claims that are not in the backup may be lost, whatever their age".to_owned());
        Ok(until_ms)
    }
}
