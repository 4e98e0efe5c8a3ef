//! Renders the overview's table with the health of each region's instances, Redis, homes and janitors.
//!
//! Instances regularly report their health to their region's homes. A snapshot is one read of a home's status.

use dedup_store::{HomeHealth, HotTier, Standbys, WalArchive};
use maud::{Markup, html};

use super::{Deployment, Home, Region, Snapshot};
use crate::console::formatting::{duration_text, elapsed_text, since_text};
use crate::console::sanitize::sanitize;

/// The janitor is shown as blocked once an open transaction has delayed its changes to partitions and archives (`layout_wait_ms`) for this
/// long. Shorter waits are normal.
const BLOCKED_MS_MIN: i64 = 60_000;

pub fn render(deployment: &Deployment<'_>) -> Markup {
    let service = deployment.service;
    html! {
        section #components {
            h2 { "Components" }
            table.parts {
                @for region in &deployment.regions {
                    tbody {
                        (instances(region))
                        (redis(deployment, region))
                        @for home in deployment.homes.iter().filter(|home| service.store.table().get(home.id).region == region.name) {
                            (home_rows(home))
                        }
                    }
                }
            }
            p.hint {
                "A " b { "home" } " is the Postgres database that stores a region's keys. Its state here is as seen from " (service.instance) ". "
                "A " b { "janitor" } " is the process that archives and removes a home's old keys."
            }
        }
    }
}

/// Renders one component. `mark` is the CSS class of its badge, which is `good` only if the component is known to work.
fn row(name: &str, mark: &str, label: &str, detail: &str) -> Markup {
    html! { tr { th scope="row" { (name) } td { span.mark.(mark) { (label) } " " (sanitize(detail)) } } }
}

fn instances(region: &Region<'_>) -> Markup {
    let name = format!("Instances in {}", region.name);
    let (reporting, silent) = (region.instances.len(), region.silent_instances.len());
    match region.unknown {
        Some(reason) => row(&name, "none", "Unknown", &reason.to_string()),
        None if silent > 0 => row(&name, "bad", &format!("{reporting} of {}", reporting + silent), "are reporting"),
        None => row(&name, "good", &format!("{reporting} up"), ""),
    }
}

fn redis(deployment: &Deployment<'_>, region: &Region<'_>) -> Markup {
    let (service, name) = (deployment.service, format!("Redis in {}", region.name));
    let own = service.store.hot().map(HotTier::health).filter(|_| region.name == service.region);
    let reported_down = region.instances.iter().filter(|instance| instance.redis_down).map(|instance| instance.redis_since).min();
    match (own, reported_down) {
        (Some(own), _) if !own.up => {
            row(&name, "bad", "Down", &format!("for {}: {}", elapsed_text(own.since), own.why.unwrap_or_default()))
        }
        (_, Some(since)) => row(&name, "bad", "Down", since_text(since).trim_start_matches(", ")),
        (Some(_), _) => row(&name, "good", "Up", ""),
        _ if region.unknown.is_some() => row(&name, "none", "Unknown", ""),
        _ if region.instances.iter().any(|instance| instance.redis_since.is_some()) => row(&name, "good", "Up", ""),
        _ => row(&name, "none", "None reported", ""),
    }
}

fn home_rows(Home { health, snapshot, .. }: &Home) -> Markup {
    let HomeHealth { name, why, since, round_trip, .. } = health;
    let (title, age) = (format!("Home {name}"), elapsed_text(*since));
    let round_trip = round_trip.map(|time| format!("round trip {:.1} ms", time.as_secs_f64() * 1000.0)).unwrap_or_default();
    html! {
        @match why {
            _ if !health.tried => (row(&title, "none", "Unknown", "connecting")),
            Some(why) => (row(&title, "bad", "Down", &format!("for {age}: {why}"))),
            None => (row(&title, "good", "Up", &round_trip)),
        }
        @match snapshot {
            Some(snapshot) => { (janitor(&format!("Janitor of {name}"), snapshot)) (durability(name, snapshot)) }
            None => (row(&format!("Janitor of {name}"), "none", "Unknown", "")),
        }
    }
}

fn janitor(name: &str, Snapshot { figures, server, .. }: &Snapshot) -> Markup {
    // A rotation replaces the open segment, which is the Postgres partition that receives new keys.
    let rotated = format!("last rotation {} ago", duration_text(figures.open_segment_ms));
    let failing: Vec<&str> = figures.failing_tasks.iter().map(|failure| failure.task.as_str()).collect();
    if !server.has_janitor {
        row(name, "bad", "Not running", &rotated)
    } else if !failing.is_empty() {
        row(name, "bad", "Failing", &failing.join(", "))
    } else if figures.layout_wait_ms > BLOCKED_MS_MIN {
        row(name, "busy", "Blocked", &format!("by an open transaction, for {}", duration_text(figures.layout_wait_ms)))
    } else {
        row(name, "good", "Running", &rotated)
    }
}

/// Renders the standbys and the WAL archive, if the home uses them.
fn durability(home: &str, Snapshot { server, .. }: &Snapshot) -> Markup {
    let (standbys, archive) = (format!("Standbys of {home}"), format!("WAL archive of {home}"));
    html! {
        @match &server.standbys {
            Standbys::NotUsed => {}
            Standbys::Connected => (row(&standbys, "good", "Connected", "")),
            Standbys::Disconnected(names) => (row(&standbys, "bad", "Disconnected", &names.join(", "))),
            Standbys::Removed { ms_ago } => (row(&standbys, "bad", "None", &format!("for {}", duration_text(*ms_ago)))),
        }
        @match server.wal_archive {
            WalArchive::Off => {}
            WalArchive::Unknown => (row(&archive, "none", "Unknown", "the server hides its state")),
            WalArchive::Working => (row(&archive, "good", "Working", "")),
            WalArchive::Failing(failure) => (row(&archive, "bad", "Failing", &failure.to_string())),
        }
    }
}
