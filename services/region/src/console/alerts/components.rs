//! The console's alerts about homes, their janitors, Redis and instances. Each instance regularly reports its health to its region's homes,
//! and a snapshot is one read of a home's status.

use dedup_store::{HomeHealth, HotTier, Standbys, WalArchive};

use super::Alert;
use super::Severity::{Attention, Maintenance, Urgent};
use crate::console::formatting::{duration_text, elapsed_text, pluralize, since_text};
use crate::console::overview::{Deployment, Region, Snapshot};
use crate::stats::regions::UnknownReason;

/// How long an open transaction may block the janitor's changes to partitions and archives (`layout_wait_ms`) before that raises an alert,
/// as in the Prometheus rule `DedupLayoutWaits`.
const BLOCKED_MS_MAX: i64 = 3_600_000;
const HOME_DOWN_EFFECT: &str = "Requests for its keys return 503, except for cached duplicates and topics that choose availability.";
const REDIS_DOWN_EFFECT: &str = "Verdicts are still correct, but more duplicates are looked up in Postgres.";

pub(super) fn alerts(deployment: &Deployment<'_>) -> Vec<Alert> {
    let service = deployment.service;
    let mut alerts: Vec<Alert> = deployment.homes.iter().filter_map(|home| possible_loss(&home.health)).collect();
    for home in deployment.homes {
        let HomeHealth { name, why, since, .. } = &home.health;
        match &home.snapshot {
            Some(snapshot) => alerts.extend(home_alerts(name, snapshot)),
            // The first attempt to connect has not finished yet.
            None if !home.health.tried => {}
            None if home.health.up => {
                let advice = "It has not returned its statistics, so it may have other alerts.";
                alerts.push(Alert::new(Attention, "DedupHomeUnreachable", format!("The state of home {name} is unknown"), advice));
            }
            None => {
                let summary = format!("Home {name} has been unreachable from {} for {}", service.instance, elapsed_text(*since));
                alerts.push(Alert::new(Urgent, "DedupHomeUnreachable", summary, HOME_DOWN_EFFECT).with_notes(why.clone()));
            }
        }
    }
    if let Some(redis) = service.store.hot().map(HotTier::health).filter(|redis| !redis.up) {
        let summary = format!("Redis in {} has been unavailable for {}", service.region, elapsed_text(redis.since));
        alerts.push(Alert::new(Attention, "DedupRedisDown", summary, REDIS_DOWN_EFFECT).with_notes(redis.why));
    }
    for region in &deployment.regions {
        alerts.extend(silent_instances(region));
        alerts.extend(reported_outages(deployment, region));
    }
    alerts
}

fn possible_loss(home: &HomeHealth) -> Option<Alert> {
    let advice = "Check these keys in your application. Then acknowledge the loss with dedup recover.";
    let summary = format!("Home {} may have lost keys", home.name);
    Some(Alert::new(Urgent, "DedupPossibleLoss", summary, advice).with_notes([home.loss?.to_string()]))
}

fn home_alerts(home: &str, Snapshot { figures, server, .. }: &Snapshot) -> Vec<Alert> {
    let mut alerts = Vec::new();
    match &server.standbys {
        Standbys::NotUsed | Standbys::Connected => {}
        Standbys::Disconnected(names) => {
            let summary = format!("Home {home} has lost a synchronous standby: {}", names.join(", "));
            alerts.push(Alert::new(Attention, "DedupStandbysLost", summary, "The home stops serving requests once too few are left."));
        }
        Standbys::Removed { ms_ago } => {
            let summary = format!("Home {home} has had no synchronous standby for {}", duration_text(*ms_ago));
            alerts.push(Alert::new(Urgent, "DedupStandbysLost", summary, "A failover would lose keys, whose work could then run twice."));
        }
    }
    if let WalArchive::Failing(failure) = server.wal_archive {
        let (summary, advice) =
            (format!("The WAL archive of home {home} is failing"), "A restore would lose recent keys, and the WAL fills the disk.");
        alerts.push(Alert::new(Attention, "DedupWalArchiveFailing", summary, advice).with_notes([failure.to_string()]));
    }
    if !server.has_janitor {
        let advice = "Verdicts are still correct, but no old key is archived or removed. Start dedup janitor.";
        alerts.push(Alert::new(Maintenance, "DedupRotationLate", format!("No janitor is running for home {home}"), advice));
    }
    if figures.layout_wait_ms > BLOCKED_MS_MAX {
        let summary = format!("A transaction has been blocking the janitor of home {home} for {}", duration_text(figures.layout_wait_ms));
        alerts.push(Alert::new(Maintenance, "DedupLayoutWaits", summary, "Old keys are not archived or removed. Claims are not affected."));
    }
    for failure in &figures.failing_tasks {
        let summary =
            format!("The janitor's task {} in home {home} has been failing for {}", failure.task, duration_text(failure.failing_ms));
        let advice = "Fix the cause that the error names. The janitor retries the task, and its other tasks keep running.";
        alerts.push(Alert::new(Maintenance, "DedupJanitorTaskFailing", summary, advice).with_notes([failure.error.clone()]));
    }
    alerts
}

/// Returns the alert about instances that have stopped reporting without a clean shutdown.
fn silent_instances(region: &Region<'_>) -> Option<Alert> {
    let (severity, summary) = match region.silent_instances.len() {
        _ if region.unknown == Some(UnknownReason::NoInstanceReports) => (Urgent, format!("No instance in {} is reporting", region.name)),
        0 => return None,
        count => (Attention, format!("{} in {} stopped reporting", pluralize(count, "instance"), region.name)),
    };
    let notes = region.silent_instances.iter().map(|(name, overdue_ms)| format!("{name}, overdue for {}", duration_text(*overdue_ms)));
    let advice = "An instance reports unless it is down or cannot reach its region's home. Its latest requests are not counted.";
    Some(Alert::new(severity, "DedupInstanceDown", summary, advice).with_notes(notes))
}

/// Returns the outages of Redis or a home that a region's other instances report, unless this instance sees them too.
fn reported_outages(deployment: &Deployment<'_>, region: &Region<'_>) -> Vec<Alert> {
    let (service, name, mut alerts) = (deployment.service, region.name, Vec::new());
    let is_own = name == service.region;
    let others = || region.instances.iter().filter(|other| !is_own || other.instance != service.instance);
    let has_own_alert = is_own && service.store.hot().is_some_and(|redis| !redis.health().up);
    if let Some(since) = others().filter(|other| other.redis_down && !has_own_alert).map(|other| other.redis_since).min() {
        alerts.push(Alert::new(
            Attention,
            "DedupRedisDown",
            format!("Redis in {name} is unavailable{}", since_text(since)),
            REDIS_DOWN_EFFECT,
        ));
    }
    for home in deployment.homes.iter().filter(|home| home.health.up).map(|home| &home.health.name) {
        let reporters = others().filter(|other| other.unreachable_homes.contains(home));
        if let Some(since) = reporters.map(|other| other.unreachable_since.get(home).copied()).min() {
            let summary = format!("Home {home} is unreachable from {name}{}", since_text(since));
            alerts.push(Alert::new(Urgent, "DedupHomeUnreachable", summary, HOME_DOWN_EFFECT));
        }
    }
    alerts
}
