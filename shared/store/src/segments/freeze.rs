//! Sealed to frozen: everything that is not done is carried on first, so that nothing in the segment changes any more.

use uuid::Uuid;

use super::{Janitor, JanitorError, Round};

/// Records carried in one transaction.
const CARRY: usize = 200;
/// Records looked for at a time.
const LOOK: i64 = 10_000;
/// Looks before giving up until the next round.
const PASSES: usize = 20;

impl Janitor {
    /// The oldest sealed segment, if it is past the warm horizon and no older one is under way.
    pub(super) async fn freeze_due(&self) -> Result<Option<i32>, JanitorError> {
        let row = self
            .client
            .query_opt(
                "SELECT segment_id FROM dedup.segments s WHERE state = 'sealed' AND settled AND filter_id IS NOT NULL AND sealed_at_ms <= $2::bigint - $1::bigint \
                   AND NOT EXISTS (SELECT 1 FROM dedup.segments o WHERE o.segment_id < s.segment_id AND o.state IN ('sealed', 'frozen')) \
                   AND NOT dedup.is_moving_v1() \
                 ORDER BY segment_id LIMIT 1 /* dedup: freeze due */",
                &[&self.settings.warm_ms, &self.now_ms().await?],
            )
            .await?;
        Ok(row.map(|row| row.get(0)))
    }

    pub(super) async fn freeze(&mut self, round: &mut Round) -> Result<(), JanitorError> {
        let Some(segment) = self.freeze_due().await? else { return Ok(()) };
        let mut carried = 0_i64;
        for _ in 0..PASSES {
            // What is not done can only become less: nothing enters a sealed segment, and what is done stays done.
            let sql = format!("SELECT digest FROM dedup.claims_s{segment} WHERE NOT dedup.is_done(meta) LIMIT $1 /* dedup: not done */");
            let left: Vec<Uuid> = self.client.query(&sql, &[&LOOK]).await?.iter().map(|row| row.get(0)).collect();
            if left.is_empty() {
                (self.reached)("freeze.before");
                let done = self.change_layout("SELECT dedup.freeze_v1($1) /* dedup: freeze */", &[&segment], round).await?;
                (self.reached)("freeze.done");
                round.deeds.push(format!("freeze segment {segment} ({carried} unfinished records moved to the open segment): {done}"));
                return self.settle(round).await;
            }
            let mut moved = 0_i64;
            for some in left.chunks(CARRY) {
                let row =
                    self.client.query_one("SELECT carried FROM dedup.carry_v1($1, $2) /* dedup: carry */", &[&segment, &some]).await?;
                moved += i64::from(row.get::<_, i32>(0));
                (self.reached)("carry.batch");
            }
            carried += moved;
            if moved == 0 {
                break;
            }
        }
        round.postponed = true;
        round.deeds.push(format!("postponed freezing segment {segment}: records are locked; {carried} moved to the open segment"));
        Ok(())
    }
}
