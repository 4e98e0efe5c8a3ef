//! The console's alert about a jump: a topic's duplicate rate in a region is far above its baseline.
//!
//! `NOW` (the past two minutes), `HOUR` and `DAY` index a region's counts by period.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use dedup_core::Verdict;
use dedup_store::{Counts, longer_in_tests};
use futures_util::future::join_all;

use super::{Alert, DETAILS_MAX, Detail, Severity};
use crate::console::formatting::{fraction_text, percent, share, since_text, source_label};
use crate::console::links;
use crate::console::overview::{DAY, Deployment, HOUR, NOW, Region};
use crate::stats::history::{self, Points};

/// A jump needs at least this many recent verdicts, because a Postgres failover alone can look like 64. Two Postgres sequences count a
/// topic's verdicts for applications that call the SQL functions directly, and a failover makes each skip up to 32 values.
const VERDICTS_MIN: u64 = 65;
const BASELINE_VERDICTS_MIN: u64 = 10;

/// A topic whose duplicate rate has jumped in a region.
pub(super) struct Jump<'a> {
    pub topic: &'a str,
    pub region: &'a Region<'a>,
    now: Counts,
    baseline: Counts,
    /// The words that describe the baseline in the alert: "before" or "in other regions".
    baseline_source: &'static str,
}

impl Jump<'_> {
    fn rates(&self) -> (f64, f64) {
        (self.now.duplicate_rate().unwrap_or_default(), self.baseline.duplicate_rate().unwrap_or_default())
    }

    /// Returns the start of the latest run of minutes that were closer to the current rate than to the baseline, in Unix seconds.
    fn start(&self, minutes: &Points) -> Option<u64> {
        let (rate, usual) = self.rates();
        let is_high = |(_, (first, duplicate)): &(&i64, &(u64, u64))| share(*duplicate, first + duplicate) > Some(rate.midpoint(usual));
        let (start_ms, _) = minutes.iter().rev().skip_while(|minute| !is_high(minute)).take_while(is_high).last()?;
        Some(start_ms.unsigned_abs() / 1000)
    }

    /// Names the group that got the most duplicates.
    fn main_source(&self) -> String {
        let sources = self.region.sources.iter().filter(|((topic, _), _)| *topic == self.topic);
        let most = sources.map(|((_, source), counts)| (counts[NOW].of(Verdict::Duplicate), *source)).max();
        let all = self.now.of(Verdict::Duplicate);
        most.map(|(count, source)| format!("; {} duplicates are from {}", fraction_text(count, all), source_label(source)))
            .unwrap_or_default()
    }
}

impl fmt::Display for Jump<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (rate, usual) = (percent(self.now.duplicate_rate()), percent(self.baseline.duplicate_rate()));
        write!(f, "{} in {}: {rate}, against {usual} {}", self.topic, self.region.name, self.baseline_source)
    }
}

/// Returns the largest jump first. The baseline is the past day without its last hour. A topic with too few verdicts in that time is
/// compared with its earlier minutes and with the other regions.
pub(super) fn find<'a>(regions: &'a [Region<'_>]) -> Vec<Jump<'a>> {
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for region in regions {
        region.topics().into_iter().for_each(|(topic, counts)| topics.entry(topic).or_default().push((region, counts)));
    }
    let mut jumps = Vec::new();
    for (topic, by_region) in topics {
        let everywhere: Counts = by_region.iter().map(|(_, counts)| counts[DAY]).sum();
        for (region, counts) in by_region {
            let (now, day, past) = (counts[NOW], counts[DAY], counts[DAY] - counts[HOUR]);
            let baselines: &[_] = if verdicts(&past) >= BASELINE_VERDICTS_MIN {
                &[(past, "before")]
            } else {
                &[(day - now, "before"), (everywhere - day, "in other regions")]
            };
            if let Some(&(baseline, baseline_source)) = baselines.iter().find(|(baseline, _)| is_jump(&now, baseline)) {
                jumps.push(Jump { topic, region, now, baseline, baseline_source });
            }
        }
    }
    let rise = |jump: &Jump<'_>| jump.rates().0 - jump.rates().1;
    jumps.sort_by(|a, b| rise(b).total_cmp(&rise(a)));
    jumps
}

pub(super) async fn alert(deployment: &Deployment<'_>, jumps: &[Jump<'_>]) -> Option<Alert> {
    let page = links::overview(jumps.first()?.topic, jumps[0].region.name);
    let deadline = Instant::now() + longer_in_tests(Duration::from_secs(1));
    let detail = async |(index, jump): (usize, &Jump<'_>)| {
        // Query the start of a jump only if the alert has room to show it.
        let start =
            if index < DETAILS_MAX && jump.region.unknown.is_none() { start_text(deployment, jump, deadline).await } else { String::new() };
        Detail { text: format!("{jump}{start}{}", jump.main_source()), page: Some(links::overview(jump.topic, jump.region.name)) }
    };
    let details = join_all(jumps.iter().enumerate().map(detail)).await;
    let advice = "Look for a client that is retrying or a broker that is redelivering.";
    Some(Alert {
        details,
        page,
        ..Alert::new(Severity::Attention, "DedupDuplicateRateJump", "The duplicate rate rose sharply".into(), advice)
    })
}

async fn start_text(deployment: &Deployment<'_>, jump: &Jump<'_>, deadline: Instant) -> String {
    const HOUR_MINUTES: i32 = 60;
    let (store, region) = (&deployment.service.store, jump.region.name);
    let mut history = history::read(store, Some(&[jump.topic.to_owned()]), Some(region), HOUR_MINUTES, deadline).await;
    match history.regions.remove(region).flatten().and_then(|minutes| jump.start(&minutes)) {
        Some(start) if (start * 1000).cast_signed() <= history.now_ms - i64::from(HOUR_MINUTES) * 60_000 => ", for over an hour".to_owned(),
        start => since_text(start),
    }
}

/// As in the Prometheus alert, a jump has over three times the baseline's duplicates per new key, and a rate ten percentage points higher.
fn is_jump(now: &Counts, baseline: &Counts) -> bool {
    let (Some(rate), Some(usual)) = (now.duplicate_rate(), baseline.duplicate_rate()) else { return false };
    let per_new_key = |counts: &Counts| counts.of(Verdict::Duplicate) as f64 / counts.of(Verdict::First).max(1) as f64;
    verdicts(now) >= VERDICTS_MIN
        && verdicts(baseline) >= BASELINE_VERDICTS_MIN
        && rate - usual > 0.1
        && per_new_key(now) > 3.0 * per_new_key(baseline)
}

fn verdicts(counts: &Counts) -> u64 {
    counts.of(Verdict::First) + counts.of(Verdict::Duplicate)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the first and duplicate verdicts of now, the hour and the day.
    fn region(name: &str, periods: [(u64, u64); 3]) -> Region<'_> {
        let counts = periods.map(|(first, duplicate)| Counts([first, duplicate, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]));
        let mut region = Region::new(name);
        region.series.insert(("orders", name), counts);
        region
    }

    #[test]
    fn a_lasting_spike_is_reported_but_a_usual_rate_is_not() {
        let in_us = |periods| find(&[region("eu", [(95, 5); 3]), region("us", periods)]).iter().map(Jump::to_string).collect::<String>();
        assert_eq!(in_us([(15, 85), (150, 850), (150, 850)]), "orders in us: 85.0%, against 5.0% in other regions");
        assert_eq!(in_us([(15, 85), (150, 850), (240, 860)]), "orders in us: 85.0%, against 10.0% before");
        assert_eq!(in_us([(15, 85), (150, 850), (300, 1700)]), "");
        assert_eq!(in_us([(32, 32), (32, 32), (900, 32)]), "");
    }

    #[test]
    fn a_jump_starts_with_its_latest_run_of_high_minutes() {
        let regions = [region("eu", [(95, 5); 3]), region("us", [(15, 85); 3])];
        let minutes = Points::from([(0, (1, 9)), (60_000, (9, 1)), (120_000, (2, 8)), (240_000, (1, 9)), (300_000, (1, 0))]);
        assert_eq!(find(&regions)[0].start(&minutes), Some(120));
    }
}
