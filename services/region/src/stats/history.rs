//! Reads each region's numbers of `first` and `duplicate` verdicts over time, for the console's chart and alerts and for `/v1/stats`.

use std::collections::BTreeMap;
use std::time::Instant;

use dedup_store::Store;
use futures_util::future::join_all;

/// The numbers of first and duplicate verdicts in each step (a minute or a quarter hour) that had requests, by its start in Unix ms.
pub type Points = BTreeMap<i64, (u64, u64)>;

/// The history of a period.
#[derive(Default)]
pub struct History<'a> {
    /// The latest time of any home.
    pub now_ms: i64,
    pub step_ms: i64,
    /// `None` if a home of the region did not respond.
    pub regions: BTreeMap<&'a str, Option<Points>>,
}

/// Reads the past `minutes` of the topics in `scope`, in one `region`. `None` means all topics, or all regions.
pub async fn read<'a>(store: &'a Store, scope: Option<&[String]>, region: Option<&str>, minutes: i32, deadline: Instant) -> History<'a> {
    let homes = || store.table().iter().filter(|(_, home)| region.is_none_or(|region| home.region == region));
    let results = join_all(homes().map(|(id, _)| store.homes().stats_history(id, scope, minutes, deadline))).await;
    let mut history = History::default();
    for ((_, home), result) in homes().zip(results) {
        let region = history.regions.entry(&home.region).or_insert_with(|| Some(Points::new()));
        let (Some(points), Ok(stored)) = (region.as_mut(), result) else {
            *region = None;
            continue;
        };
        (history.now_ms, history.step_ms) = (history.now_ms.max(stored.now_ms), stored.step_ms);
        for (start_ms, first, duplicate) in stored.points {
            let sum = points.entry(start_ms).or_default();
            *sum = (sum.0 + first, sum.1 + duplicate);
        }
    }
    history
}
