//! What nobody looks into any more is removed: tables of segments that are cold or gone, blocks of dead archives, filters without a place.

use std::time::Instant;

use uuid::Uuid;

use super::{Janitor, JanitorError, JanitorSettings, Round};
use crate::postgres::is_lock_timeout;

/// Blocks removed in one transaction: 16 MB.
const BLOCKS: i64 = 2_000;
/// Records whose texts are removed in one transaction.
const TEXTS: i64 = 2_000;
/// Tombstones, entries of the forget log and the like that are moved or removed in one transaction.
const SMALL_ROWS: i32 = 2_000;
/// Such transactions in one round.
const STEPS: usize = 50;
/// Results moved or emptied in one transaction.
const RESULTS: i32 = 500;
/// Entities removed in one transaction, each with up to 256 events.
const ENTITIES: i32 = 500;
/// A detach waits for readers of the table, in whose way it then is; so it gives up soon and comes back.
const DETACH_TIMEOUT: &str = "200ms";

impl Janitor {
    /// Segments whose tables nobody looks into. Results lie where they were completed, which is never before their record's own segment; so
    /// only those before every segment that still counts.
    pub(super) async fn leftover_partitions(&self) -> Result<Vec<i32>, JanitorError> {
        let rows = self
            .client
            .query(
                "SELECT segment_id FROM dedup.segments s WHERE state IN ('cold', 'dropped') AND parted AND settled \
                   AND NOT EXISTS (SELECT 1 FROM dedup.segments o WHERE o.segment_id < s.segment_id AND o.state IN ('open', 'next', 'sealed', 'frozen')) \
                 ORDER BY 1 /* dedup: leftover tables */",
                &[],
            )
            .await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    /// A detach that was begun and not ended, by a timeout or a crash, must be ended before another can begin.
    pub(super) async fn detach_pending(&mut self, round: &mut Round) -> Result<(), JanitorError> {
        let rows = self
            .client
            .query(
                "SELECT p.relname, c.relname FROM pg_inherits i JOIN pg_class p ON p.oid = i.inhparent JOIN pg_class c ON c.oid = i.inhrelid \
                 WHERE i.inhdetachpending AND i.inhparent IN ('dedup.claims'::regclass, 'dedup.results'::regclass) /* dedup: pending detach */",
                &[],
            )
            .await?;
        for row in &rows {
            let (parent, child): (String, String) = (row.get(0), row.get(1));
            let sql = format!("ALTER TABLE dedup.{parent} DETACH PARTITION dedup.{child} FINALIZE");
            if self.patiently(&sql, round).await? {
                round.deeds.push(format!("finished detaching partition {child}"));
            }
        }
        Ok(())
    }

    /// Runs a statement that may have to wait for somebody; `false`: it did not wait that long.
    async fn patiently(&mut self, sql: &str, round: &mut Round) -> Result<bool, JanitorError> {
        self.space_attempts().await;
        self.client.batch_execute(&format!("SET lock_timeout = '{DETACH_TIMEOUT}'")).await?;
        let done = self.client.batch_execute(sql).await;
        self.client.batch_execute("SET lock_timeout = 0").await?;
        let is_done = round.unless_locked(done)?.is_some();
        if !is_done {
            self.last_attempt = Some(Instant::now());
        }
        Ok(is_done)
    }

    pub(super) async fn sweep(&mut self, round: &mut Round) -> Result<(), JanitorError> {
        for segment in self.leftover_partitions().await? {
            self.drop_segment_tables(segment, round).await?;
        }
        let purged = self.client.query_one("SELECT dedup.purge_results_v1($1) /* dedup: purge results */", &[&RESULTS]).await;
        let purged: i32 = round.unless_locked(purged)?.map_or(0, |row| row.get(0));
        if purged > 0 {
            round.deeds.push(format!("purged {purged} expired results"));
        }
        self.sweep_archives(round).await?;
        self.sweep_filters().await?;
        self.sweep_small().await?;
        self.sweep_entities(round).await?;
        let gave_up = "WITH old AS (DELETE FROM dedup.imports WHERE touched_ms < dedup.now_ms() - 604800000 RETURNING number), \
                       rows AS (DELETE FROM dedup.import_rows r USING old o WHERE r.import = o.number) SELECT count(*) FROM old /* dedup: sweep imports */";
        if self.client.query_one(gave_up, &[]).await?.get::<_, i64>(0) > 0 {
            round.deeds.push("discarded an abandoned import".into());
        }
        self.client.batch_execute("SELECT dedup.drop_unused_staging_v1() /* dedup: import */").await?;
        let cancelled = self.client.query_one("SELECT dedup.sweep_moves_v1() /* dedup: sweep moves */", &[]).await;
        if round.unless_locked(cancelled)?.is_some_and(|row| row.get(0)) {
            round.deeds.push("cancelled an abandoned `dedup reshard`".into());
        }
        // The newest stay, so that no number is given twice.
        self.client
            .execute(
                "DELETE FROM dedup.segments s WHERE state = 'dropped' AND NOT parted AND segment_id < (SELECT current_segment FROM dedup.layout) /* dedup: sweep segments */",
                &[],
            )
            .await?;
        Ok(())
    }

    /// Drops each of a segment's tables that is not in use. A later round drops the rest.
    async fn drop_segment_tables(&mut self, segment: i32, round: &mut Round) -> Result<(), JanitorError> {
        let carried = self.carry_results(segment, round).await?;
        let claims_dropped = self.detach("claims", segment, round).await?
            && self.sweep_texts(segment).await?
            && self.drop_table("claims", segment, round).await?;
        let results_dropped =
            carried && self.detach("results", segment, round).await? && self.drop_table("results", segment, round).await?;
        if results_dropped && claims_dropped {
            let sql = "UPDATE dedup.segments SET parted = false WHERE segment_id = $1 AND parted /* dedup: dropped */";
            self.client.execute(sql, &[&segment]).await?;
            round.deeds.push(format!("dropped the tables of segment {segment}"));
        } else {
            round.postponed = true;
        }
        Ok(())
    }

    /// Moves results that outlive their segment to the open one. Returns whether all have moved.
    async fn carry_results(&self, segment: i32, round: &mut Round) -> Result<bool, JanitorError> {
        loop {
            let sql = "SELECT dedup.carry_results_v1($1, $2) /* dedup: carry results */";
            let moved = self.client.query_one(sql, &[&segment, &RESULTS]).await;
            let Some(moved) = round.unless_locked(moved)? else { return Ok(false) };
            (self.reached)("results.carried");
            if moved.get::<_, i32>(0) < RESULTS {
                return Ok(true);
            }
        }
    }

    /// Detaches a segment's partition of `table`. Returns whether it is detached now.
    async fn detach(&mut self, table: &str, segment: i32, round: &mut Round) -> Result<bool, JanitorError> {
        let sql = "SELECT bool_or(inhrelid = to_regclass($2)) IS TRUE, bool_or(inhdetachpending) IS TRUE \
                   FROM pg_inherits WHERE inhparent = to_regclass($1) /* dedup: attached */";
        let row = self.client.query_one(sql, &[&format!("dedup.{table}"), &format!("dedup.{table}_s{segment}")]).await?;
        let (is_attached, has_pending_detach): (bool, bool) = (row.get(0), row.get(1));
        (self.reached)("detach.before");
        if is_attached {
            // Postgres allows one pending detach per table, which `detach_pending` retries in every round.
            if has_pending_detach {
                return Ok(false);
            }
            if !self.patiently(&format!("ALTER TABLE dedup.{table} DETACH PARTITION dedup.{table}_s{segment} CONCURRENTLY"), round).await? {
                round.deeds.push(format!("postponed detaching partition {table}_s{segment}: it is still in use"));
                return Ok(false);
            }
        }
        (self.reached)("detach.done");
        Ok(true)
    }

    async fn drop_table(&mut self, table: &str, segment: i32, round: &mut Round) -> Result<bool, JanitorError> {
        let is_dropped = self.patiently(&format!("DROP TABLE IF EXISTS dedup.{table}_s{segment}"), round).await?;
        if is_dropped {
            (self.reached)("drop.done");
        }
        Ok(is_dropped)
    }

    /// Texts of records that end here go with them, some at a time, without waiting for anybody; those of archived records stay if the topic keeps
    /// its keys. `false`: somebody holds one.
    async fn sweep_texts(&mut self, segment: i32) -> Result<bool, JanitorError> {
        let table = format!("dedup.claims_s{segment}");
        if !self.client.query_one("SELECT to_regclass($1) IS NOT NULL /* dedup: still there */", &[&table]).await?.get::<_, bool>(0) {
            return Ok(true);
        }
        let sql = format!(
            "WITH page AS MATERIALIZED (SELECT c.digest, c.fence, NOT dedup.is_done(c.meta) OR dedup.t_out(s.origin_ms, c.expires) <= dedup.now_ms() AS over \
                 FROM {table} c JOIN dedup.segments s ON s.segment_id = {segment} WHERE c.digest > $1 ORDER BY c.digest LIMIT $2), \
               meant AS (SELECT t.digest, t.fence FROM page p JOIN dedup.claim_texts t ON t.digest = p.digest AND t.fence = p.fence WHERE p.over), \
               free AS (SELECT t.digest FROM dedup.claim_texts t WHERE (t.digest, t.fence) IN (SELECT m.digest, m.fence FROM meant m) FOR UPDATE SKIP LOCKED), \
               gone AS (DELETE FROM dedup.claim_texts t USING free f WHERE t.digest = f.digest) \
             SELECT (SELECT p.digest FROM page p ORDER BY p.digest DESC LIMIT 1), (SELECT count(*) FROM meant) - (SELECT count(*) FROM free) /* dedup: sweep texts */"
        );
        let (mut after, mut held) = (Uuid::nil(), 0);
        loop {
            let row = self.client.query_one(&sql, &[&after, &TEXTS]).await?;
            held += row.get::<_, i64>(1);
            match row.get(0) {
                Some(last) => after = last,
                None => return Ok(held == 0),
            }
        }
    }

    async fn sweep_archives(&mut self, round: &mut Round) -> Result<(), JanitorError> {
        // First nobody is sent there any more, not even by a filter that some instance still has.
        let sql = "UPDATE dedup.archives SET swept = true, settled = false, waits_for = NULL WHERE state = 'dead' AND settled AND NOT swept /* dedup: dead archives */";
        if self.client.execute(sql, &[]).await? > 0 {
            self.settle(round).await?;
        }
        let sql = "SELECT archive_id FROM dedup.archives WHERE state = 'dead' AND swept AND settled ORDER BY 1 /* dedup: dead archives */";
        let dead = self.client.query(sql, &[]).await?;
        for row in &dead {
            let archive: i32 = row.get(0);
            loop {
                let gone = self
                    .client
                    .execute(
                        "DELETE FROM dedup.blocks WHERE archive_id = $1 AND first IN (SELECT first FROM dedup.blocks WHERE archive_id = $1 ORDER BY first LIMIT $2) /* dedup: sweep blocks */",
                        &[&archive, &BLOCKS],
                    )
                    .await?;
                (self.reached)("sweep.blocks");
                if gone == 0 {
                    break;
                }
            }
            let sql = "DELETE FROM dedup.tombstones WHERE place = -$1::int AND digest IN (SELECT digest FROM dedup.tombstones WHERE place = -$1::int LIMIT $2) /* dedup: sweep tombstones */";
            while self.client.execute(sql, &[&archive, &i64::from(SMALL_ROWS)]).await? > 0 {}
            self.client
                .execute("DELETE FROM dedup.archives WHERE archive_id = $1 AND state = 'dead' /* dedup: sweep archive */", &[&archive])
                .await?;
            round.deeds.push(format!("deleted the remaining data of archive {archive}"));
        }
        Ok(())
    }

    /// Tables of small rows that would only grow. (Whoever is in the way is not waited for: next time.)
    async fn sweep_small(&mut self) -> Result<(), JanitorError> {
        let JanitorSettings { forgets_ms, audit_ms, jobs_ms, .. } = self.settings;
        for _ in 0..STEPS {
            let moved = self.client.query_one("SELECT dedup.move_tombstones_v1($1) /* dedup: tombstones */", &[&SMALL_ROWS]).await;
            let trimmed = "SELECT dedup.trim_v1($1, $2, $3, $4) /* dedup: trim */";
            let trimmed = self.client.query_one(trimmed, &[&forgets_ms, &audit_ms, &jobs_ms, &SMALL_ROWS]).await;
            let mut rows = 0;
            let used = self.client.query_one("SELECT dedup.sweep_topic_use_v1($1) /* dedup: sweep topic use */", &[&SMALL_ROWS]).await;
            let decisions = self.client.query_one("SELECT dedup.sweep_decisions_v1($1) /* dedup: sweep decisions */", &[&SMALL_ROWS]).await;
            let reviewed = self.client.query_one("SELECT dedup.review_entities_v1($1) /* dedup: review entities */", &[&SMALL_ROWS]).await;
            let marks = self.client.query_one("SELECT dedup.trim_imported_v1($1) /* dedup: trim imports */", &[&SMALL_ROWS]).await;
            for done in [moved, trimmed, used, decisions, reviewed, marks] {
                match done {
                    Ok(row) => rows += row.get::<_, i32>(0),
                    Err(error) if is_lock_timeout(&error) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            (self.reached)("small.swept");
            if rows < SMALL_ROWS {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Entities of state machines that have been final for long enough.
    async fn sweep_entities(&self, round: &mut Round) -> Result<(), JanitorError> {
        let mut all = 0;
        for _ in 0..STEPS {
            let sql = "SELECT dedup.sweep_entities_v1($1) /* dedup: sweep entities */";
            let gone: i32 = self.client.query_one(sql, &[&ENTITIES]).await?.get(0);
            (self.reached)("entities.swept");
            all += gone;
            if gone < ENTITIES {
                break;
            }
        }
        if all > 0 {
            round.deeds.push(format!("deleted {all} entities that were in a final state for longer than keep_final_ms"));
        }
        Ok(())
    }

    async fn sweep_filters(&mut self) -> Result<(), JanitorError> {
        const PLACELESS: &str = "NOT EXISTS (SELECT 1 FROM dedup.segments s WHERE s.filter_id = f.filter_id AND s.state IN ('sealed', 'frozen')) \
             AND NOT EXISTS (SELECT 1 FROM dedup.archives a WHERE a.filter_id = f.filter_id AND a.state IN ('built', 'live'))";
        let tx = self.client.transaction().await?;
        tx.execute(&format!("DELETE FROM dedup.filter_chunks c USING dedup.filters f WHERE c.filter_id = f.filter_id AND {PLACELESS} /* dedup: sweep filters */"), &[])
            .await?;
        tx.execute(&format!("DELETE FROM dedup.filters f WHERE {PLACELESS} /* dedup: sweep filters */"), &[]).await?;
        tx.commit().await?;
        Ok(())
    }
}
