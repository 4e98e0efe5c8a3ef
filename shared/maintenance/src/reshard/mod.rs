//! `dedup reshard`: moves a prefix from one home to one or more others (its shards) while it is in use.
//!
//! The old home (the source) logs its changes while a snapshot is copied to the new homes (the targets). The targets then catch up, and one
//! short transaction in the source sends the last changes and hands the prefix over (the switch). Each step records its progress in
//! `dedup.moves`, with a position: a random label of the last changes sent. A repeated command continues if all homes have the source's
//! position.

mod compare;
mod copy;
mod switch;

use std::time::{Duration, Instant};

use dedup_core::Suspension;
use dedup_store::HomeProblem;
use dedup_store::ownership::{HomeLogin, Report, Survey};
use futures_util::future::try_join_all;
use uuid::Uuid;

use crate::writer::drop_unused_staging;
use crate::{Error, Session, check_hosts};

/// The keys that one transaction of the clean-up reads.
const CLEAN_UP_DIGESTS: i32 = 1_000;
/// How long to try locking the source's tables to create the triggers that log its changes, and to drop them.
const TRIGGERS_ON_WITHIN: Duration = Duration::from_secs(30);
const TRIGGERS_OFF_WITHIN: Duration = Duration::from_secs(3);
const TRIGGER_PAUSE: Duration = Duration::from_millis(250);

/// One move. All connections log in as the schema's owner.
pub struct Reshard {
    /// The prefix to move.
    pub prefix: String,
    /// Its homes after the move, in the order of the shard map.
    pub homes: Vec<String>,
    /// The home that holds the prefix.
    pub source: Session,
    /// Those of `homes` that are not the source.
    pub targets: Vec<Session>,
    /// All configured homes, the source first.
    pub logins: Vec<HomeLogin>,
    /// The longest time for which the source may block requests.
    pub pause_max: Duration,
    /// Progress callback.
    pub report: Box<dyn FnMut(ReshardStep)>,
}

/// The progress of a move.
#[derive(Debug)]
pub enum ReshardStep {
    /// The copy has reached this number of records, entities and rows.
    Copied(u64),
    /// An earlier run has finished the copy.
    Resumed,
    /// An earlier copy cannot be used, for this reason.
    StartingOver(String),
    /// This many records have been compared with the targets.
    Compared(u64),
    /// About this many changes are still to be sent.
    Behind(u64),
    /// The switch has to wait, for this reason.
    Postponed(String),
    /// The source has handed the prefix over, after blocking requests for this long.
    Switched(Duration),
}

/// A move's row of `dedup.moves` in one home.
struct MoveRow {
    state: String,
    homes: Vec<String>,
    position: Option<Uuid>,
    /// In a target: the position before `position`. Targets commit a batch before the source does, so an interruption can leave them one
    /// batch ahead. The source then sends those changes again.
    previous_position: Option<Uuid>,
}

impl MoveRow {
    fn is_switched(&self) -> bool {
        matches!(self.state.as_str(), "switched" | "done")
    }
}

impl Reshard {
    /// Runs the remaining steps.
    ///
    /// # Errors
    /// The move is not possible now, or a connection failed. The prefix stays in use, and the move can be repeated.
    pub async fn run(mut self) -> Result<(), Error> {
        let recorded = self.lock().await?;
        if !recorded.as_ref().is_some_and(MoveRow::is_switched) {
            self.check_preconditions().await?;
            if !self.resume(recorded).await? {
                self.copy().await?;
                if let differences @ 1.. = self.count_differences().await? {
                    return Err(Error::Refused(format!(
                        "the new homes lack {differences} records after the copy; check the clocks of all servers. \
                         The prefix has not moved; repeat the command to copy again, or add --cancel"
                    )));
                }
            }
            self.switch().await?;
        }
        self.finish().await
    }

    /// Returns whether the copy of an earlier run is complete and can be used.
    async fn resume(&mut self, recorded: Option<MoveRow>) -> Result<bool, Error> {
        let Some(source) = recorded.filter(|source| source.state == "copied" && source.homes == self.homes) else { return Ok(false) };
        for target in &self.targets {
            let name = &target.name;
            let matches = |copy: MoveRow| source.position.is_some() && [copy.position, copy.previous_position].contains(&source.position);
            let state = target.home_state().await?;
            if !self.recorded(target).await?.is_some_and(matches) || state.suspension(&state.map).is_some() {
                (self.report)(ReshardStep::StartingOver(format!("home {name} is not at the position that the source has recorded")));
                return Ok(false);
            }
        }
        let differences = self.count_differences().await?;
        (self.report)(match differences {
            0 => ReshardStep::Resumed,
            _ => ReshardStep::StartingOver(format!("the new homes lack {differences} records")),
        });
        Ok(differences == 0)
    }

    /// Stops an unfinished move and empties its targets.
    ///
    /// # Errors
    /// The prefix has already been handed over, or a connection failed.
    pub async fn cancel(self) -> Result<(), Error> {
        if self.lock().await?.is_some_and(|recorded| recorded.is_switched()) {
            return Err(Error::Refused("the prefix has already moved; run the command without --cancel to finish".into()));
        }
        self.check_source().await?;
        self.reset().await?;
        self.stop_logging().await
    }

    /// Excludes other moves and imports in all homes until the connections close. Returns the source's row of this move. Fails if a home is
    /// outdated.
    async fn lock(&self) -> Result<Option<MoveRow>, Error> {
        for home in self.targets.iter().chain([&self.source]) {
            if home.connection.secret_id() != self.source.connection.secret_id() {
                return Err(Error::Refused(format!(
                    "home {} has a different secret; recreate it with this deployment's DEDUP_SECRET",
                    home.name
                )));
            }
            if home.deployment().await? != self.source.deployment().await? {
                return Err(Error::Refused(format!("home {}: {}", home.name, HomeProblem::OtherDeployment)));
            }
            home.lock_exclusively().await?;
            home.connection.verify_schema().await?;
        }
        let mut survey = Survey::read(&self.logins).await;
        survey.publish().await;
        if let Some(why) = self.source.exchange_map(&survey.map, Report::Nothing).await?.suspended {
            return Err(Error::Refused(why));
        }
        // Reject a target that is an old primary, which another server has replaced. The move would raise its epoch (the leading part of
        // its fencing tokens), and it would then count as newer than the real primary.
        for target in &self.targets {
            if let Some(why @ Suspension::Superseded(_)) = target.home_state().await?.lost_history(&survey.map) {
                return Err(Error::Refused(why.message(&target.name)));
            }
        }
        self.recorded(&self.source).await
    }

    async fn recorded(&self, home: &Session) -> Result<Option<MoveRow>, Error> {
        let sql = "SELECT state, homes, position, previous_position FROM dedup.moves
                    WHERE prefix = $1 AND source = $2 /* dedup: reshard */";
        let Some(row) = home.client().query_opt(sql, &[&self.prefix, &self.source.name]).await? else { return Ok(None) };
        Ok(Some(MoveRow { state: row.try_get(0)?, homes: row.try_get(1)?, position: row.try_get(2)?, previous_position: row.try_get(3)? }))
    }

    async fn check_source(&self) -> Result<(), Error> {
        let (prefix, name) = (&self.prefix, &self.source.name);
        let ownership = self.source.home_state().await?.ownership;
        if !ownership.prefixes.contains(prefix) || ownership.shards.contains_key(prefix) {
            return Err(Error::Refused(format!("home {name} is not the only home of prefix {prefix}, so it cannot hand it over")));
        }
        Ok(())
    }

    async fn check_preconditions(&self) -> Result<(), Error> {
        self.check_source().await?;
        let sql = "SELECT dedup.move_obstacle_v1($1, false) /* dedup: reshard */";
        let obstacle: Option<String> = self.source.scalar(sql, &[&self.prefix]).await?;
        // Only errors matter here: this connects to the other homes, and so finds missing passwords before the long copy.
        self.undelivered_journal().await?;
        obstacle.map_or(Ok(()), |why| Err(Error::Refused(why)))
    }

    /// Removes the record of an unfinished move, and empties the targets.
    async fn reset(&self) -> Result<(), Error> {
        let sql = "DELETE FROM dedup.moves WHERE prefix = $1 AND source = $2 /* dedup: reshard */";
        self.source.client().execute(sql, &[&self.prefix, &self.source.name]).await?;
        for target in &self.targets {
            let name = &target.name;
            // A target may look unused only because it was restored from a backup older than its keys.
            let state = target.home_state().await?;
            if let Some(why) = state.outdated_prefix(&state.map) {
                return Err(Error::Refused(why.message(name)));
            }
            if state.map.moves().iter().any(|moved| moved.involves(name)) {
                return Err(Error::Refused(format!("home {name} took part in an earlier move; give the new home a new name")));
            }
            let row = target
                .query_with_lock_retry("SELECT dedup.reset_target_v1($1, $2) /* dedup: reshard */", &[&self.prefix, &self.source.name])
                .await?;
            if let Some(why) = row.try_get::<_, Option<&str>>(0)? {
                return Err(Error::Refused(format!("home {name} cannot receive keys: {why}")));
            }
            drop_unused_staging(target).await?;
        }
        Ok(())
    }

    /// Creates (`on`) or drops the triggers that log the source's changes. Returns false if a table stayed locked.
    async fn log_changes(&self, on: bool, within: Duration) -> Result<bool, Error> {
        let began = Instant::now();
        while began.elapsed() < within {
            if self.source.query_with_lock_retry("SELECT dedup.log_changes_v1($1) /* dedup: reshard */", &[&on]).await?.try_get(0)? {
                return Ok(true);
            }
            tokio::time::sleep(TRIGGER_PAUSE).await;
        }
        Ok(false)
    }

    /// Drops the triggers, unless a move still needs them. If a table is busy now, the janitor drops them later.
    async fn stop_logging(&self) -> Result<(), Error> {
        if !self.source.scalar::<bool>("SELECT dedup.is_moving_v1() /* dedup: reshard */", &[]).await? {
            self.log_changes(false, TRIGGERS_OFF_WITHIN).await?;
        }
        Ok(())
    }

    /// Runs the steps after the switch. Each home gets the new ownership map, the record of each prefix's homes. That activates each target
    /// that has the source's last position.
    async fn finish(&self) -> Result<(), Error> {
        let mut map = self.source.home_state().await?.merged_map();
        let mut suspended = None;
        for home in self.targets.iter().chain([&self.source]) {
            let exchanged = home.exchange_map(&map, Report::Position).await?;
            map = exchanged.state.map;
            suspended = suspended.or(exchanged.suspended);
        }
        Survey::read(&self.logins).await.publish().await;
        self.stop_logging().await?;
        match suspended {
            Some(why) => Err(Error::Refused(format!("the prefix has moved, but {why}"))),
            None => clean_up(&self.source, &self.prefix).await,
        }
    }
}

/// Runs [`check_hosts`] for the source and the future homes of a move, all at once.
pub async fn check_move_hosts(logins: &[HomeLogin], source: &str, homes: &[String], warn: fn(&str)) -> Result<(), Error> {
    let involved = logins.iter().filter(|login| login.name == source || homes.contains(&login.name));
    try_join_all(involved.map(|login| check_hosts(login, warn))).await.map(drop)
}

/// Removes the state machine entities and open claims that have left the source, and marks the move as done.
pub(crate) async fn clean_up(source: &Session, prefix: &str) -> Result<(), Error> {
    let sql = "SELECT FROM dedup.moves WHERE prefix = $1 AND state = 'switched' /* dedup: reshard */";
    let mut next = source.client().query_opt(sql, &[&prefix]).await?.map(|_| Uuid::nil());
    while let Some(after) = next {
        let sql = "SELECT dedup.clean_up_move_v1($1, $2, $3) /* dedup: reshard */";
        next = source.query_with_lock_retry(sql, &[&prefix, &after, &CLEAN_UP_DIGESTS]).await?.try_get(0)?;
    }
    let sql = "UPDATE dedup.moves SET state = 'done' WHERE prefix = $1 AND state = 'switched' /* dedup: reshard */";
    Ok(source.client().execute(sql, &[&prefix]).await.map(drop)?)
}
