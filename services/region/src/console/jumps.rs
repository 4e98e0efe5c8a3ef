//! Finds topics whose duplicate rate in a region is far above its baseline.

use std::collections::BTreeMap;

use dedup_core::Verdict;
use dedup_store::Counts;

use super::snapshots::{DAY, NOW, Region};
use super::words::percent;

/// A retry storm affects many topics at once, so only the first are named.
const NAMED_MAX: usize = 4;
/// Fewer verdicts say little about a rate.
const VERDICTS_MIN: u64 = 60;

/// Returns a line for each jump. The baseline is the rest of the day, or for a topic that is new in a region, the other regions.
pub fn jumps(regions: &[Region<'_>]) -> Vec<String> {
    let mut topics = BTreeMap::<&str, BTreeMap<&str, (Counts, Counts)>>::new();
    for region in regions {
        for ((topic, _), counts) in &region.series {
            let (now, day) = topics.entry(topic).or_default().entry(region.name).or_default();
            *now += counts[NOW];
            *day += counts[DAY];
        }
    }
    let mut lines = Vec::new();
    for (topic, by_region) in topics {
        let everywhere: Counts = by_region.values().map(|(_, day)| *day).sum();
        for (region, (now, day)) in by_region {
            let (baseline, source) =
                if (day - now).duplicate_rate().is_some() { (day - now, "before") } else { (everywhere - day, "in other regions") };
            if is_jump(&now, &baseline) {
                let (rate, usual) = (percent(now.duplicate_rate()), percent(baseline.duplicate_rate()));
                lines.push(format!("{topic} in {region}: {rate}, against {usual} {source}"));
            }
        }
    }
    if lines.len() > NAMED_MAX {
        let more = lines.split_off(NAMED_MAX).len();
        lines.push(format!("and {more} more"));
    }
    lines
}

/// As in the Prometheus alert: three times the duplicates per new key, and a rate that is ten points higher.
fn is_jump(now: &Counts, baseline: &Counts) -> bool {
    let (Some(rate), Some(usual)) = (now.duplicate_rate(), baseline.duplicate_rate()) else { return false };
    let per_new_key = |counts: &Counts| counts.of(Verdict::Duplicate) as f64 / counts.of(Verdict::First).max(1) as f64;
    now.of(Verdict::First) + now.of(Verdict::Duplicate) > VERDICTS_MIN
        && rate - usual > 0.1
        && per_new_key(now) > 3.0 * per_new_key(baseline)
}
