//! `dedup recover`: brings a home back into service after its database was restored from a backup.
//!
//! A recovery repairs the schema, and copies back the records that `dedup reshard` has moved to this home since the backup (a refill). It
//! then raises the home's epoch, the high bits of its fencing tokens, so that no token repeats. An outdated home stays suspended (rejects
//! requests) until the last step, so an interrupted recovery can be repeated.
//!
//! The ownership map (`OwnershipMap`) has each prefix's homes and each home's progress. A `Survey` reads it from all reachable homes.

mod copy;
mod original;
mod plan;
mod refill;

use std::time::Duration;

use dedup_core::{HomeTable, Loss, OwnershipMap, PrefixMove, RecordedMove};
use dedup_store::chain;
use dedup_store::janitor::HomeConnection;
use dedup_store::ownership::{HomeLogin, Report, StoredState, Survey, read_state};
use serde_json::json;

pub use self::copy::{join_copy, separate};
pub use self::plan::{LossReport, Purpose, RecoveryPlan};
use crate::{Error, Session, check_hosts, reshard};

/// Running instances reconnect within this time, and report what they know of the home.
const INSTANCES_RECONNECT: Duration = Duration::from_secs(3);
/// When a move switches a prefix to its new homes, these get an epoch this far above that of the old home. It must equal the sum of the
/// steps in `admin/move_target.sql`.
const CUTOVER_EPOCH_STEP: i32 = 3;

/// One recovery.
pub struct Recovery<'a> {
    /// The restored home, as the schema's owner.
    pub home: Session,
    /// The configured routes.
    pub table: &'a HomeTable,
    /// All configured homes, the restored one first.
    pub logins: &'a [HomeLogin],
    /// The home's last epoch and progress, as stored in Redis. They reveal a restore from an older backup.
    pub redis_positions: OwnershipMap,
    /// For the audit log.
    pub reason: &'a str,
    /// Receives lines of progress.
    pub report: fn(String),
}

/// The result of a recovery.
#[derive(Debug)]
pub struct Recovered {
    /// The home's epoch.
    pub epoch: i32,
    /// False if the home was intact, and has kept its epoch and its cached records.
    pub has_new_epoch: bool,
    /// The loss that the recovery has acknowledged.
    pub loss: LossReport,
}

impl Recovery<'_> {
    /// Runs all steps.
    ///
    /// # Errors
    /// The configuration contradicts the map, a home that is needed is unreachable, or a connection failed.
    pub async fn run(mut self) -> Result<Recovered, Error> {
        self.home.lock_exclusively().await?;
        let may_have_accepted_twice = self.repair_schema().await?;
        let survey = self.survey().await?;
        // Take over topic changes from the other homes first. An operator may have deleted all keys of a topic since the backup, and if
        // this home learned that only after it resumed, it would also lose the keys that it had accepted meanwhile.
        for (_, topics) in survey.topics().await.map_err(Error::Refused)?.iter().filter(|(name, _)| *name != self.home.name) {
            self.home.query_with_lock_retry("SELECT dedup.recover_topics_v1($1) /* dedup: recover */", &[topics]).await?;
        }
        let own = read_state(self.home.client()).await?;
        let moves: Vec<&PrefixMove> = own.state.map.moves().iter().filter(|moved| moved.involves(&self.home.name)).collect();
        let missed: Vec<&PrefixMove> = moves.iter().copied().filter(|moved| !own.state.has_switched(moved)).collect();
        let mut refilled_until = Vec::new();
        for moved in &missed {
            refilled_until.push(self.refill(moved, &own, &survey).await?);
        }
        let refilled_until = refilled_until.into_iter().min();
        let lost_from_ms = refilled_until.or(own.lost_from_ms);
        // A refill restores one prefix's keys up to `refilled_until`. It replaces the recorded loss only if the home has no other prefix.
        let is_refilled = |prefix: &String| missed.iter().any(|moved| moved.prefix == *prefix);
        let remaining = own.loss.filter(|_| missed.is_empty() || !own.state.ownership.prefixes.iter().all(is_refilled));
        let after_refill = refilled_until.map(|from_ms| Loss { from_ms, until_ms: own.state.now_ms });
        let loss = remaining.into_iter().chain(after_refill).reduce(Loss::union);
        let loss = loss.map_or_else(|| LossReport::of(&own, &survey), LossReport::Detected);
        self.home.failpoint("recover.refilled");
        let has_new_epoch = may_have_accepted_twice || !missed.is_empty() || !plan::is_intact(&own, &survey);
        let epoch = if has_new_epoch { self.resume(&own, &missed, lost_from_ms).await? } else { own.state.position.epoch };

        let mut survey = Survey::read(self.logins).await;
        survey.publish().await;
        for moved in moves {
            self.clean_up(moved, &survey).await?;
        }
        Ok(Recovered { epoch, has_new_epoch, loss })
    }

    /// Repairs the schema. Returns whether a fault has let the home accept a key twice, or could make it repeat a fencing token.
    async fn repair_schema(&self) -> Result<bool, Error> {
        let sql = "SELECT EXISTS (SELECT FROM dedup.schema_faults(false) WHERE kind = 'sequence value') /* dedup: recover */";
        let was_counter_behind: bool = self.home.scalar(sql, &[]).await?;
        let keys: i64 = self.home.query_with_lock_retry("SELECT dedup.repair_schema_v1() /* dedup: recover */", &[]).await?.try_get(0)?;
        if keys > 0 {
            (self.report)(format!("{keys} keys were accepted twice while a unique index was missing; each keeps one record"));
        }
        Ok(was_counter_behind || keys > 0)
    }

    /// Reads all homes, gives this one the newest ownership map, and checks the configuration against it.
    async fn survey(&self) -> Result<Survey, Error> {
        let mut survey = Survey::read(self.logins).await;
        survey.map.merge(&self.redis_positions);
        survey.publish().await;
        self.wait_for_instances(&mut survey).await?;
        let map = self.home.exchange_map(&survey.map, Report::Nothing).await?.state.map;
        self.table.follow_moves(&map);
        if let Some(mismatch) = self.table.mismatches(&map).first() {
            return Err(Error::Refused(mismatch.to_string()));
        }
        for (name, why) in &survey.unreachable {
            (self.report)(format!("continuing without home {name}, which may know of later moves, epochs or forgets: {why}"));
        }
        Ok(survey)
    }

    /// Fails if another database keeps granting keys under this name. Recovering a copy would suspend that database.
    async fn wait_for_instances(&self, survey: &mut Survey) -> Result<(), Error> {
        // During the first wait, the home's last progress from before the restore may still be spreading to other homes.
        for _ in 0..2 {
            let before = survey.map.position_of(&self.home.name);
            tokio::time::sleep(INSTANCES_RECONNECT).await;
            *survey = Survey::read(self.logins).await;
            if survey.suspension(&self.home.name).is_none() || survey.map.position_of(&self.home.name) == before {
                return Ok(());
            }
        }
        let why = "another database is granting keys under this name; correct [[homes]], or stop that database if this one replaces it";
        Err(Error::Refused(why.into()))
    }

    /// Records the home's prefixes and moves, and lets it serve requests again. `lost_from_ms` is the start of the acknowledged loss.
    /// Returns the new epoch.
    async fn resume(&self, own: &StoredState, missed: &[&PrefixMove], lost_from_ms: Option<i64>) -> Result<i32, Error> {
        let map = &own.state.map;
        let row = |moved: &&PrefixMove| RecordedMove::switched(moved, &self.home.name);
        // The new epoch must exceed the one that the home got in a missed move. No other home may know that one, so it is derived from the
        // epochs of the move's old home and of its other new homes.
        let cutover_epochs = missed.iter().filter_map(|moved| Some(moved.epoch? + CUTOVER_EPOCH_STEP));
        let other_target_epochs = missed.iter().flat_map(|moved| &moved.homes).filter_map(|home| Some(map.position_of(home)?.epoch));
        let highest_epoch = cutover_epochs.chain(other_target_epochs).max();
        let ownership = own.state.ownership_in(map);
        for prefix in own.state.ownership.prefixes.iter().filter(|prefix| !ownership.prefixes.contains(prefix)) {
            let homes = map.homes_of(prefix).unwrap_or_default().join(", ");
            (self.report)(format!(
                "prefix {prefix} belongs to {homes}; any of its keys that this home has granted since are unknown there"
            ));
        }
        let (ownership, moves) = (json!(ownership).to_string(), json!(missed.iter().map(row).collect::<Vec<_>>()).to_string());
        let sql = "SELECT dedup.finish_recovery_v1($1, $2, $3, $4, $5) /* dedup: recover */";
        let epoch =
            self.home.query_with_lock_retry(sql, &[&ownership, &moves, &highest_epoch, &lost_from_ms, &self.reason]).await?.try_get(0)?;
        self.home.exchange_map(map, Report::Position).await?.suspended.map_or(Ok(epoch), |why| Err(Error::Refused(why)))
    }

    /// Removes the state machine entities and open claims that a move left in the prefix's old home, once all new homes have taken over.
    async fn clean_up(&self, moved: &PrefixMove, survey: &Survey) -> Result<(), Error> {
        let mut in_source = survey.state(&moved.source).into_iter().flat_map(|state| &state.moves);
        if in_source.any(|recorded| recorded.details.run == moved.run && recorded.state == "switched")
            && moved.homes.iter().all(|home| survey.state(home).is_some_and(|state| state.has_switched(moved)))
        {
            reshard::clean_up(&self.connect(&moved.source).await?, &moved.prefix).await?;
        }
        Ok(())
    }

    /// Connects to a configured home as the schema's owner.
    async fn connect(&self, name: &str) -> Result<Session, Error> {
        let login = self.logins.iter().find(|login| login.name == name).expect("only configured homes are surveyed");
        let region = &self.table.get(self.table.id_of(name).expect("the table has every configured home")).region;
        check_hosts(login, |line| (self.report)(line.to_owned())).await?;
        let target = login.owner.as_ref().unwrap_or(&login.service);
        let connected = HomeConnection::open(target, name, region, self.home.connection.settings, |_| {});
        let connection =
            connected.await.map_err(|error| Error::Refused(format!("cannot use home {name} as its owner: {}", chain(&error))))?;
        Ok(Session { name: name.to_owned(), connection })
    }
}
