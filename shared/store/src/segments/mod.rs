//! The life of a home's segments: made ahead, rotated, filtered, frozen, archived, merged, dropped.
//!
//! Architecture invariant: all statements of a janitor run on the one connection that holds the leader lock, so a janitor that lost the
//! lead can change nothing. Each step is one transaction, or is repeated until it is done; a kill at any point leaves either the old state
//! or the new one. Nothing here decides a verdict: the state of a segment or archive alone says where the home looks.

mod archive;
mod builder;
mod class;
mod clock;
mod filter;
mod freeze;
mod idle;
mod jobs;
mod list;
mod merge;
mod pace;
mod rounding;
mod source;
mod sweep;

use std::time::{Duration, Instant};

pub use archive::Built;
pub use builder::{ArchiveBuilder, Plan};
pub use class::{CLASSES_MAX, Class};
pub use clock::ClockGuard;
pub use list::SegmentInfo;
pub use rounding::Rounding;
pub use source::{ArchiveReader, SortedKeys, Source};

use dedup_core::{BlockError, FilterError};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use uuid::Uuid;

use crate::postgres::{
    AdvisoryLock, ConnectError, HomeProblem, PgTarget, SCHEMA_VERSION, call_verify_schema, connect_once, is_lock_timeout, serves,
};

/// What a janitor is told.
#[derive(Debug, Clone)]
pub struct JanitorSettings {
    /// Age at which a segment is rotated, ms; windows' ends in the archive are rounded up to it.
    pub segment_ms: i64,
    /// Rows at which it is rotated before that (estimated from its size).
    pub segment_rows: i64,
    /// Segments made ahead.
    pub ahead: i64,
    /// How long after it was sealed a segment stays warm, ms.
    pub warm_ms: i64,
    /// False positives of filters.
    pub filter_fpr: f64,
    /// Memory for a filter under construction, bytes; a larger one is built in several passes.
    pub filter_build_bytes: u64,
    /// How long after its last window's end an archive is kept, ms.
    pub drop_margin_ms: i64,
    /// Between two attempts to change the layout.
    pub layout_pause: Duration,
    /// How long nothing is archived, merged or dropped after the home's clock was seen to step.
    pub clock_hold: Duration,
    /// What was seen of the home's clock: kept over all connections of a process.
    pub clock: ClockGuard,
    /// Sessions that changes of layout have been waiting for so long are ended, ms; 0: never.
    pub max_caller_ms: i64,
    /// How long an entry of the forget log is kept, ms: longer than any cached value lives.
    pub forgets_ms: i64,
    /// How long a line of the audit is kept, ms.
    pub audit_ms: i64,
    /// How long a job that is done is kept, ms.
    pub jobs_ms: i64,
    /// Other homes exist, so a grant of theirs may still conflict with a record that has expired here.
    pub has_other_homes: bool,
}

/// Why a janitor could not go on. What was begun is rolled back; the next round starts over.
#[derive(Debug, thiserror::Error)]
pub enum JanitorError {
    /// No connection.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A statement failed.
    #[error("SQL statement failed")]
    Postgres(#[from] tokio_postgres::Error),
    /// Not the home that the configuration names.
    #[error("{0}")]
    NotThisHome(String),
    /// The operation is not possible now. The text says what to do.
    #[error("{0}")]
    Refused(String),
    /// A block that was read is not what was written.
    #[error("failed to read a block of archive {archive}")]
    Block {
        /// Of which archive.
        archive: i32,
        /// Why.
        #[source]
        source: BlockError,
    },
    /// A filter that was read back is not what was written.
    #[error("failed to read back a newly written filter")]
    Filter(#[from] FilterError),
    /// What was built does not hold what it was built of.
    #[error("verification failed: {0}")]
    Verification(String),
}

/// A caller's transaction that is under way for longer postpones changes of layout, ms.
const LONG_MS: i32 = 1_000;
/// An empty segment is rotated at this age, before its times lose their millisecond precision.
const EMPTY_SEGMENT_MS: i64 = 10 * 86_400_000;

/// What a round did, for people.
#[derive(Debug, Default)]
pub struct Round {
    /// One line each.
    pub deeds: Vec<String>,
    /// A change of layout had to wait for somebody's open transaction.
    pub postponed: bool,
}

impl Round {
    /// Turns a lock timeout into `None`, so that it postpones one step instead of failing the round.
    fn unless_locked<T>(&mut self, result: Result<T, tokio_postgres::Error>) -> Result<Option<T>, JanitorError> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) if is_lock_timeout(&error) => {
                self.postponed = true;
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// The janitor of one home, connected.
pub struct Janitor {
    /// Its connection, which maintenance commands use too.
    pub client: Client,
    /// Its settings.
    pub settings: JanitorSettings,
    home_id: Uuid,
    secret_id: [u8; 8],
    last_attempt: Option<Instant>,
    /// Filters that `split_old_filter` does not try again.
    damaged_filters: Vec<Uuid>,
    idle_round: Option<idle::IdleRound>,
    /// Is called at each named step, so that tests can kill the process there.
    pub reached: fn(&'static str),
}

impl Janitor {
    /// Connects and checks that this is the home `name` of `region`. `reached` is told of each named point on the way; tests kill there.
    ///
    /// # Errors
    /// No connection, or another home.
    pub async fn connect(
        target: &PgTarget,
        name: &str,
        region: &str,
        settings: JanitorSettings,
        reached: fn(&'static str),
    ) -> Result<Self, JanitorError> {
        let client = connect_once(target).await?;
        let row = client.query_one("SELECT * FROM dedup.home_v1() /* dedup: janitor */", &[]).await?;
        let (found, found_region): (String, String) = (row.try_get("name")?, row.try_get("region")?);
        if found != name || found_region != region {
            return Err(JanitorError::NotThisHome(format!(
                "the database belongs to home {found:?} in region {found_region:?}, but the configuration expects {name:?} in {region:?}"
            )));
        }
        let schema: i32 = row.try_get("schema")?;
        if schema < SCHEMA_VERSION {
            return Err(JanitorError::NotThisHome(format!(
                "the database has schema version {schema}, but this binary requires {SCHEMA_VERSION}; run `dedup migrate`"
            )));
        }
        if !serves(schema, row.try_get("functions")?) {
            return Err(JanitorError::NotThisHome(HomeProblem::OtherFunctions.to_string()));
        }
        if row.try_get("in_recovery")? {
            return Err(JanitorError::NotThisHome("the database is a standby; connect to the primary".into()));
        }
        // What it asks goes over whole segments; one process of the home at a time is enough for that. It rests within transactions, longer than
        // a caller may be idle in one.
        let session = "SET max_parallel_workers_per_gather = 0; SET idle_in_transaction_session_timeout = '10min' /* dedup: janitor */";
        client.batch_execute(session).await?;
        let secret_id: Vec<u8> = row.try_get("secret_id")?;
        let secret_id = secret_id.try_into().map_err(|_| JanitorError::NotThisHome("the home's secret ID is not 8 bytes long".into()))?;
        let home_id = row.try_get("home_id")?;
        Ok(Self { client, settings, home_id, secret_id, idle_round: None, last_attempt: None, damaged_filters: Vec::new(), reached })
    }

    /// Whether this janitor leads, or does now. Several may run; the others wait.
    ///
    /// # Errors
    /// The connection failed.
    pub async fn lead(&self) -> Result<bool, JanitorError> {
        let sql = format!("SELECT pg_try_advisory_lock({}) /* dedup: janitor's lead */", AdvisoryLock::JanitorLeader);
        Ok(self.client.query_one(&sql, &[]).await?.get(0))
    }

    /// Names the secret that the home's digests are made with.
    pub fn secret_id(&self) -> [u8; 8] {
        self.secret_id
    }

    /// Does all that is due.
    ///
    /// # Errors
    /// The first failure; what was done before stays done.
    pub async fn round(&mut self) -> Result<Round, JanitorError> {
        self.verify_schema().await?;
        let mut round = Round::default();
        let Some(trusted_ms) = self.trusted_time(&mut round).await? else {
            self.prepare(&mut round).await?;
            return Ok(round);
        };
        let Some(idle_round) = self.begin_round(trusted_ms).await? else { return Ok(round) };
        self.reset_future_times(trusted_ms, &mut round).await?;
        self.detach_pending(&mut round).await?;
        self.prepare(&mut round).await?;
        if self.unsettled().await? > 0 {
            self.settle(&mut round).await?;
        }
        self.rotate(&mut round).await?;
        self.end_callers(&mut round).await?;
        self.build_filters(&mut round).await?;
        self.freeze(&mut round).await?;
        self.archive_frozen(&mut round).await?;
        self.merge(&mut round).await?;
        self.expire(&mut round).await?;
        self.split_old_filter(&mut round).await?;
        self.jobs(&mut round).await?;
        // What is above may have taken minutes.
        if self.trusted_time(&mut round).await?.is_some() {
            self.sweep(&mut round).await?;
        }
        self.idle_round = (round.deeds.is_empty() && !round.postponed).then_some(idle_round);
        Ok(round)
    }

    /// Fails if the schema is incomplete. Rows may then be missing, and triggers may not record a change of the layout.
    pub async fn verify_schema(&self) -> Result<(), JanitorError> {
        call_verify_schema(&self.client).await?.map_or(Ok(()), |why| Err(JanitorError::Refused(why)))
    }

    /// What a round would do now, without doing any of it.
    ///
    /// # Errors
    /// The connection failed.
    pub async fn plan(&self) -> Result<Vec<String>, JanitorError> {
        // Of one moment: a janitor at work goes from one step to the next meanwhile, and would be seen in none.
        self.client.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY /* dedup: plan */").await?;
        let plan = self.steps().await;
        self.client.batch_execute("ROLLBACK /* dedup: plan */").await?;
        plan
    }

    async fn steps(&self) -> Result<Vec<String>, JanitorError> {
        let mut plan = Vec::new();
        let missing = self.missing_ahead().await?;
        if missing > 0 {
            plan.push(format!("create {missing} segments in advance"));
        }
        if let Some(left_ms) = self.hold_left_ms().await? {
            plan.push(format!("wait {left_ms} ms after a clock jump or downtime (janitor.clock_hold_ms)"));
        }
        if self.rotation_begun().await? {
            plan.push("finish the segment rotation in progress".into());
        } else if let Some((segment, why)) = self.rotation_due().await? {
            plan.push(format!("rotate segment {segment}: {why}"));
        }
        let unsettled = self.unsettled().await?;
        if unsettled > 0 {
            plan.push(format!("wait for open transactions that block {unsettled} layout changes"));
        }
        plan.extend(self.unfiltered().await?.into_iter().map(|s| format!("build the filter of segment {s}")));
        if let Some(segment) = self.freeze_due().await? {
            plan.push(format!("move unfinished records out of segment {segment}, then freeze and archive it"));
        }
        plan.extend(self.frozen().await?.map(|s| format!("archive segment {s}")));
        if let Some(inputs) = self.merge_due().await? {
            plan.push(format!("merge archives {inputs:?}"));
        }
        plan.extend(self.past_archives().await?.into_iter().map(|a| format!("drop expired archive {a}")));
        plan.extend(self.leftover_partitions().await?.into_iter().map(|s| format!("detach and drop the tables of segment {s}")));
        let unfinished =
            "SELECT archive_id, state FROM dedup.archives WHERE state IN ('built', 'dead') ORDER BY 1 /* dedup: unfinished archives */";
        for row in &self.client.query(unfinished, &[]).await? {
            let (archive, state): (i32, String) = (row.get(0), row.get(1));
            plan.push(format!("{} archive {archive}", if state == "built" { "publish" } else { "delete the remaining data of" }));
        }
        Ok(plan)
    }

    /// Home time, but no step of it that was not looked at.
    pub async fn now_ms(&self) -> Result<i64, JanitorError> {
        let bound = self.settings.clock.at_most();
        Ok(self.client.query_one("SELECT least(dedup.now_ms(), $1) /* dedup: janitor */", &[&bound]).await?.get(0))
    }

    /// Records that expired by this home time may be dropped. Later ones may overlap a grant in an undelivered journal.
    ///
    /// # Errors
    /// The connection failed.
    pub async fn drop_horizon_ms(&self) -> Result<i64, JanitorError> {
        let now_ms = self.now_ms().await?;
        if !self.settings.has_other_homes {
            return Ok(now_ms);
        }
        Ok(self.client.query_one("SELECT least(dedup.reconciled_until_v1(), $1) /* dedup: janitor */", &[&now_ms]).await?.get(0))
    }

    /// The rounding for an archive that is built now.
    pub async fn rounding(&self) -> Result<Rounding, JanitorError> {
        let horizon_ms = self.drop_horizon_ms().await?;
        Ok(Rounding { horizon_ms, now_ms: self.now_ms().await?, base_ms: self.settings.segment_ms })
    }

    /// Attempts to change the layout are spaced, so that claims, which may have to wait for each, wait seldom.
    async fn space_attempts(&mut self) {
        if let Some(last) = self.last_attempt {
            tokio::time::sleep_until((last + self.settings.layout_pause).into()).await;
        }
    }

    /// One attempt to change the layout; its word for how it went.
    async fn change_layout(
        &mut self,
        sql: &str,
        params: &[&(dyn tokio_postgres::types::ToSql + Sync)],
        round: &mut Round,
    ) -> Result<String, JanitorError> {
        self.space_attempts().await;
        let done: String = self.client.query_one(sql, params).await?.get(0);
        self.last_attempt = Some(Instant::now());
        if matches!(done.as_str(), "held" | "busy") {
            round.postponed = true;
        }
        Ok(done)
    }

    async fn missing_ahead(&self) -> Result<i64, JanitorError> {
        let ready: i64 = self
            .client
            .query_one("SELECT count(*) FROM dedup.segments WHERE state = 'prepared' /* dedup: segments ahead */", &[])
            .await?
            .get(0);
        Ok(self.settings.ahead - ready)
    }

    async fn prepare(&mut self, round: &mut Round) -> Result<(), JanitorError> {
        for _ in 0..self.missing_ahead().await? {
            let id: i32 = self.client.query_one("SELECT dedup.prepare_segment_v1() /* dedup: prepare */", &[]).await?.get(0);
            (self.reached)("prepare.done");
            round.deeds.push(format!("created segment {id} in advance"));
        }
        Ok(())
    }

    /// The open segment, if it is old or large enough, and why. An empty one is left open while times in it are exact.
    async fn rotation_due(&self) -> Result<Option<(i32, &'static str)>, JanitorError> {
        let row = self
            .client
            .query_one(
                "SELECT s.segment_id, $1::bigint - s.opened_at_ms, pg_relation_size(to_regclass('dedup.claims_s' || s.segment_id)), \
                   s.origin_ms > dedup.now_ms() + 3600000 \
                 FROM dedup.layout l JOIN dedup.segments s ON s.segment_id = l.current_segment /* dedup: rotation due */",
                &[&self.now_ms().await?],
            )
            .await?;
        let (segment, age_ms, bytes): (i32, i64, i64) = (row.get(0), row.get(1), row.get(2));
        let rows = bytes / 8192 * 97;
        Ok(if rows >= self.settings.segment_rows {
            Some((segment, "size limit reached"))
        } else if age_ms >= self.settings.segment_ms && (bytes > 0 || age_ms >= EMPTY_SEGMENT_MS) {
            Some((segment, "age limit reached"))
        } else if row.get::<_, bool>(3) {
            // Times far from a segment's origin are rounded to seconds.
            Some((segment, "opened while the clock was ahead"))
        } else {
            None
        })
    }

    /// In two steps, between which all who know of one segment only have to end (`dedup.layout`); a rotation that was begun is gone on with.
    async fn rotate(&mut self, round: &mut Round) -> Result<(), JanitorError> {
        if !self.rotation_begun().await? {
            let Some((segment, why)) = self.rotation_due().await? else { return Ok(()) };
            let done = self.change_layout("SELECT dedup.rotate_begin_v1($1) /* dedup: rotate */", &[&LONG_MS], round).await?;
            (self.reached)("rotate.begun");
            if done != "begun" {
                round.deeds.push(format!("start rotation of segment {segment} ({why}): {done}"));
                return Ok(());
            }
        }
        self.settle(round).await?;
        let done = self.change_layout("SELECT dedup.rotate_end_v1() /* dedup: rotate */", &[], round).await?;
        (self.reached)("rotate.done");
        round.deeds.push(format!("finish rotation: {done}"));
        self.settle(round).await
    }

    /// Ends sessions that are waited for longer than the owner wants.
    async fn end_callers(&self, round: &mut Round) -> Result<(), JanitorError> {
        if self.settings.max_caller_ms == 0 {
            return Ok(());
        }
        let sql = "SELECT dedup.end_callers_v1($1) /* dedup: end callers */";
        match self.client.query_one(sql, &[&self.settings.max_caller_ms]).await {
            Ok(row) => match row.get::<_, i32>(0) {
                0 => {}
                n => round.deeds.push(format!("terminated {n} sessions that blocked layout changes")),
            },
            Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
                round
                    .deeds
                    .push("failed to terminate a session that blocks layout changes; grant pg_signal_backend to the schema owner".into());
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    async fn rotation_begun(&self) -> Result<bool, JanitorError> {
        let sql = "SELECT next_segment IS NOT NULL FROM dedup.layout /* dedup: rotation begun */";
        Ok(self.client.query_one(sql, &[]).await?.get(0))
    }

    /// Waits a moment for those who read the layout before its latest changes. Whoever takes longer postpones what comes next, and nothing else.
    pub(super) async fn settle(&mut self, round: &mut Round) -> Result<(), JanitorError> {
        let left: i32 = self.client.query_one("SELECT dedup.settle_v1($1) /* dedup: settle */", &[&LONG_MS]).await?.get(0);
        (self.reached)("settle.done");
        round.postponed |= left > 0;
        Ok(())
    }

    async fn unsettled(&self) -> Result<i64, JanitorError> {
        let sql = "SELECT (SELECT count(*) FROM dedup.segments WHERE NOT settled) + (SELECT count(*) FROM dedup.archives WHERE NOT settled) /* dedup: unsettled */";
        Ok(self.client.query_one(sql, &[]).await?.get(0))
    }
}
