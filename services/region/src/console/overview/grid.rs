//! Renders the overview's grid of duplicate rates: topics by regions, or one topic's consumer groups by regions, the worst row first.
//!
//! A `Source` is the sender of requests: a consumer group, the groups beyond the limit, or SQL callers (applications that call a home's SQL
//! functions directly). A region is `unknown` if its counts are incomplete.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use dedup_core::Verdict;
use dedup_store::{Counts, Source, Statistic};
use maud::{Markup, html};

use super::filters::Filters;
use super::rates::{period_text, rate_with_counts};
use super::{Deployment, HOUR, Region};
use crate::console::alerts::Alerts;
use crate::console::formatting::{grouped, source_label};
use crate::console::links::with_query;
use crate::console::sanitize::sanitize;

const PAGE_ROWS: usize = 50;
/// The duplicate rates from which a cell gets the next darker shade.
const SHADES: [f64; 4] = [0.05, 0.2, 0.5, 0.8];

/// A topic or a group.
struct Row<'a> {
    topic: &'a str,
    /// `None` for a whole topic.
    source: Option<Source<'a>>,
    /// The counts of each region, for the periods `NOW`, `HOUR` and `DAY`.
    cells: Vec<[Counts; 3]>,
}

impl Row<'_> {
    fn name(&self) -> &str {
        match self.source {
            None => self.topic,
            Some(Source::Group(group)) => group,
            Some(Source::SqlCallers) => "SQL callers",
            Some(Source::OtherGroups) => "Other groups",
        }
    }

    /// Returns the highest duplicate rate of any region, in steps of 5%, so that rows do not move with every refresh. The denominator is
    /// padded by 10, so that a row with few requests, such as one duplicate in two, does not rank high.
    fn rank(&self, period: usize) -> u64 {
        let rank = |counts: &Counts| counts.of(Verdict::Duplicate) * 20 / (counts.of(Verdict::Duplicate) + counts.of(Verdict::First) + 10);
        self.cells.iter().map(|counts| rank(&counts[period])).max().unwrap_or_default()
    }

    fn total(&self, period: usize) -> Counts {
        self.cells.iter().map(|counts| counts[period]).sum()
    }
}

/// Topics with an alert about their traffic come first. Groups are sorted by their duplicates, to show where most come from.
fn sorted_rows<'a>(regions: &[&'a Region<'_>], alerts: &Alerts<'_>, filters: &Filters) -> Vec<Row<'a>> {
    let mut cells = BTreeMap::new();
    for (index, region) in regions.iter().enumerate() {
        let mut add = |key, counts| cells.entry(key).or_insert_with(|| vec![Default::default(); regions.len()])[index] = counts;
        match filters.topic() {
            None => region.topics().into_iter().for_each(|(topic, counts)| add((topic, None), counts)),
            Some(_) => region.sources.iter().for_each(|((topic, source), counts)| add((*topic, Some(*source)), *counts)),
        }
    }
    let (mut rows, period): (Vec<_>, _) =
        (cells.into_iter().map(|((topic, source), cells)| Row { topic, source, cells }).collect(), filters.period);
    let position = |alerted: &[(&str, &str)], row: &Row<'_>| {
        alerted.iter().position(|(topic, region)| *topic == row.topic && filters.shows(region)).unwrap_or(usize::MAX)
    };
    match filters.topic() {
        None => rows.sort_by_cached_key(|row| {
            let is_active = row.total(period).requests() > 0;
            (position(&alerts.failing, row), position(&alerts.jumping, row), Reverse((row.rank(period), is_active, row.rank(HOUR))))
        }),
        Some(_) => rows.sort_by_cached_key(|row| Reverse([period, HOUR].map(|period| row.total(period).of(Verdict::Duplicate)))),
    }
    rows
}

pub fn render(deployment: &Deployment<'_>, regions: &[&Region<'_>], alerts: &Alerts<'_>, filters: &Filters) -> Markup {
    let mut rows = sorted_rows(regions, alerts, filters);
    let (is_idle, has_other_groups) = (rows.is_empty(), rows.iter().any(|row| row.source == Some(Source::OtherGroups)));
    let wanted = filters.name().to_lowercase();
    rows.retain(|row| row.name().to_lowercase().contains(&wanted));
    let page = filters.page.min(rows.len().div_ceil(PAGE_ROWS)).max(1);
    let shown = (page - 1) * PAGE_ROWS..rows.len().min(page * PAGE_ROWS);
    let (subject, order) = match filters.topic() {
        None => {
            ("topic", "Topics whose requests fail or whose rate rose sharply come first, then those with the highest rate in any region.")
        }
        Some(_) => ("consumer group", "The group with the most duplicates comes first."),
    };
    html! {
        section #grid {
            h2 { "Duplicate rate by " (subject) ", " (period_text(filters.period)) }
            @if is_idle { (no_requests(deployment, regions)) } @else if rows.is_empty() { p { "No " (subject) " matches the filter." } } @else {
                table.grid {
                    thead { tr { td {} @for region in regions { (column_head(region, filters)) } } }
                    tbody { @for row in &rows[shown.clone()] { (table_row(row, regions, alerts, filters)) } }
                }
                @if rows.len() > PAGE_ROWS {
                    p.paging {
                        span { (shown.start + 1) " to " (shown.end) " of " (grouped(rows.len() as u64)) }
                        @if page > 1 { a href=(filters.link(&[("page", &(page - 1).to_string())])) { "Previous" } }
                        @if shown.end < rows.len() { a href=(filters.link(&[("page", &(page + 1).to_string())])) { "Next" } }
                    }
                }
                p.hint {
                    "Each cell has the duplicates among the first and duplicate verdicts that the region returned. " (order)
                    @if !wanted.is_empty() { " The filter applies only to this grid." }
                    @if has_other_groups {
                        " “Other groups” sums those beyond the busiest 100, and the counts from before an upgrade. It may include some requests of the named groups."
                    }
                }
            }
        }
    }
}

fn column_head(region: &Region<'_>, filters: &Filters) -> Markup {
    html! {
        th scope="col" {
            a href=(filters.link_to(filters.topic().unwrap_or_default(), region.name)) { (region.name) }
            @if region.unknown.is_some() { small { "unknown" } } @else if region.has_gap(filters.period) { small { "incomplete" } }
        }
    }
}

fn table_row(row: &Row<'_>, regions: &[&Region<'_>], alerts: &Alerts<'_>, filters: &Filters) -> Markup {
    html! {
        tr {
            th.wraps scope="row" {
                @match row.source {
                    None => a href=(filters.link_to(row.topic, "")) { (row.topic) },
                    Some(Source::Group(group)) => {
                        bdi { (sanitize(group)) } " "
                        small { a href=(with_query("/console/claims", [("topic", row.topic), ("group", group)])) { "open claims" } }
                    }
                    Some(_) => i { (row.name()) },
                }
            }
            @for (region, counts) in regions.iter().zip(&row.cells) {
                @let counts = &counts[filters.period];
                @if region.unknown.is_some() { td.unknown { "?" } } @else if counts.requests() == 0 { td.idle { "–" } } @else {
                    @let shade = SHADES.partition_point(|from| Some(*from) <= counts.duplicate_rate());
                    @let subject = row.source.map_or_else(|| row.topic.to_owned(), source_label);
                    td class={ "shade-" (shade) } {
                        a href=(filters.link_to(row.topic, region.name)) title={ (sanitize(&subject)) " in " (region.name) } {
                            (rate_with_counts(counts))
                            @if counts[Statistic::Undecided] > 0 { span.mark.bad { (grouped(counts[Statistic::Undecided])) " failed" } }
                            @if row.source.is_none() && alerts.jumping.contains(&(row.topic, region.name)) { span.mark.busy { "rose sharply" } }
                        }
                    }
                }
            }
        }
    }
}

/// Renders the empty grid, with instructions for sending a first request.
fn no_requests(deployment: &Deployment<'_>, regions: &[&Region<'_>]) -> Markup {
    let service = deployment.service;
    let has_topics = service.store.topics().names().iter().any(|topic| topic.machine().is_none() && deployment.shows(topic.as_str()));
    html! {
        @if regions.iter().any(|region| region.unknown.is_some()) { p { "No checks or claims are known." } } @else {
            p { "There were no checks or claims in the past 24 hours. To send the first:" }
            ol {
                @if !has_topics {
                    li { "Create a topic: " code { "dedup topics create orders --window 7d --pinned-region " (service.region) } }
                }
                li { "Claim a key with " code { "POST /v1/topics/" (deployment.topic.unwrap_or("{topic}")) "/claims" } ", do its work, and complete the claim." }
            }
            p { a href="/docs" { "Open the API's page" } " for the requests and their examples." }
        }
    }
}
