//! What needs a person: conditions of the alerts that this instance can see by itself, so that the page and the pager say the same.

use std::time::{Duration, Instant};

use dedup_store::{Figures, HomeFigures, HomeHealth};

use super::history::{Lane, Step};
use super::words::{many, percent, span};
use crate::auth::Caller;
use crate::service::Service;

/// One of them.
pub struct Need {
    /// Callers feel it now.
    pub is_urgent: bool,
    /// Alert of the same condition; its paragraph in the runbook has this name.
    pub alert: &'static str,
    pub what: String,
    /// One line for each affected item.
    pub details: Vec<String>,
    /// What it means, or what to do.
    pub then: &'static str,
    /// The console's page that shows them.
    pub page: Option<&'static str>,
}

fn need(alert: &'static str, what: String, then: &'static str) -> Need {
    Need { is_urgent: false, alert, what, details: Vec::new(), then, page: None }
}

const HOUR_MS: i64 = 3_600_000;

/// Returns the number of open conflicts that the caller may see, for each home of this region that has any.
pub async fn open_conflicts(service: &Service, caller: &Caller) -> Vec<(String, i64)> {
    let mut counts = service.store.homes().conflicts();
    counts.retain(|(_, count)| *count > 0);
    if let (false, Ok(Some(topics))) = (counts.is_empty(), service.scope(caller, None)) {
        let deadline = Instant::now() + Duration::from_secs(1);
        for (home, count) in &mut counts {
            let Some((id, _)) = service.store.table().iter().find(|(_, spec)| spec.name == *home) else { continue };
            *count = service.store.count_conflicts(id, &topics, deadline).await.unwrap_or_default();
        }
        counts.retain(|(_, count)| *count > 0);
    }
    counts
}

/// Returns all that concern the caller, the urgent ones first.
pub fn needs(service: &Service, figures: &Figures, caller: &Caller, conflicts: &[(String, i64)], lanes: &[Lane]) -> Vec<Need> {
    let mut needs: Vec<Need> = service.store.homes().health().iter().filter_map(home_down).collect();
    if let Some(hot) = service.store.hot().map(dedup_store::HotTier::health).filter(|hot| !hot.up) {
        let (region, details) = (&service.region, hot.why.into_iter().collect());
        let what = format!("Redis in {region} has been unavailable for {}", ago(hot.since.elapsed()));
        let then = "Verdicts are still correct, but more duplicates are looked up in Postgres.";
        needs.push(Need { details, ..need("DedupRedisDown", what, then) });
    }
    for (home, conflicts) in conflicts {
        let what = format!("{} of home {home} accepted in two regions", many(*conflicts, "key"));
        let page = Some("/console/conflicts?open=true");
        needs.push(Need { page, ..need("DedupConflicts", what, "The work may have run twice.") });
    }
    for (home, figures) in figures.homes() {
        of_home(&home, &figures.of_topics(|topic| caller.may_see(topic)), &mut needs);
    }
    needs.extend(jumps(lanes, service));
    needs
}

fn ago(since: Duration) -> String {
    span(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

fn home_down(home: &HomeHealth) -> Option<Need> {
    let details = home.why.iter().cloned().collect();
    let what = format!("Home {} has been unreachable for {}", home.name, ago(home.since.elapsed()));
    let then = "Requests for its keys return 503, except for cached duplicates and topics that choose availability.";
    (!home.up).then(|| Need { is_urgent: true, details, ..need("DedupHomeUnreachable", what, then) })
}

fn of_home(home: &str, figures: &HomeFigures, needs: &mut Vec<Need>) {
    let HomeFigures { in_doubt, exhausted, lapsed, oldest_claim_ms, open_segment_ms, layout_wait_ms, .. } = *figures;
    let prepared = figures.segments.iter().any(|state| state.state == "prepared" && state.segments > 0);
    let mut when = |holds: bool, alert, what: String, then, page| {
        if holds {
            needs.push(Need { page, ..need(alert, what, then) });
        }
    };
    when(
        in_doubt > 0,
        "DedupInDoubt",
        format!("{} in doubt in home {home}", many(in_doubt, "claim")),
        "Check whether the work was done, then resolve each key.",
        Some("/console/claims?state=in_doubt"),
    );
    when(
        exhausted > 0,
        "DedupExhausted",
        format!("{} in home {home} reached max_attempts", many(exhausted, "key")),
        "Check the dead-letter queue, then resolve each key.",
        Some("/console/claims?state=exhausted"),
    );
    when(
        lapsed > 10,
        "DedupClaimsAbandoned",
        format!("{} with an expired lease in home {home}", many(lapsed, "claim")),
        "Workers are crashing, or leases are too short for the work.",
        Some("/console/claims?state=lapsed"),
    );
    when(
        oldest_claim_ms > 12 * HOUR_MS,
        "DedupOpenClaimsAgeing",
        format!("The oldest open claim in home {home} is {} old", span(oldest_claim_ms)),
        "Its owner may be stuck.",
        Some("/console/claims"),
    );
    when(
        open_segment_ms > 26 * HOUR_MS,
        "DedupRotationLate",
        format!("The open segment of home {home} is {} old", span(open_segment_ms)),
        "Segments normally rotate daily. The janitor is stopped, or a long transaction blocks it.",
        Some("/console/storage"),
    );
    when(
        layout_wait_ms > HOUR_MS,
        "DedupLayoutWaits",
        format!("A transaction in home {home} has been open for {}", span(layout_wait_ms)),
        "It blocks rotation, archiving and cleanup. Claims are not affected.",
        None,
    );
    when(
        !prepared && open_segment_ms > 20 * HOUR_MS,
        "DedupPartitionsAheadLow",
        format!("Home {home} has no spare segment"),
        "Check that the janitor is running.",
        Some("/console/storage"),
    );
}

/// Steps that are "now" rather than the past it is compared with: a minute.
const NEW_STEPS: usize = 2;

/// Topics that are named; more are counted.
const JUMPS: usize = 4;

/// All jumps as one thing: a storm of retries is in many topics at once.
fn jumps(lanes: &[Lane], service: &Service) -> Option<Need> {
    let jumped: Vec<(&Lane, f64, f64)> = lanes.iter().filter_map(|lane| jump(lane).map(|(before, now)| (lane, before, now))).collect();
    let named = jumped.iter().take(JUMPS).map(|(lane, before, now)| {
        let home = &service.store.table().get(lane.now.home).name;
        format!("{} ({home}): {}, up from {}", lane.now.topic, percent(Some(*now)), percent(Some(*before)))
    });
    let more = jumped.len().saturating_sub(JUMPS);
    let details = named.chain((more > 0).then(|| format!("and {more} more"))).collect();
    let then = "Look for a client that is retrying or a broker that is redelivering.";
    (!jumped.is_empty()).then(|| Need { details, ..need("DedupDuplicateRateJump", "The duplicate rate rose sharply".into(), then) })
}

/// The duplicate rate before and now, where it has three times the duplicates for each first that the past had, and a tenth of all more, at more than one a
/// second.
fn jump(lane: &Lane) -> Option<(f64, f64)> {
    let (past, new) = lane.steps.split_at(lane.steps.len().saturating_sub(NEW_STEPS));
    let (past, new) = (Step::sum(past), Step::sum(new));
    let (before, now) = (past.duplicate_rate()?, new.duplicate_rate()?);
    let for_each_first = |step: Step| f64::from(step.duplicate) / f64::from(step.first.max(1));
    let often = f64::from(new.first) + f64::from(new.duplicate) > 60.0;
    (often && now - before > 0.1 && for_each_first(new) > 3.0 * for_each_first(past)).then_some((before, now))
}
