//! Loads the Bloom filters of a home's sealed segments (partitions that get no new keys) and archives, in the background.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use dedup_core::{Filter, FilterHead, FilterLoad};
use tokio::sync::Notify;
use tokio_postgres::{Client, Row};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::filter_set::FilterSet;
use super::{Home, Homes};
use crate::postgres::calls::from_row;
use crate::postgres::{Cause, TIMED_OUT, connect_once};
use crate::tools::chain::chain;
use crate::tools::watched;

/// The pause before a failed load is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The limit for reading the list or one chunk.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Filters {
    loaded: ArcSwap<FilterSet>,
    /// The home's counter of changes to its segments, archives and filters, or -1 before its first heartbeat.
    change: AtomicI64,
    /// Wakes the loader, which all homes share.
    changed: Arc<Notify>,
}

impl Filters {
    pub fn new(changed: Arc<Notify>) -> Self {
        Self { loaded: ArcSwap::default(), change: AtomicI64::new(-1), changed }
    }

    pub fn loaded(&self) -> Arc<FilterSet> {
        self.loaded.load_full()
    }

    /// Wakes the loader if the home's change counter differs from the last one.
    pub fn observe(&self, change: i64) {
        if self.change.swap(change, Ordering::AcqRel) != change {
            self.changed.notify_one();
        }
    }
}

/// An entry in a home's list of filters.
#[derive(Debug, Clone)]
struct FilterRow {
    filter_id: Uuid,
    /// A segment's id, or an archive's negated id.
    location: i32,
    bytes: u64,
    chunks: i32,
    head: Vec<u8>,
}

/// A home's list of filters, as of one value of its change counter.
struct FilterList {
    change: i64,
    rows: Vec<FilterRow>,
    /// All chosen filters are loaded.
    complete: bool,
}

/// Keeps the filters of all homes loaded, within `budget` bytes. If they do not all fit, it prefers those of this region's homes, and then
/// the smaller ones.
pub async fn run(homes: Homes, budget: u64, stop: CancellationToken) {
    if budget == 0 {
        return;
    }
    let mut listed: Vec<Option<FilterList>> = homes.iter().map(|_| None).collect();
    loop {
        watched::failpoint("filters");
        for (home, listed) in homes.iter().zip(&mut listed) {
            let change = home.filters.change.load(Ordering::Acquire);
            // A damaged filter may have been replaced, so each retry reads the list again.
            if change >= 0 && listed.as_ref().is_none_or(|l| l.change != change || !l.complete) {
                match within(list(home)).await {
                    Ok(rows) => *listed = Some(FilterList { change, rows, complete: false }),
                    Err(why) => tracing::debug!(home = %home.spec.name, why = chain(&why), "failed to list filters"),
                }
            }
        }
        let chosen = choose(homes.iter().as_slice(), &listed, &homes.region, budget);
        // All homes share the budget, so all release their filters before any loads one.
        homes.iter().zip(&chosen).for_each(|(home, chosen)| release_others(home, chosen));
        for ((home, listed), chosen) in homes.iter().zip(&mut listed).zip(chosen) {
            if let Some(listed) = listed {
                listed.complete = load(home, &chosen).await;
            }
        }
        let behind = homes
            .iter()
            .zip(&listed)
            .any(|(home, l)| l.as_ref().is_none_or(|l| !l.complete || l.change != home.filters.change.load(Ordering::Acquire)));
        tokio::select! {
            () = homes.segments_changed.notified() => {}
            () = tokio::time::sleep(RETRY_PAUSE), if behind => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Chooses the filters to load, by home.
fn choose(homes: &[Arc<Home>], listed: &[Option<FilterList>], region: &str, budget: u64) -> Vec<Vec<FilterRow>> {
    let all = listed.iter().enumerate().flat_map(|(h, l)| l.iter().flat_map(move |l| l.rows.iter().map(move |row| (h, row))));
    let mut all: Vec<(usize, &FilterRow)> = all.collect();
    all.sort_by_key(|(h, row)| (homes[*h].spec.region != region, row.bytes));
    let mut chosen = vec![Vec::new(); homes.len()];
    let mut left = budget;
    for (h, row) in all {
        if let Some(rest) = left.checked_sub(row.bytes) {
            left = rest;
            chosen[h].push(row.clone());
        }
    }
    chosen
}

async fn within<T>(call: impl Future<Output = Result<T, Cause>>) -> Result<T, Cause> {
    tokio::time::timeout(CALL_TIMEOUT, call).await.unwrap_or_else(|_| Err(TIMED_OUT.into()))
}

async fn list(home: &Home) -> Result<Vec<FilterRow>, Cause> {
    let client = connect_once(&home.link.target).await?;
    Ok(call_filters(&client).await?)
}

/// Returns the chosen filters that are loaded.
fn loaded(home: &Home, chosen: &[FilterRow]) -> Vec<Arc<Filter>> {
    let set = home.filters.loaded();
    chosen.iter().filter_map(|row| set.get(row.filter_id).cloned()).collect()
}

/// Drops the filters that are not chosen. Their memory is freed when the calls in flight have ended.
fn release_others(home: &Home, chosen: &[FilterRow]) {
    let kept = loaded(home, chosen);
    if kept.len() < home.filters.loaded().size().0 {
        home.filters.loaded.store(Arc::new(FilterSet::new(kept)));
    }
}

/// Loads the chosen filters that are missing. Returns whether all are loaded now.
async fn load(home: &Home, chosen: &[FilterRow]) -> bool {
    let mut kept = loaded(home, chosen);
    let mut complete = true;
    for row in chosen.iter().filter(|row| !home.filters.loaded().has(row.filter_id)) {
        match load_one(home, row).await {
            Ok(filter) => {
                tracing::debug!(home = %home.spec.name, location = row.location, bytes = row.bytes, "filter loaded");
                kept.push(Arc::new(filter));
                home.filters.loaded.store(Arc::new(FilterSet::new(kept.clone())));
            }
            Err(why) => {
                complete = false;
                home.metrics.filter_refused();
                tracing::warn!(
                    home = %home.spec.name, location = row.location, why = chain(&why),
                    "failed to load filter; its keys are looked up in Postgres"
                );
            }
        }
    }
    complete
}

async fn load_one(home: &Home, row: &FilterRow) -> Result<Filter, Cause> {
    let server = home.server.verified().ok_or("not connected to the home yet")?;
    let mut load = FilterLoad::begin(&row.head)?;
    let FilterHead { filter_id, home_id, secret_id, location, .. } = *load.head();
    if (filter_id, location, load.head().body_bytes()) != (row.filter_id, row.location, row.bytes) {
        return Err("filter header does not match its segment or archive".into());
    }
    if home_id != server.first_home_id || server.identity.secret_id != secret_id {
        return Err("filter belongs to a different home".into());
    }
    let client = connect_once(&home.link.target).await?;
    for n in 0..row.chunks {
        let chunk = within(async { Ok(call_filter_chunk(&client, row.filter_id, n).await?) }).await?;
        let chunk = chunk.ok_or("a filter chunk is missing")?;
        // Hashing megabytes would block a thread that serves requests.
        let pushed = tokio::task::spawn_blocking(move || load.push(&chunk).map(|()| load));
        load = pushed.await.map_err(|_| "failed to compute the filter checksum")??;
    }
    Ok(load.finish()?)
}

/// Lists the filters that lookups use.
async fn call_filters(client: &Client) -> Result<Vec<FilterRow>, tokio_postgres::Error> {
    let rows = client.query("SELECT filter_id, place, bytes, chunks, head FROM dedup.filters_v1() /* dedup: filters */", &[]).await?;
    let read = |row: &Row| {
        Ok(from_row!(row, FilterRow {
            filter_id, chunks, head;
            location: row.try_get("place")?,
            bytes: row.try_get::<_, i64>("bytes")?.unsigned_abs()
        }))
    };
    rows.iter().map(read).collect()
}

/// Reads one chunk of a filter. Returns `None` if it does not exist.
async fn call_filter_chunk(client: &Client, filter: Uuid, n: i32) -> Result<Option<Vec<u8>>, tokio_postgres::Error> {
    client.query_one("SELECT dedup.filter_chunk_v1($1, $2) /* dedup: filter chunk */", &[&filter, &n]).await?.try_get(0)
}
