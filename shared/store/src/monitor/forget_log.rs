//! Follows a home's forget log, evicts its keys from the caches, and reports the progress to the home.
//!
//! The log has a numbered entry for each key that was forgotten (deleted on request) and for each topic change. Positions in it are valid
//! for one incarnation of the home, which ends with a failover or restore. A forget request waits for the instances' reports in
//! `propagation.rs`.

use std::time::{Duration, Instant};

use dedup_core::Digest;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::Monitor;
use crate::home::DownReason;
use crate::home::forgets::{FORGETS_MAX, LogPosition};
use crate::postgres::Pulse;
use crate::postgres::calls::Argument;
use crate::tools::chain::chain;
use crate::tools::sabotage;

const PAGE_ENTRIES: i32 = 20_000;
/// With high latency, a larger page would block the connection for so long that `keep_confirmed` (`heartbeat.rs`) would renew too late.
const DISTANT_PAGE_ENTRIES: i32 = 2_000;
/// Well within the 10 s after which the home counts an instance as disconnected.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// This process's last report to the home.
pub struct Progress {
    position: LogPosition,
    failure: Option<String>,
    at: Instant,
}

impl Monitor {
    /// Reads one page, up to the end of the log that `pulse` (the last heartbeat) shows. Caches are not trusted until the whole log has
    /// been read once.
    pub(super) async fn read_forget_log(&self, client: &Client, pulse: &Pulse) -> Result<(), DownReason> {
        let (log, tiers) = (&self.home.forgets, &self.instance.tiers);
        log.follow(pulse.incarnation);
        if pulse.forget_pos <= log.position() && log.is_loaded() {
            return Ok(());
        }
        let keep_ms = i64::try_from(self.instance.keep_forgets.as_millis()).unwrap_or(i64::MAX / 4);
        let limit = if self.home.link.is_distant() { DISTANT_PAGE_ENTRIES } else { PAGE_ENTRIES };
        let entries = self.bulk_call(call_forgets(client, log.position(), pulse.home_ms - keep_ms, limit)).await?;
        let last = entries.last().map_or(0, |(pos, _)| *pos);
        let is_complete = entries.len() < limit as usize || last >= pulse.forget_pos;
        // Advance no further than `pulse.forget_pos`. A later entry may be a topic change that this instance has not loaded yet.
        log.extend(&entries, if is_complete { pulse.forget_pos } else { last }, is_complete, pulse.home_ms, keep_ms);
        if !is_complete {
            self.home.health.heartbeat_now.notify_one();
        }
        if entries.is_empty() || sabotage::injects_bug("back-fill-after-forget") {
            return Ok(());
        }
        entries.iter().for_each(|(_, digest)| tiers.local.forget(digest));
        self.instance.fallbacks.notify_forgets();
        if let Some(hot) = &tiers.hot {
            hot.forget(entries.iter().map(|(_, digest)| *digest).collect()).await;
        }
        Ok(())
    }

    /// Reports the position in the log, the shards that this instance will use after `dedup reshard`, and why its requests fail. If the
    /// report is lost, forget requests return `pending`.
    pub(super) async fn report_progress(&self, client: &Client, reported: &mut Option<Progress>) {
        let (home, instance, homes) = (&self.home, &self.instance, &self.instance.tiers.homes);
        // This region's fallback home (`fallback/mod.rs`) may also store the key. Report the lower of its position and this instance's.
        let position = instance.fallbacks.followed_position(home).into_iter().fold(home.forgets.read(), Ord::min);
        let failure = home.health.persistent_failure().map(|(why, _)| why);
        if reported.as_ref().is_some_and(|last| last.position == position && last.failure == failure && last.at.elapsed() < REPORT_INTERVAL)
        {
            return;
        }
        let (region, planned_shards) = (&*homes.region, serde_json::json!(homes.table().planned_shards()).to_string());
        let arguments: [Argument<'_>; 7] = [
            (&instance.process, Type::UUID),
            (&instance.name, Type::TEXT),
            (&region, Type::TEXT),
            (&position.incarnation, Type::INT4),
            (&position.pos, Type::INT8),
            (&planned_shards, Type::TEXT),
            (&failure, Type::TEXT),
        ];
        match self
            .call(client.query_typed("SELECT dedup.feed_seen_v3($1, $2, $3, $4, $5, $6, $7) /* dedup: feed seen */", &arguments))
            .await
        {
            Ok(_) => *reported = Some(Progress { position, failure, at: Instant::now() }),
            Err(why) => tracing::debug!(home = %home.spec.name, why = chain(&why), "failed to report the forget log position"),
        }
    }

    /// Notifies the home that this process is shutting down, so that forgets no longer wait for its caches.
    pub(super) async fn deregister(&self, client: &Client) {
        let _ = client.query_typed("SELECT dedup.feed_gone_v1($1) /* dedup: feed gone */", &[(&self.instance.process, Type::UUID)]).await;
    }
}

/// Returns entries after a position that are no older than `since_ms`, and among the latest [`FORGETS_MAX`].
async fn call_forgets(client: &Client, after: i64, since_ms: i64, limit: i32) -> Result<Vec<(i64, Digest)>, tokio_postgres::Error> {
    let sql = "SELECT pos, digest FROM dedup.forgets_v1($1, $2, $3, $4) /* dedup: forget feed */";
    let arguments: [Argument<'_>; 4] = [(&after, Type::INT8), (&since_ms, Type::INT8), (&FORGETS_MAX, Type::INT8), (&limit, Type::INT4)];
    client.query_typed(sql, &arguments).await?.iter().map(|row| Ok((row.try_get(0)?, Digest(row.try_get(1)?)))).collect()
}
