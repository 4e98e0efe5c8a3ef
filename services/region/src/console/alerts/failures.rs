//! The console's alerts about requests that get no verdict (503), by topic and region.
//!
//! A streak is a run of failures with the same topic, operation and error code, as one instance reports it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use dedup_core::Op;
use dedup_store::{FailureStreak, Statistic};

use super::Severity::{Attention, Urgent};
use super::{Alert, Detail};
use crate::console::formatting::{fraction_text, grouped, percent, share, since_text};
use crate::console::links;
use crate::console::overview::{Deployment, NOW, Region};

/// Fewer failures are ordinary, as during a deploy, and clients retry them.
const FAILURES_MIN: u64 = 5;
/// A higher share of failed requests raises an alert, as in the Prometheus rule `DedupUndecidedFast`.
const FAILURE_RATE_MAX: f64 = 0.0144;
const ADVICE: &str = "Clients retry them, so their work is delayed.";

/// A topic whose checks and claims are failing in a region.
pub(super) struct Failure<'a> {
    pub topic: &'a str,
    pub region: &'a Region<'a>,
    failed: u64,
    requests: u64,
}

/// Returns the topics with too many failures in the past two minutes (the period `NOW`), the worst first.
pub(super) fn find<'a>(regions: &'a [Region<'_>]) -> Vec<Failure<'a>> {
    let mut failures = Vec::new();
    for region in regions {
        let of_topic = |(topic, counts): (_, [dedup_store::Counts; 3])| Failure {
            topic,
            region,
            failed: counts[NOW][Statistic::Undecided],
            requests: counts[NOW].requests(),
        };
        let topics: Vec<Failure<'a>> = region.topics().into_iter().map(of_topic).collect();
        let is_high = |failed, requests| failed >= FAILURES_MIN && share(failed, requests) > Some(FAILURE_RATE_MAX);
        // An outage can hit many quiet topics, none of which has enough failures by itself.
        let is_widespread = is_high(topics.iter().map(|topic| topic.failed).sum(), topics.iter().map(|topic| topic.requests).sum());
        failures.extend(topics.into_iter().filter(|topic| is_high(topic.failed, topic.requests) || is_widespread && topic.failed > 0));
    }
    failures.sort_by_key(|failure| Reverse((failure.failed * 100 / (failure.requests + FAILURES_MIN), failure.failed)));
    failures
}

pub(super) fn alerts(deployment: &Deployment<'_>, failures: &[Failure<'_>]) -> impl Iterator<Item = Alert> + use<> {
    let check_and_claim_details = failures.iter().map(|Failure { topic, region, failed, requests }| {
        let streaks: Vec<_> = streaks(region).filter(|streak| streak.topic == *topic && is_check_or_claim(streak)).collect();
        let (rate, counts) = (percent(share(*failed, *requests)), fraction_text(*failed, *requests));
        let text = format!("{topic} in {}: {rate} ({counts}){}", region.name, cause(&streaks));
        Detail { text, page: Some(links::overview(topic, region.name)) }
    });
    let alerts = [
        (Urgent, "Checks and claims have failed with 503 in the past two minutes", check_and_claim_details.collect()),
        (Attention, "Completions, releases, extensions or events have recently failed with 503", other_operations(deployment)),
    ];
    alerts.into_iter().filter_map(|(severity, summary, details): (_, _, Vec<Detail>)| {
        let page = details.first()?.page.clone()?;
        Some(Alert { details, page, ..Alert::new(severity, "DedupUndecidedFast", summary.to_owned(), ADVICE) })
    })
}

/// The statistics cover only checks and claims, so other operations have a count of failures, but no rate.
fn other_operations(deployment: &Deployment<'_>) -> Vec<Detail> {
    let mut by_topic = BTreeMap::<_, Vec<_>>::new();
    for region in &deployment.regions {
        for streak in streaks(region).filter(|streak| !is_check_or_claim(streak) && deployment.shows(&streak.topic)) {
            by_topic.entry((&streak.topic, region.name)).or_default().push(streak);
        }
    }
    let count = |streaks: &[&FailureStreak]| streaks.iter().map(|streak| streak.count).sum::<u64>();
    let mut topics: Vec<_> = by_topic.into_iter().filter(|(_, streaks)| count(streaks) >= FAILURES_MIN).collect();
    topics.sort_by_key(|(_, streaks)| Reverse(count(streaks)));
    let detail = |((topic, region), streaks): ((&String, &str), Vec<_>)| Detail {
        text: format!("{topic} in {region}: {} failed{}", grouped(count(&streaks)), cause(&streaks)),
        page: Some(links::overview(topic, region)),
    };
    topics.into_iter().map(detail).collect()
}

fn streaks<'a>(region: &'a Region<'_>) -> impl Iterator<Item = &'a FailureStreak> {
    region.instances.iter().flat_map(|instance| &instance.failures)
}

fn is_check_or_claim(streak: &FailureStreak) -> bool {
    [Op::Check, Op::Claim].iter().any(|op| op.as_str() == streak.operation)
}

/// Returns the codes and the start of these failures, as the end of a sentence.
fn cause(streaks: &[&FailureStreak]) -> String {
    let codes: Vec<&str> = streaks.iter().map(|streak| streak.code.as_str()).collect::<BTreeSet<_>>().into_iter().collect();
    let since = since_text(streaks.iter().map(|streak| streak.since).min());
    if codes.is_empty() { String::new() } else { format!(" with {}{since}", codes.join(", ")) }
}
