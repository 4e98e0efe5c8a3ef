//! Delivers a fallback home's journal to the keys' own home (`key_home`). The journal lists the grants (`first` verdicts) that the fallback
//! home made in that home's place.
//!
//! Every instance of the region tries, and the fallback home gives the turn to one at a time. An entry is resent until it is acknowledged,
//! and the key's home recognises one that it already has.

use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use tokio::sync::Mutex;
use tokio_postgres::Row;
use uuid::Uuid;

use super::{FallbackPair, FallbackPhase, STABLE};
use crate::home::link::Lane;
use crate::home::{Home, Homes};
use crate::postgres::calls::{array, one, scalar};
use crate::rejection::Rejection;

/// A page takes the key's home about 100 ms.
const PAGE_ENTRIES: i32 = 2_000;
/// Concurrent pages hide the latency to a distant home. But if the connection fails, the claims in them cannot finish until it recovers.
const PAGES_IN_FLIGHT: usize = 4;
/// After this time, the other journals get their turn.
const ROUND: Duration = Duration::from_secs(5);
/// Less than the 10 s for which a process keeps its turn.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
const WATERMARK_TIMEOUT: Duration = Duration::from_secs(5);

/// A journal entry. Only the two homes read its contents; `functions/fallback/entries.sql` defines its states.
struct Entry {
    id: i64,
    json: String,
}

impl FallbackPair<'_> {
    /// Ends the outage and delivers entries for one round.
    pub(super) async fn deliver(&self, process_id: Uuid) {
        let Self { fallbacks, fallback, key_home, state } = self;
        if !key_home.health.has_been_up_for(STABLE) || fallback.rejection().is_some() {
            return;
        }
        let can_deliver = match state.phase {
            FallbackPhase::Idle => false,
            FallbackPhase::Outage => fallbacks.set_outage(fallback, key_home, state.version, false, call_deadline()).await.is_ok(),
            FallbackPhase::Delivering => true,
        };
        // First delete the keys that operators have deleted in the key's home. A key that was granted here after its deletion must stay.
        // Archived records have no exact time to show that, but their journal entries do, and delivery removes those.
        if !can_deliver || !self.apply_forgets().await.is_none_or(|progress| progress.is_complete) {
            return;
        }
        let (last_id, until) = (Mutex::new(0), Instant::now() + ROUND);
        let pages = |_| async { while Instant::now() < until && self.deliver_page(process_id, &last_id).await == Ok(true) {} };
        join_all((0..PAGES_IN_FLIGHT).map(pages)).await;
        fallback.health.heartbeat_now.notify_one();
    }

    /// Delivers the entries after `last_id`. Returns whether another page is likely. Entries of locked keys wait for the next round.
    async fn deliver_page(&self, process_id: Uuid, last_id: &Mutex<i64>) -> Result<bool, Rejection> {
        let mut after = last_id.lock().await;
        let entries = self.read_entries(process_id, *after).await?;
        let Some(last) = entries.last() else { return Ok(false) };
        *after = last.id;
        drop(after);
        let Some(reconciled) = self.reconcile(&entries).await? else { return Ok(false) };
        self.acknowledge(&reconciled).await?;
        self.key_home.metrics.reconciled(&self.state.key_home, reconciled.len());
        Ok(entries.len() > PAGE_ENTRIES as usize / 2)
    }

    /// Returns no entries if it is another process's turn.
    async fn read_entries(&self, process_id: Uuid, after: i64) -> Result<Vec<Entry>, Rejection> {
        let sql = "SELECT *, dedup.confirmed_v1() AS confirmed FROM dedup.journal_next_v1($1, $2, $3, $4, $5, $6) /* dedup: journal */";
        let read =
            |row: &Row| Ok(Some(array(row, "ids")?.into_iter().zip(array(row, "entries")?).map(|(id, json)| Entry { id, json }).collect()));
        self.fallback.query_one(Lane::Bulk, call_deadline(), sql, &[&self.state.key_home, &process_id, &PAGE_ENTRIES, &after], read).await
    }

    /// Returns the ids of the entries that the key's home has now, or `None` if it cannot take any yet.
    async fn reconcile(&self, entries: &[Entry]) -> Result<Option<Vec<i64>>, Rejection> {
        let sql = "SELECT *, dedup.confirmed_v1() AS confirmed FROM dedup.take_in_v1($1, $2, $3, $4) /* dedup: take in */";
        let json: Vec<&str> = entries.iter().map(|entry| entry.json.as_str()).collect();
        let id = |position: i32| Some(entries.get(usize::try_from(position - 1).ok()?)?.id);
        let read = |row: &Row| Ok(Some(row.try_get::<_, Option<Vec<i32>>>("done")?.map(|done| done.into_iter().filter_map(id).collect())));
        self.key_home.query_one(Lane::Bulk, call_deadline(), sql, &[&self.fallback.spec.name, &json], read).await
    }

    async fn acknowledge(&self, ids: &[i64]) -> Result<(), Rejection> {
        let sql = "SELECT dedup.journal_moved_v1($1, $2, $3, $4) = 'ok', dedup.confirmed_v1() AS confirmed /* dedup: journal moved */";
        let read = |row: &Row| Ok(row.try_get::<_, bool>(0)?.then_some(()));
        self.fallback.query_one(Lane::Bulk, call_deadline(), sql, &[&self.state.key_home, &ids], read).await
    }
}

fn call_deadline() -> Instant {
    Instant::now() + CALL_TIMEOUT
}

/// Stores a home's watermark: the time until which all other homes have delivered their grants to it. The home keeps its records that
/// expire after that time, because an undelivered entry may conflict with one.
pub async fn advance_watermark(homes: &Homes, home: &Home) -> Result<(), Rejection> {
    let deadline = Instant::now() + WATERMARK_TIMEOUT;
    let others = homes.iter().filter(|other| other.id != home.id).map(|other| delivered_until(other, &home.spec.name, deadline));
    let until_ms = try_join_all(others).await?.into_iter().min().unwrap_or(i64::MAX);
    let sql = "SELECT dedup.set_reconciled_v1($1) /* dedup: reconciled */";
    home.direct(deadline, async |client, _| one(client, sql, &[&until_ms]).await.map(drop)).await
}

async fn delivered_until(fallback: &Home, key_home: &str, deadline: Instant) -> Result<i64, Rejection> {
    let sql = "SELECT dedup.delivered_until_v1($1) /* dedup: delivered */";
    fallback.direct(deadline, async |client, _| scalar(client, sql, &[&key_home]).await).await
}
