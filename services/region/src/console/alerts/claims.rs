//! The console's alerts about keys that need an operator: claims that are in doubt (the work's outcome is unknown), exhausted (out of
//! attempts), lapsed (the lease expired) or old, and conflicts (keys that two regions accepted).

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use dedup_store::{COUNTED_MAX, ClaimCounts, longer_in_tests};
use futures_util::future::join_all;

use super::Severity::Attention;
use super::{Alert, Detail};
use crate::console::formatting::{duration_text, pluralize};
use crate::console::links::with_query;
use crate::console::overview::{Deployment, Home};

/// An open claim older than this raises an alert, as in the Prometheus rule `DedupOpenClaimsAgeing`.
const AGE_MS_MAX: i64 = 12 * 3_600_000;

/// An alert about the claims in one state.
struct Rule {
    name: &'static str,
    state: &'static str,
    count: fn(&ClaimCounts) -> i64,
    /// How many claims of a topic are normal.
    tolerated: i64,
    /// The words after the number of claims in the alert's summary.
    condition: &'static str,
    advice: &'static str,
}

const RULES: [Rule; 3] = [
    Rule {
        name: "DedupInDoubt",
        state: "in_doubt",
        count: |counts| counts.in_doubt,
        tolerated: 0,
        condition: "in doubt",
        advice: "Each stays held until a consumer verifies it, or you resolve it. Check first whether the work was done.",
    },
    Rule {
        name: "DedupExhausted",
        state: "exhausted",
        count: |counts| counts.exhausted,
        tolerated: 0,
        condition: "out of attempts",
        advice: "Each has reached max_attempts. Check the dead-letter queue, then resolve each key.",
    },
    Rule {
        name: "DedupClaimsAbandoned",
        state: "lapsed",
        count: |counts| counts.lapsed,
        tolerated: 10,
        condition: "with an expired lease",
        advice: "Workers are crashing, or leases are too short for the work.",
    },
];

pub(super) async fn alerts(deployment: &Deployment<'_>) -> Vec<Alert> {
    let mut alerts: Vec<Alert> =
        join_all(deployment.homes.iter().map(|home| conflicts(deployment, home))).await.into_iter().flatten().collect();
    for home in deployment.homes {
        let Some(snapshot) = &home.snapshot else { continue };
        let topics: Vec<_> = snapshot.figures.claims_by_topic.iter().filter(|(topic, _)| deployment.shows(topic)).collect();
        alerts.extend(RULES.iter().filter_map(|rule| state_alert(deployment, &home.health.name, topics.clone(), rule)));
        alerts.extend(age_alert(&home.health.name, topics));
    }
    alerts
}

fn claims_url(topic: &str, state: &str) -> String {
    with_query("/console/claims", [("topic", topic), ("state", state)])
}

fn state_alert(deployment: &Deployment<'_>, home: &str, mut topics: Vec<&(String, ClaimCounts)>, rule: &Rule) -> Option<Alert> {
    topics.retain(|(_, counts)| (rule.count)(counts) > rule.tolerated);
    topics.sort_by_key(|(topic, counts)| (Reverse((rule.count)(counts)), topic));
    let total = Some(topics.iter().map(|(_, counts)| (rule.count)(counts)).sum::<i64>()).filter(|total| *total > 0)?;
    // A home stops counting a topic's claims at a limit that the states share.
    let is_capped = |counts: &ClaimCounts| counts.in_progress + counts.lapsed + counts.in_doubt + counts.exhausted >= COUNTED_MAX.into();
    let bound = |is_capped| if is_capped { "at least " } else { "" };
    let detail = |(topic, counts): &&(String, ClaimCounts)| {
        let (count, oldest) = (pluralize((rule.count)(counts), "claim"), duration_text(counts.oldest_ms));
        let text = format!("{topic}: {}{count}. The topic's oldest open claim is {oldest} old", bound(is_capped(counts)));
        Detail { text, page: Some(claims_url(topic, rule.state)) }
    };
    let bound = if topics.iter().any(|(_, counts)| is_capped(counts)) { "At least " } else { "" };
    let summary = format!("{bound}{} {} in home {home}", pluralize(total, "claim"), rule.condition);
    let (details, page) = (topics.iter().map(detail).collect(), claims_url(deployment.topic.unwrap_or_default(), rule.state));
    Some(Alert { details, page, ..Alert::new(Attention, rule.name, summary, rule.advice) })
}

fn age_alert(home: &str, mut topics: Vec<&(String, ClaimCounts)>) -> Option<Alert> {
    topics.retain(|(_, counts)| counts.oldest_ms > AGE_MS_MAX);
    topics.sort_by_key(|(_, counts)| Reverse(counts.oldest_ms));
    let (topic, counts) = topics.first()?;
    let summary = format!("The oldest open claim in home {home} is {} old", duration_text(counts.oldest_ms));
    let detail = |(topic, counts): &&(String, ClaimCounts)| Detail {
        text: format!("{topic}: {} old", duration_text(counts.oldest_ms)),
        page: Some(claims_url(topic, "")),
    };
    let (details, page) = (topics.iter().map(detail).collect(), claims_url(topic, ""));
    Some(Alert { details, page, ..Alert::new(Attention, "DedupOpenClaimsAgeing", summary, "Its owner may be stuck.") })
}

async fn conflicts(deployment: &Deployment<'_>, home: &Home) -> Option<Alert> {
    let (name, deadline) = (&home.health.name, Instant::now() + longer_in_tests(Duration::from_secs(1)));
    // The snapshot counts the conflicts of all topics. If the page is limited to some topics, count theirs.
    let count = match (home.snapshot.as_ref()?.stats.conflicts, deployment.scope) {
        (1.., Some(topics)) => deployment.service.store.fallbacks().count_conflicts(home.id, topics, deadline).await.ok(),
        (all, _) => Some(all),
    };
    let summary = match count {
        Some(0) => return None,
        Some(count) => {
            // A home counts up to the same limit as for claims.
            let bound = if count >= COUNTED_MAX.into() { "At least " } else { "" };
            format!("{bound}{} of home {name} accepted in two regions", pluralize(count, "key"))
        }
        None => format!("The number of conflicts in home {name} is unknown"),
    };
    let page = with_query("/console/conflicts", [("topic", deployment.topic.unwrap_or_default()), ("open", "true")]);
    Some(Alert { page, ..Alert::new(Attention, "DedupConflicts", summary, "The work may have run twice.") })
}
