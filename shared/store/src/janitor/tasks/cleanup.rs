//! Clean-ups: the janitor tasks that process a page of rows at a time, until none are left.
//!
//! Finding their work costs as much as doing it, and a busy home always has some. `--dry-run` therefore does not list them.

use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;

use super::task::{Progress, Report, Runnable};
use crate::janitor::context::Context;
use crate::janitor::error::TaskError;
use crate::janitor::pace::Pace;

/// After this time, a clean-up lets the other tasks run before it continues.
const BUDGET: Duration = Duration::from_secs(1);
/// A clean-up rests half of the time. Once it has had a backlog for this long, it stops resting, or its table could grow without limit.
const BEHIND_MAX: Duration = Duration::from_secs(10);
/// The usual number of small rows in one transaction.
pub(super) const PAGE_ROWS: i32 = 2_000;

pub(super) trait Cleanup: Send + Sync + 'static {
    /// Returns the name in logs, metrics and `dedup doctor`.
    fn name(&self) -> &'static str;

    /// Processes one page in a short transaction.
    fn next_page(&mut self, context: &mut Context) -> impl Future<Output = Result<Page, TaskError>> + Send;

    /// Describes the rows of one run, if they deserve a line in the log.
    fn summary(&self, _rows: u64) -> Option<String> {
        None
    }
}

/// The result of one transaction.
#[derive(Default)]
pub(super) struct Page {
    pub rows: u64,
    pub has_more: bool,
    /// A line for the log.
    pub message: Option<String>,
}

impl Page {
    /// The result of a call that handled `rows` rows, and would have stopped at `limit`.
    pub fn of(rows: i32, limit: i32) -> Self {
        Self { rows: rows.unsigned_abs().into(), has_more: rows >= limit, message: None }
    }

    /// The result of a call that handles all rows at once.
    pub fn last(rows: u64) -> Self {
        Self { rows, ..Self::default() }
    }
}

/// Runs a clean-up for up to [`BUDGET`].
pub(super) struct Budgeted<C> {
    cleanup: C,
    /// When the first of its consecutive unfinished runs began.
    behind_since: Option<Instant>,
}

impl<C> Budgeted<C> {
    pub fn new(cleanup: C) -> Self {
        Self { cleanup, behind_since: None }
    }
}

impl<C: Cleanup> Runnable for Budgeted<C> {
    fn name(&self) -> &'static str {
        self.cleanup.name()
    }

    fn needs_trusted_clock(&self) -> bool {
        true
    }

    fn describe<'a>(&'a self, _: &'a Context) -> BoxFuture<'a, Result<Vec<String>, TaskError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn run<'a>(&'a mut self, context: &'a mut Context) -> BoxFuture<'a, Report> {
        Box::pin(async {
            let (began, mut pace, mut report, mut rows) = (Instant::now(), Pace::new(), Report::default(), 0);
            let behind_since = self.behind_since.take().unwrap_or(began);
            while report.progress == Progress::Idle {
                let page = self.cleanup.next_page(context).await.unwrap_or_else(|error| {
                    report.add_error(error);
                    Page::default()
                });
                context.failpoint("small.swept");
                rows += page.rows;
                report.messages.extend(page.message);
                if !page.has_more {
                    break;
                }
                if behind_since.elapsed() < BEHIND_MAX {
                    pace.rest().await;
                }
                if began.elapsed() >= BUDGET {
                    (report.progress, self.behind_since) = (Progress::Unfinished, Some(behind_since));
                }
            }
            if rows > 0 {
                report.progress = report.progress.max(Progress::Done);
                report.messages.extend(self.cleanup.summary(rows));
            }
            report
        })
    }
}
