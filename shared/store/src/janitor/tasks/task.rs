//! The interface between the janitor's tasks and `janitor/schedule.rs`, which runs them.

use std::fmt::Display;

use futures_util::future::BoxFuture;

use crate::janitor::context::Context;
use crate::janitor::error::TaskError;
use crate::janitor::layout::Change;

/// A task that finds its work once, and then either does it or describes it for `dedup janitor --dry-run`.
pub(super) trait Task: Send + Sync + 'static {
    /// The name in logs, metrics and `dedup doctor`.
    const NAME: &'static str;
    /// Whether it pauses after a clock jump.
    const NEEDS_TRUSTED_CLOCK: bool = true;

    /// One unit of work. A dry run prints it after the word "would".
    type Work: Display + Send;
    type Outcome: Outcome;

    /// Returns the work that is due, and changes nothing.
    fn find_work(&self, context: &Context) -> impl Future<Output = Result<Vec<Self::Work>, TaskError>> + Send;

    /// Does one unit of work. If it fails, the other units still run.
    fn perform(&mut self, context: &mut Context, work: Self::Work) -> impl Future<Output = Result<Self::Outcome, TaskError>> + Send;
}

/// The result of one unit of work.
pub(super) trait Outcome: Send {
    fn progress(&self) -> Progress {
        Progress::Done
    }

    /// Returns a line for the log, if the result deserves one.
    fn message(&self) -> Option<String>;
}

/// How far a task got, from the least urgent to the most.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::janitor) enum Progress {
    /// It found no work.
    #[default]
    Idle,
    Done,
    /// An open transaction is in the way. The task runs again after the usual pause.
    Blocked,
    /// Work remains, so the task runs again at once.
    Unfinished,
}

impl From<&Change> for Progress {
    fn from(change: &Change) -> Self {
        if *change == Change::Blocked { Self::Blocked } else { Self::Done }
    }
}

/// The result of one run of a task.
#[derive(Default)]
pub(in crate::janitor) struct Report {
    pub progress: Progress,
    pub messages: Vec<String>,
    /// The first error.
    pub error: Option<TaskError>,
}

impl Report {
    pub(super) fn add_error(&mut self, error: TaskError) {
        if error.is_lock_conflict() {
            self.progress = self.progress.max(Progress::Blocked);
        } else if error.needs_reconnect() || self.error.is_none() {
            self.error = Some(error);
        }
    }
}

/// Any task, as the schedule sees it.
pub(in crate::janitor) trait Runnable: Send + Sync {
    fn name(&self) -> &'static str;
    fn needs_trusted_clock(&self) -> bool;
    fn describe<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<Vec<String>, TaskError>>;
    fn run<'a>(&'a mut self, context: &'a mut Context) -> BoxFuture<'a, Report>;
}

impl<T: Task> Runnable for T {
    fn name(&self) -> &'static str {
        T::NAME
    }

    fn needs_trusted_clock(&self) -> bool {
        T::NEEDS_TRUSTED_CLOCK
    }

    fn describe<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<Vec<String>, TaskError>> {
        Box::pin(async { Ok(self.find_work(context).await?.iter().map(ToString::to_string).collect()) })
    }

    fn run<'a>(&'a mut self, context: &'a mut Context) -> BoxFuture<'a, Report> {
        Box::pin(async {
            let mut report = Report::default();
            let due = self.find_work(context).await.unwrap_or_else(|error| {
                report.add_error(error);
                Vec::new()
            });
            for work in due {
                report.progress = report.progress.max(Progress::Done);
                match self.perform(context, work).await {
                    Ok(outcome) => {
                        report.progress = report.progress.max(outcome.progress());
                        report.messages.extend(outcome.message());
                    }
                    Err(error) => report.add_error(error),
                }
            }
            report
        })
    }
}
