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
    /// What it means, or what to do.
    pub then: &'static str,
    /// The console's page that shows them.
    pub page: Option<&'static str>,
}

fn need(alert: &'static str, what: String, then: &'static str) -> Need {
    Need { is_urgent: false, alert, what, then, page: None }
}

const HOUR_MS: i64 = 3_600_000;

/// Returns the number of open conflicts that the caller may see, for each home of this region that has any.
pub async fn open_conflicts(service: &Service, caller: &Caller) -> Vec<(String, i64)> {
    let mut counts = service.ladder.homes().conflicts();
    counts.retain(|(_, count)| *count > 0);
    if let (false, Ok(Some(topics))) = (counts.is_empty(), service.scope(caller, None)) {
        let deadline = Instant::now() + Duration::from_secs(1);
        for (home, count) in &mut counts {
            let Some((id, _)) = service.ladder.table().iter().find(|(_, spec)| spec.name == *home) else { continue };
            *count = service.ladder.count_conflicts(id, &topics, deadline).await.unwrap_or_default();
        }
        counts.retain(|(_, count)| *count > 0);
    }
    counts
}

/// Returns all that concern the caller, the urgent ones first.
pub fn needs(service: &Service, figures: &Figures, caller: &Caller, conflicts: &[(String, i64)], lanes: &[Lane]) -> Vec<Need> {
    let mut needs: Vec<Need> = service.ladder.homes().health().iter().filter_map(home_down).collect();
    if let Some(hot) = service.ladder.hot().map(dedup_store::HotTier::health).filter(|hot| !hot.up) {
        let (region, why) = (&service.region, hot.why.unwrap_or_default());
        let what = format!("The Redis of {region} has not been used for {}: {why}.", ago(hot.since.elapsed()));
        needs.push(need("DedupRedisDown", what, "Verdicts stay the same; repeats cost a trip to their home."));
    }
    for (home, conflicts) in conflicts {
        let what = format!("{} of {home} granted in two places.", many(*conflicts, "key"));
        let page = Some("/console/conflicts?open=true");
        needs.push(Need { page, ..need("DedupConflicts", what, "Their work may have been done twice.") });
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
    let why = home.why.as_deref().unwrap_or("no reason is known");
    let what = format!("The home {} has not answered for {}: {why}.", home.name, ago(home.since.elapsed()));
    let then = "Its keys are told 503 unless their topic lets another home decide; what is known here to be done is still told duplicate.";
    (!home.up).then(|| Need { is_urgent: true, ..need("DedupHomeUnreachable", what, then) })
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
        format!("{} in {home} in doubt.", many(in_doubt, "claim")),
        "Find the key and say what became of the work: resolve it.",
        Some("/console/claims?state=in_doubt"),
    );
    when(
        exhausted > 0,
        "DedupExhausted",
        format!("{} in {home} used up all attempts.", many(exhausted, "key")),
        "The messages should be in a dead-letter queue. Resolving a key frees it.",
        Some("/console/claims?state=exhausted"),
    );
    when(
        lapsed > 10,
        "DedupClaimsAbandoned",
        format!("{} in {home} left behind by their owners.", many(lapsed, "claim")),
        "Workers die, or leases are too short for the work.",
        Some("/console/claims?state=lapsed"),
    );
    when(
        oldest_claim_ms > 12 * HOUR_MS,
        "DedupOpenClaimsAgeing",
        format!("The oldest open claim in {home} is {} old.", span(oldest_claim_ms)),
        "Its owner may be stuck.",
        Some("/console/claims"),
    );
    when(
        open_segment_ms > 26 * HOUR_MS,
        "DedupRotationLate",
        format!("The open segment of {home} is {} old; a day is usual.", span(open_segment_ms)),
        "Its janitor does not run, or a long transaction keeps it waiting.",
        Some("/console/storage"),
    );
    when(
        layout_wait_ms > HOUR_MS,
        "DedupLayoutWaits",
        format!("A transaction in {home} has been open for {}.", span(layout_wait_ms)),
        "Nothing is rotated, archived or removed meanwhile. Claims go on.",
        None,
    );
    when(
        !prepared && open_segment_ms > 20 * HOUR_MS,
        "DedupPartitionsAheadLow",
        format!("No segment is prepared in {home}."),
        "Its janitor does not run.",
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
    let told = jumped.iter().take(JUMPS).map(|(lane, before, now)| {
        let home = &service.ladder.table().get(lane.now.home).name;
        format!("{} for {home} {} (before: {})", lane.now.topic, percent(Some(*now)), percent(Some(*before)))
    });
    let told = told.collect::<Vec<_>>().join(", ");
    let more = jumped.len().saturating_sub(JUMPS);
    let more = if more > 0 { format!(", and {more} more") } else { String::new() };
    let what = format!("Far more duplicates than before: {told}{more}.");
    let then = "Usually clients that retry. Repeats are refused as they should be; find out who repeats, and why.";
    (!jumped.is_empty()).then(|| need("DedupDuplicateRateJump", what, then))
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
