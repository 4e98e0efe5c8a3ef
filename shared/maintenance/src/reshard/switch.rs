//! Sends the changes in a prefix's old home (the source) to its new homes (the targets), and hands the prefix over once they have caught
//! up. That hand-over is the switch.

use std::time::{Duration, Instant};

use dedup_store::postgres::{AdvisoryLock, is_lock_timeout};
use dedup_store::{FallbackPhase, HomeLogin, chain, connect_once, read_fallback_report};
use futures_util::future::try_join_all;
use tokio_postgres::Transaction;
use tokio_postgres::error::SqlState;
use uuid::Uuid;

use super::copy::record_position;
use super::{Reshard, ReshardStep, check_move_hosts};
use crate::reader::PAGE_BYTES;
use crate::writer::{ChangedDigests, Rows, write_rows, write_topics};
use crate::{Error, Session};

/// Changes that are sent together. The switch begins when fewer are left.
const PAGE_CHANGES: i32 = 1_000;
const SWITCH_ATTEMPTS: usize = 10;
/// Lets the service recover between two attempts.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(3);
/// Postgres ends the session of a hung command this long after `pause_max`, which unblocks requests.
const HUNG_COMMAND_GRACE: Duration = Duration::from_millis(500);

/// Sends the source's logged changes to the targets.
struct ChangeSender<'a> {
    targets: &'a [Session],
    /// The source's counter of topic changes when the topics were last sent.
    topics_change: Option<i64>,
}

impl ChangeSender<'_> {
    /// Sends the oldest changes. Returns about how many are left, or `None` if these were the last.
    async fn send_page(&mut self, tx: &Transaction<'_>) -> Result<Option<u64>, Error> {
        let sql = "SELECT * FROM dedup.changes_within_v1($1, $2) page_size, dedup.take_changes_v1(page_size) /* dedup: reshard */";
        let row = tx.query_one(sql, &[&PAGE_CHANGES, &(PAGE_BYTES as i64)]).await?;
        let topics_change = Some(row.try_get("topics_change")?);
        if self.topics_change != topics_change {
            self.send_topics(tx).await?;
            self.topics_change = topics_change;
        }
        let changes =
            ChangedDigests { replaced: row.try_get("digests")?, records: row.try_get("records")?, forgotten: row.try_get("forgotten")? };
        let lines: Vec<String> = row.try_get("lines")?;
        try_join_all(self.targets.iter().map(|target| write_rows(target, Rows::Moved { changes: &changes, lines: &lines }))).await?;
        let backlog = row.try_get::<_, i64>("backlog")?.unsigned_abs();
        Ok((row.try_get::<_, i32>("taken")? == row.try_get::<_, i32>("page_size")?).then_some(backlog))
    }

    /// Sends the topics and their `floors`: for each forgotten topic or group, the fence below which its claims are invalid. `epoch` is the
    /// high bits of the source's fences. Returns a description of a topic that still differs.
    async fn send_topics(&self, tx: &Transaction<'_>) -> Result<Option<String>, Error> {
        let row = tx.query_one("SELECT topics, floors, epoch FROM dedup.send_topics_v1() /* dedup: reshard */", &[]).await?;
        write_topics(self.targets, row.try_get(0)?, row.try_get(1)?, row.try_get(2)?).await
    }

    /// Blocks the source's requests, sends the rest and switches. Returns the obstacle if there is one.
    async fn hand_over(&mut self, tx: &Transaction<'_>, prefix: &str, pause_max: Duration) -> Result<Option<String>, Error> {
        let (lock_ms, pause_ms, idle_ms) =
            ((pause_max / 2).as_millis(), pause_max.as_millis(), (pause_max + HUNG_COMMAND_GRACE).as_millis());
        // The layout lock guards the home's list of partitions and archives. Every request takes it in shared mode, so holding it
        // exclusively blocks them all.
        tx.batch_execute(&format!(
            "SET LOCAL lock_timeout = {lock_ms}; SET LOCAL statement_timeout = {pause_ms}; \
             SET LOCAL idle_in_transaction_session_timeout = {idle_ms}; SELECT pg_advisory_xact_lock({}) /* dedup: reshard */",
            AdvisoryLock::Layout
        ))
        .await?;
        while self.send_page(tx).await?.is_some() {}
        // Topics change without the layout lock. Updating their change counter blocks such changes until the commit.
        tx.batch_execute("SELECT dedup.changed('topics') /* dedup: reshard */").await?;
        let obstacle: Option<String> =
            tx.query_one("SELECT dedup.move_obstacle_v1($1, true) /* dedup: reshard */", &[&prefix]).await?.try_get(0)?;
        let obstacle = obstacle.or(self.send_topics(tx).await?);
        if obstacle.is_none() {
            record_position(tx, self.targets).await?;
            tx.execute("SELECT dedup.switch_move_v1($1) /* dedup: reshard */", &[&prefix]).await?;
        }
        Ok(obstacle)
    }
}

impl Reshard {
    pub(super) async fn switch(&mut self) -> Result<(), Error> {
        let mut attempts = 0;
        loop {
            // A standby may have been promoted during the copy.
            check_move_hosts(&self.logins, &self.source.name, &self.homes, |_| {}).await?;
            self.catch_up().await?;
            let obstacle = match self.unprepared_instance().await?.or(self.undelivered_journal().await?) {
                None => self.try_switch().await?,
                obstacle => obstacle,
            };
            let Some(why) = obstacle else { return Ok(()) };
            attempts += 1;
            if attempts == SWITCH_ATTEMPTS {
                return Err(Error::Refused(format!("{why}. The prefix has not moved; repeat the command to continue, or add --cancel")));
            }
            (self.report)(ReshardStep::Postponed(why));
            tokio::time::sleep(ATTEMPT_PAUSE).await;
        }
    }

    /// Sends changes until none is left. Returns the source's counter of topic changes that the targets have reached.
    pub(super) async fn catch_up(&mut self) -> Result<Option<i64>, Error> {
        let mut sender = ChangeSender { targets: &self.targets, topics_change: None };
        loop {
            let tx = self.source.connection.client.transaction().await?;
            let backlog = sender.send_page(&tx).await?;
            record_position(&tx, &self.targets).await?;
            tx.commit().await?;
            let Some(backlog) = backlog else { return Ok(sender.topics_change) };
            (self.report)(ReshardStep::Behind(backlog));
        }
    }

    /// Returns the obstacle, or `None` if the prefix has been handed over.
    async fn try_switch(&mut self) -> Result<Option<String>, Error> {
        let topics_change = self.catch_up().await?;
        let (source, pause_max) = (&mut self.source.connection, self.pause_max);
        let mut sender = ChangeSender { targets: &self.targets, topics_change };
        let (tx, began) = (source.client.transaction().await?, Instant::now());
        let too_slow = || {
            format!(
                "the switch would block requests for more than {} ms; wait for less traffic, or raise --max-pause-ms",
                pause_max.as_millis()
            )
        };
        let obstacle = match tokio::time::timeout(pause_max, sender.hand_over(&tx, &self.prefix, pause_max)).await {
            Ok(Err(Error::Postgres(error))) if error.code() == Some(&SqlState::QUERY_CANCELED) => Some(too_slow()),
            Ok(Err(Error::Postgres(error))) if is_lock_timeout(&error) => {
                Some("an open transaction blocks the switch; find it in pg_stat_activity, and end it".to_owned())
            }
            Ok(outcome) => outcome?,
            Err(_) => Some(too_slow()),
        };
        if obstacle.is_some() {
            tx.rollback().await?;
            return Ok(obstacle);
        }
        (source.failpoint)("reshard.paused");
        tx.commit().await?;
        (source.failpoint)("reshard.switched");
        (self.report)(ReshardStep::Switched(began.elapsed()));
        Ok(None)
    }

    /// Describes an instance that the switch would lock out, because it does not know the targets or has them in another order. Running
    /// instances write heartbeats to `dedup.feeds`.
    async fn unprepared_instance(&self) -> Result<Option<String>, Error> {
        let sql = "SELECT process, instance FROM dedup.feeds WHERE heard_ms > dedup.now_ms() - 10000 /* dedup: reshard */";
        let live = async |home: &Session| -> Result<Vec<(Uuid, String)>, Error> {
            home.client().query(sql, &[]).await?.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
        };
        let instances = live(&self.source).await?;
        for target in &self.targets {
            let (name, connected) = (&target.name, live(target).await?);
            if let Some((_, instance)) = instances.iter().find(|instance| !connected.contains(instance)) {
                return Ok(Some(format!("instance {instance} is not connected to home {name}; restart it with the new configuration")));
            }
        }
        let sql = "SELECT instance FROM dedup.feeds
                    WHERE heard_ms > dedup.now_ms() - 10000
                      AND planned_shards -> $1::text IS DISTINCT FROM to_jsonb($2::text[])
                    LIMIT 1 /* dedup: reshard */";
        let prefix = &self.prefix;
        let Some(row) = self.source.client().query_opt(sql, &[prefix, &self.homes]).await? else { return Ok(None) };
        let instance: &str = row.try_get(0)?;
        Ok(Some(format!("instance {instance} lists other [shards] for prefix {prefix}; restart it with this configuration")))
    }

    /// Describes a home that has yet to deliver its journal: the keys that it decided in place of the source. After the switch, they would
    /// go to the source instead of the key's shard.
    pub(super) async fn undelivered_journal(&self) -> Result<Option<String>, Error> {
        let source = &self.source.name;
        let mut others = Vec::new();
        for HomeLogin { name, service, .. } in self.logins.iter().filter(|home| home.name != *source && !self.homes.contains(&home.name)) {
            let client = connect_once(service).await.map_err(|error| {
                Error::Refused(format!("cannot check home {name} for keys that it decided for {source}: {}", chain(&error)))
            })?;
            others.push((name, client));
        }
        let targets = self.targets.iter().map(|target| (&target.name, target.client()));
        for (name, client) in others.iter().map(|(name, client)| (*name, client)).chain(targets) {
            if read_fallback_report(client).await?.state(source).is_some_and(|state| state.phase != FallbackPhase::Idle) {
                return Ok(Some(format!(
                    "home {name} has not yet delivered the keys that it decided for {source}; wait until /v1/regions shows no journal for it"
                )));
            }
        }
        Ok(None)
    }
}
