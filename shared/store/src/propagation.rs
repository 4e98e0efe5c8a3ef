//! Waits for instances to apply a change, which they report as their position in a home's forget log.
//!
//! To forget a key is to delete it, so that it is `first` again. Each instance must then evict it from its caches. The log has an entry
//! for each forgotten key and each topic change, so a position also shows which topic changes an instance has read.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio_postgres::Row;

use crate::home::{Home, Homes};
use crate::postgres::calls::{all, from_row, scalar};
use crate::tools::timeouts::longer_in_tests;

const POLL_PAUSE_MIN: Duration = Duration::from_millis(5);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(40);
/// How long a forget waits for all instances to apply it. Connected ones take milliseconds.
const FORGET_WAIT: Duration = Duration::from_millis(300);
const TOPICS_WAIT: Duration = Duration::from_secs(1);

/// Round trips for an instance to be notified, read the log and report, and for this one to see the report.
const PROPAGATION_ROUND_TRIPS: u32 = 8;

/// The progress of a forget in one region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegionProgress {
    /// The region's name.
    pub region: String,
    /// Whether every connected instance of the region has applied the forget.
    pub done: bool,
    /// Instances that have not reported for 10 s and did not shut down cleanly. Each has either crashed, and lost its cache, or is cut off
    /// from the home.
    pub unheard: Vec<String>,
}

/// An instance's last report to a home.
#[derive(Debug, Clone)]
pub struct InstanceProgress {
    region: String,
    instance: String,
    /// The instance has reported within 10 s.
    live: bool,
    /// The instance has read the log up to the awaited position.
    passed: bool,
}

/// Waits briefly for the instances to apply the forget at `pos`, and returns their last known state, or `None` if no poll succeeded.
pub async fn await_forget(homes: &Homes, home: &Home, pos: i64, deadline: Instant) -> Option<Vec<InstanceProgress>> {
    await_position(homes, home, pos, FORGET_WAIT, deadline).await
}

/// Waits briefly, and returns whether every connected instance has read the home's current topics.
pub async fn await_topics(homes: &Homes, home: &Home, deadline: Instant) -> bool {
    let sql = "SELECT forget_pos FROM dedup.pulse_v1() /* dedup: feeds */";
    let Ok(pos) = home.direct(deadline, async |client, _| scalar(client, sql, &[]).await).await else { return false };
    let instances = await_position(homes, home, pos, TOPICS_WAIT, deadline).await;
    instances.is_some_and(|instances| instances.iter().all(|instance| instance.passed || !instance.live))
}

/// Waits until every live instance has read the forget log up to `pos`, for at most `wait`. Returns
/// the last known state of the instances.
async fn await_position(homes: &Homes, home: &Home, pos: i64, wait: Duration, deadline: Instant) -> Option<Vec<InstanceProgress>> {
    let sql = "SELECT region, instance, live, passed FROM dedup.feeds_v1($1) /* dedup: feeds */";
    let read = |row: &Row| Ok(from_row!(row, InstanceProgress { region, instance, live, passed }));
    let until = deadline.min(Instant::now() + longer_in_tests(wait) + homes.longest_round_trip() * PROPAGATION_ROUND_TRIPS);
    // A timeout closes the connection that all operator requests share, so start a call only if it has time to finish.
    let call_time = home.link.network_time(2);
    let (mut pause, mut last) = (POLL_PAUSE_MIN, None);
    while Instant::now() + call_time < until {
        let Ok(rows) = home.direct(until, async |client, _| all(client, sql, &[&pos], read).await).await else { break };
        let waiting = rows.iter().any(|row| row.live && !row.passed);
        last = Some(rows);
        if !waiting || Instant::now() + pause >= until {
            break;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(POLL_PAUSE_MAX);
    }
    last
}

/// Returns each region's progress. A region without instances has no cache, so it is done. One whose instances are all
/// disconnected may still serve the key, so it is pending.
pub fn progress_by_region(regions: impl Iterator<Item = String>, rows: Option<&[InstanceProgress]>) -> Vec<RegionProgress> {
    let mut by_region: BTreeMap<String, Vec<&InstanceProgress>> = regions.map(|name| (name, Vec::new())).collect();
    for row in rows.unwrap_or_default() {
        // A killed instance of a removed region leaves its row behind.
        if row.live || by_region.contains_key(&row.region) {
            by_region.entry(row.region.clone()).or_default().push(row);
        }
    }
    let progress = |(region, instances): (String, Vec<&InstanceProgress>)| {
        let live = || instances.iter().filter(|row| row.live);
        let done = rows.is_some() && (instances.is_empty() || live().next().is_some()) && live().all(|row| row.passed);
        let lost = instances.iter().filter(|row| !row.live && !row.passed);
        // A restarted process has the name of the one before it.
        let lost = lost.filter(|row| live().all(|other| other.instance != row.instance));
        let mut unheard: Vec<String> = lost.map(|row| row.instance.clone()).collect();
        unheard.sort();
        unheard.dedup();
        RegionProgress { region, done, unheard }
    };
    by_region.into_iter().map(progress).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn states(rows: Option<&[InstanceProgress]>) -> Vec<(bool, Vec<String>)> {
        progress_by_region(["ap", "eu"].map(String::from).into_iter(), rows).into_iter().map(|s| (s.done, s.unheard)).collect()
    }

    #[test]
    fn a_region_is_done_only_if_its_instances_are_known_to_be_current() {
        let row = |region: &str, instance: &str, live, passed| InstanceProgress {
            region: region.into(),
            instance: instance.into(),
            live,
            passed,
        };
        assert_eq!(states(None), [(false, vec![]), (false, vec![])], "nothing is known");
        assert_eq!(states(Some(&[])), [(true, vec![]), (true, vec![])], "no instance has connected, or all shut down cleanly");
        let rows = [row("ap", "ap-1", false, false), row("eu", "eu-1", true, true), row("eu", "eu-2", true, false)];
        assert_eq!(states(Some(&rows)), [(false, vec!["ap-1".to_owned()]), (false, vec![])]);
        let rows = [
            row("ap", "ap-1", false, false),
            row("ap", "ap-1", true, true),
            row("eu", "eu-1", true, true),
            row("eu", "eu-2", false, false),
        ];
        assert_eq!(states(Some(&rows)), [(true, vec![]), (true, vec!["eu-2".to_owned()])]);
    }
}
