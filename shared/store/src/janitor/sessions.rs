//! Starts a home's janitor, its background maintenance. Only the janitor with the leader lock runs tasks, in two Postgres sessions.
//!
//! The tasks that change segments (partitions of recent keys) and archives (of older keys) run in the session that holds the leader lock,
//! so a janitor that has lost the lock cannot change them. A merge of archives can occupy that session for an hour, so the clean-ups have
//! another one. They are safe without the lock.

use std::convert::Infallible;

use futures_util::future::try_join;

use super::clock::{self, ClockGuard};
use super::connection::{Failpoint, HomeConnection};
use super::context::Context;
use super::error::TaskError;
use super::schedule::Schedule;
use super::settings::JanitorSettings;
use super::{leadership, tasks};
use crate::postgres::PgTarget;
use crate::tools::chain::chain;

/// The janitor of one home. It outlives its connections, so that it notices a clock jump between two of them.
pub struct Janitor {
    target: PgTarget,
    home: String,
    region: String,
    settings: JanitorSettings,
    failpoint: Failpoint,
    clock: ClockGuard,
}

impl Janitor {
    /// Creates the janitor of the home `home` in `region`, without connecting.
    pub fn new(target: PgTarget, home: &str, region: &str, settings: JanitorSettings, failpoint: Failpoint) -> Self {
        Self { target, home: home.to_owned(), region: region.to_owned(), settings, failpoint, clock: ClockGuard::default() }
    }

    /// Waits until this janitor is the home's leader, and then runs the tasks. A task that fails is reported and retried.
    ///
    /// # Errors
    /// A connection has failed, or the home's schema is incomplete. The call can be repeated.
    pub async fn run(&self) -> Result<Infallible, TaskError> {
        let leader = self.connect().await?;
        leadership::acquire(&self.home, &leader).await?;
        tracing::info!(home = %self.home, "became leader");
        let run = |context, tasks| Schedule::new(&self.home, context, &self.clock, tasks).run();
        match self.connect().await {
            Ok(cleaner) => {
                let Err(error) = try_join(run(leader, tasks::segment_tasks()), run(cleaner, tasks::cleanups())).await;
                Err(error)
            }
            Err(error) => {
                tracing::warn!(home = %self.home, error = chain(&error), "cannot open a second connection; clean-ups will wait for merges");
                run(leader, tasks::all()).await
            }
        }
    }

    /// Describes the work on segments and archives that is due, and does none of it.
    ///
    /// # Errors
    /// The connection or a statement has failed.
    pub async fn plan(&self) -> Result<Vec<String>, TaskError> {
        let context = self.connect().await?;
        // Without one snapshot, work could move from a later task to an earlier one, and be seen in neither.
        context.client().batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY /* dedup: plan */").await?;
        let mut plan = Vec::from_iter(clock::describe_pause(&context).await?);
        for task in tasks::segment_tasks() {
            plan.extend(task.describe(&context).await?);
        }
        context.client().batch_execute("ROLLBACK /* dedup: plan */").await?;
        Ok(plan)
    }

    async fn connect(&self) -> Result<Context, TaskError> {
        let home = HomeConnection::open(&self.target, &self.home, &self.region, self.settings.archive, self.failpoint).await?;
        Context::new(home, self.settings.clone()).await
    }
}
