//! Serves `GET /v1/stats`: the verdict counts of this instance, or of all regions.

use std::cmp::Reverse;
use std::time::Instant;

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::Verdict;
use dedup_runtime::config::Role;
use dedup_store::Statistic;
use futures_util::future::{join, join_all};

use super::ok;
use crate::auth::Caller;
use crate::http::problem::Problem;
use crate::http::query::{Params, parameter};
use crate::service::Service;
use crate::stats::history::{self, Points};
use crate::stats::regions::{Region, by_region};
use crate::stats::{DAY_MINUTES, READ_TIMEOUT};
use crate::wire::{GroupStats, RegionStats, StatsPoint, StatsResponse, TopicStats, time_text};

/// Get statistics
///
/// Returns verdict counts and the duplicate rate of checks and claims per topic and home region. With `period`, they cover all regions,
/// include SQL callers, and are also given per consumer group. Otherwise they cover this instance since it started.
#[utoipa::path(get, path = "/v1/stats", tag = "operators",
    params(
        ("period" = Option<String>, Query, description = "From `1m` to `24h`. The start is rounded down to a minute, or to a quarter hour \
            if the period exceeds an hour.", example = "24h"),
        ("topic" = Option<String>, Query, description = "Only this topic. Requires `period`.")),
    responses((status = 200, body = StatsResponse), (status = "4XX", description = "The request is invalid or not permitted.")))]
pub async fn stats(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let caller = service.caller(&request).await?;
    caller.needs(Role::Operate)?;
    let params = Params::read(&request, &["period", "topic"])?;
    let _permit = service.list_limit.acquire(&request, service.deadline_of(&request)?).await?;
    let body = match (parse_period(&params)?, params.get("topic")) {
        (None, None) => instance_stats(&service, &caller),
        (None, Some(_)) => return Err(parameter("topic", "requires the parameter period")),
        (Some(minutes), topic) => {
            let timeout = service.requested_timeout_of(&request)?.map_or(READ_TIMEOUT, |requested| requested.min(READ_TIMEOUT));
            deployment_stats(&service, service.visible_topics(&caller, topic)?.as_deref(), minutes, Instant::now() + timeout).await
        }
    };
    Ok(ok(&body))
}

/// Returns the parameter `period` in minutes.
pub fn parse_period(params: &Params) -> Result<Option<i32>, Problem> {
    let Some(text) = params.get("period") else { return Ok(None) };
    let in_unit = |(unit, minutes): (char, i32)| Some(i32::from(text.strip_suffix(unit)?.parse::<u16>().ok()?) * minutes);
    let minutes =
        [('m', 1), ('h', 60), ('d', DAY_MINUTES)].into_iter().find_map(in_unit).filter(|minutes| (1..=DAY_MINUTES).contains(minutes));
    minutes.map(Some).ok_or_else(|| parameter("period", "must be whole minutes or hours from 1m to 24h"))
}

fn instance_stats(service: &Service, caller: &Caller) -> StatsResponse {
    let tallies = service.decision_metrics.tallies().into_iter().filter(|(topic, ..)| caller.may_use(topic));
    StatsResponse {
        region: service.region.clone(),
        instance: service.instance.clone(),
        since_ms: u64::try_from(service.started.elapsed().as_millis()).unwrap_or(u64::MAX),
        regions: None,
        groups: None,
        stats: tallies.map(|(topic, home, counts)| TopicStats::new(None, topic.as_str(), &service.home_name(home), &counts)).collect(),
    }
}

/// Reads the past `minutes` from all homes, for the topics in `scope`. `None` means all topics.
async fn deployment_stats(service: &Service, scope: Option<&[String]>, minutes: i32, deadline: Instant) -> StatsResponse {
    service.recorder.flush().await;
    let (store, periods) = (&service.store, [minutes]);
    let homes = join_all(store.table().iter().map(|(id, _)| store.homes().stats(id, &periods, deadline)));
    let (homes, mut history) = join(homes, history::read(store, scope, None, minutes, deadline)).await;
    // A region's `series` has its counts by topic and home, and `sources` has the same counts by topic and consumer group.
    let unconfigured = store.homes().unconfigured();
    let mut regions: Vec<Region<'_, 1>> = by_region(service, homes.iter().map(|stats| stats.as_ref().ok()), scope);
    regions.extend(unconfigured.iter().map(|home| Region::unconfigured(home)));
    let stats = regions.iter().flat_map(|region| {
        let active = region.series.iter().filter(|(_, [counts])| counts.requests() > 0);
        active.map(|((topic, home), [counts])| TopicStats::new(Some(region.name), topic, home, counts))
    });
    let mut groups = Vec::new();
    for region in &regions {
        let active = region.sources.iter().filter(|(_, [counts])| counts.requests() > 0);
        groups.extend(active.map(|((topic, source), [counts])| GroupStats::new(region.name, topic, *source, counts)));
    }
    groups.sort_by_key(|group| Reverse(group.counts.duplicate));
    StatsResponse {
        region: service.region.clone(),
        instance: service.instance.clone(),
        since_ms: regions.iter().map(|region| region.periods_ms[0]).max().unwrap_or_default(),
        regions: Some(regions.iter().map(|region| region_body(region, history.regions.remove(region.name).flatten())).collect()),
        stats: stats.collect(),
        groups: Some(groups),
    }
}

/// Builds a region's totals. `region` has a single period, the requested one, at index 0.
fn region_body(region: &Region<'_, 1>, history: Option<Points>) -> RegionStats {
    let total = region.total(0);
    let point = |(start_ms, (first, duplicate))| StatsPoint { at: time_text(start_ms), first, duplicate };
    RegionStats {
        region: region.name.to_owned(),
        status: if region.unknown.is_some() { "unknown" } else { "ok" },
        reason: region.unknown.map(|reason| reason.to_string()),
        silent_instances: region.silent_instances.keys().map(|name| (*name).to_owned()).collect(),
        complete: region.unknown.is_none() && !region.has_gap(0),
        first: total.map(|total| total.of(Verdict::First)),
        duplicate: total.map(|total| total.of(Verdict::Duplicate)),
        undecided: total.map(|total| total[Statistic::Undecided]),
        duplicate_rate: total.and_then(|total| total.duplicate_rate()),
        history: history.map(|points| points.into_iter().map(point).collect()),
    }
}
