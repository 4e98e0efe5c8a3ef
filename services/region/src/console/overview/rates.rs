//! Renders the totals of the overview: the headline figures, and the tables by region, verdict and tier.
//!
//! `NOW`, `HOUR` and `DAY` index a region's counts by period. A region is `unknown` if its counts are incomplete, and has a gap if an
//! instance failed before it reported its last requests. A tier is where a duplicate was found: memory, Redis, Postgres or an archive.

use dedup_core::{Tier, Verdict};
use dedup_store::{Counts, Statistic};
use maud::{Markup, html};

use super::filters::{Filters, PERIODS};
use super::{DAY, HOUR, NOW, Region};
use crate::console::formatting::{fraction_text, grouped, percent, pluralize, rate_text, share};

pub fn period_text(period: usize) -> &'static str {
    ["now", "past hour", "past 24 hours"][period]
}

/// Renders the duplicate rate, and the counts behind it.
pub fn rate_with_counts(counts: &Counts) -> Markup {
    let duplicates = counts.of(Verdict::Duplicate);
    html! {
        b { (percent(counts.duplicate_rate())) } " "
        @if counts.duplicate_rate().is_some() { small { (fraction_text(duplicates, duplicates + counts.of(Verdict::First))) } }
    }
}

/// Returns the sum of the known regions, or `None` if no region is known.
fn total(regions: &[&Region<'_>], period: usize) -> Option<Counts> {
    regions.iter().any(|region| region.unknown.is_none()).then(|| regions.iter().filter_map(|region| region.total(period)).sum())
}

fn per_second(regions: &[&Region<'_>], period: usize, count: impl Fn(&Counts) -> u64) -> String {
    let rate = |region: &&Region<'_>| Some(count(&region.total(period)?) as f64 * 1000.0 / region.periods_ms[period].max(1) as f64);
    rate_text(regions.iter().filter_map(rate).sum())
}

pub fn headline(regions: &[&Region<'_>], period: usize) -> Markup {
    let (Some(counts), Some(day)) = (total(regions, period), total(regions, DAY)) else { return html! {} };
    let names =
        |wanted: &dyn Fn(&Region<'_>) -> bool| regions.iter().filter(|region| wanted(region)).map(|region| region.name).collect::<Vec<_>>();
    let (unknown, incomplete) =
        (names(&|region| region.unknown.is_some()), names(&|region| region.unknown.is_none() && region.has_gap(DAY)));
    let (failed, verdicts) = (counts[Statistic::Undecided], |counts: &Counts| counts.requests() - counts[Statistic::Undecided]);
    html! {
        @if day.requests() > 0 {
            dl.figures {
                div { dt { "Duplicate rate, " (period_text(period)) } dd { (rate_with_counts(&counts)) } }
                @if period != DAY { div { dt { "Duplicate rate, " (period_text(DAY)) } dd { (rate_with_counts(&day)) } } }
                div {
                    dt { "Verdicts per second, " (period_text(period)) }
                    dd { b { (per_second(regions, period, verdicts)) } " " small { "from " (pluralize(verdicts(&counts), "verdict")) } }
                }
                div {
                    dt { "Failed with 503, " (period_text(period)) }
                    dd { b { (percent(share(failed, counts.requests()))) } " " small { (fraction_text(failed, counts.requests())) } }
                }
            }
        }
        @if !unknown.is_empty() { p.notice.none { "The totals on this page leave out " (unknown.join(", ")) "." } }
        @if !incomplete.is_empty() {
            p.hint {
                "An instance in " (incomplete.join(", ")) " crashed or lost its connection in the past 24 hours. "
                "The counts lack the requests that it had not reported."
            }
        }
    }
}

/// `console.js` draws the chart here, and skips this section when it refreshes the page.
pub fn chart() -> Markup {
    html! {
        section #hour hidden data-hour="/console/hour" {
            header.head {
                h2 { "Duplicate rate over time (UTC)" }
                button.link type="button" data-period="1h" aria-pressed="true" { "1 hour" }
                button.link type="button" data-period="24h" aria-pressed="false" { "24 hours" }
            }
            div {}
        }
    }
}

/// Renders the duplicate rate of each region. For one topic, a region that has served keys of other homes also gets a row for each home.
pub fn regions(regions: &[&Region<'_>], filters: &Filters) -> Markup {
    let cells = |counts: [Counts; 3]| html! { @for counts in &counts { td.n { (rate_with_counts(counts)) } } };
    html! {
        section #regions {
            h2 { "Duplicate rate by region" }
            table.rates {
                thead { tr { th scope="col" { "Region" } @for (_, name) in PERIODS { th.n scope="col" { (name) } } } }
                tbody { @for region in regions {
                    tr {
                        th.wraps scope="row" { (region.name) }
                        @match region.unknown {
                            Some(reason) => td colspan="3" { span.mark.none { "Unknown" } " " (reason) },
                            None => (cells([NOW, HOUR, DAY].map(|period| region.total(period).unwrap_or_default()))),
                        }
                    }
                    @if filters.topic().is_some() && region.unknown.is_none() && region.series.keys().any(|(_, home)| *home != region.name) {
                        @for ((_, home), counts) in &region.series { tr.part { th.wraps scope="row" { "keys of " (home) } (cells(*counts)) } }
                    }
                } }
            }
            p.hint {
                "Checks and claims that each region served, including SQL callers. “Now” is this minute and the previous one. "
                "Instances report every 5 to 30 seconds."
            }
        }
    }
}

pub fn verdicts(regions: &[&Region<'_>], period: usize) -> Markup {
    let Some(counts) = total(regions, period).filter(|counts| counts.requests() > 0) else { return html! {} };
    let verdict = |verdict: Verdict| (verdict.as_str().replace('_', " "), Statistic::Verdict(verdict));
    let usual = [Verdict::First, Verdict::Duplicate, Verdict::InProgress].map(verdict);
    let rare = [Verdict::Mismatch, Verdict::OutsideWindow, Verdict::Exhausted, Verdict::InDoubt].map(verdict);
    let rare = rare.into_iter().chain([("replayed".into(), Statistic::Replayed), ("no verdict (503)".into(), Statistic::Undecided)]);
    html! {
        section #verdicts {
            h2 { "Verdicts, " (period_text(period)) }
            table {
                @for (name, statistic) in usual.into_iter().chain(rare.filter(|(_, statistic)| counts[*statistic] > 0)) {
                    tr {
                        th scope="row" { (name) }
                        td.n { (grouped(counts[statistic])) }
                        td.n { (per_second(regions, period, |counts| counts[statistic])) "/s" }
                    }
                    @if statistic == Statistic::Verdict(Verdict::Duplicate) { (tiers(&counts)) }
                }
            }
        }
    }
}

/// Renders a row for each tier that has found duplicates.
fn tiers(counts: &Counts) -> Markup {
    let tiers = [("memory", Tier::Local), ("Redis", Tier::Hot), ("Postgres", Tier::Warm), ("an archive", Tier::Cold)];
    let tiers = tiers.map(|(name, tier)| (format!("found in {name}"), counts[Statistic::DuplicateIn(tier)]));
    let all = counts.of(Verdict::Duplicate);
    // The rest are from SQL callers (applications that call a home's SQL functions directly), which are not counted by tier.
    let of_sql = ("of SQL callers".to_owned(), all.saturating_sub(tiers.iter().map(|(_, count)| count).sum()));
    html! {
        @for (name, count) in tiers.into_iter().chain([of_sql]).filter(|(_, count)| *count > 0) {
            tr.part { th scope="row" { (name) } td.n { (grouped(count)) } td.n { (percent(share(count, all))) } }
        }
    }
}
