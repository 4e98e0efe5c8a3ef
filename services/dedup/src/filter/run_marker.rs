//! Has the service remember each run of `dedup filter`, until it has printed every line whose key it has recorded. The marker of an
//! interrupted run blocks new runs, which would drop those lines as duplicates.

use std::cell::{Cell, OnceCell};
use std::collections::HashSet;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::anyhow;
use dedup_client::{Client, RunReport, RunState, UnfinishedRun};
use tokio::time::{Instant, sleep};

use super::args::FilterArgs;
use super::backoff::{Backoff, classify_error};
use super::block::Line;
use super::reporter::Reporter;
use super::run_id::RunId;
use super::stop::StopReason;

const HEARTBEAT: Duration = Duration::from_secs(1);
/// A run that has not reported for this long has stopped.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// After an outage of the service, live runs have been silent too, and need time to report again.
const WATCH_MIN: Duration = Duration::from_secs(3);
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// This run's marker in the service.
pub struct RunMarker<'a> {
    client: &'a Client,
    args: &'a FilterArgs,
    reporter: &'a Reporter,
    run: &'a RunId,
    /// The marker that this run left when it was interrupted.
    interrupted: OnceCell<UnfinishedRun>,
    /// The number and digest of the first line that was checked, which identify the input.
    input: OnceCell<String>,
    last_line: Cell<u64>,
}

impl<'a> RunMarker<'a> {
    pub fn new(client: &'a Client, args: &'a FilterArgs, reporter: &'a Reporter, run: &'a RunId) -> Self {
        Self { client, args, reporter, run, interrupted: OnceCell::new(), input: OnceCell::new(), last_line: Cell::new(0) }
    }

    /// Fails if another run of the topic and group has stopped unfinished. An interrupted run can always be resumed.
    pub async fn require_turn(&self) -> Result<(), StopReason> {
        for abandoned in &self.args.abandon {
            self.report(abandoned, RunState::Finished, self.args.retry()).await?;
            self.reporter.say(&format!("the run {} no longer blocks others", abandoned.as_str()));
        }
        let unfinished = self.report(self.run, RunState::Running, self.args.retry()).await?;
        match unfinished.iter().find(|listed| listed.run == self.run.as_str()) {
            Some(own) => _ = self.interrupted.set(own.clone()),
            None => self.require_no_stopped_run(unfinished).await?,
        }
        Ok(())
    }

    /// Must precede the check of the lines from `first` to `last`. The first call sets the marker.
    pub async fn cover(&self, first: &Line, last: &Line) -> Result<(), StopReason> {
        if self.input.get().is_some() {
            self.last_line.set(last.number);
            return Ok(());
        }
        let input = format!("{}:{:032x}", first.number, first.digest);
        if self.interrupted.get().is_some_and(|own| own.input != input) {
            return Err(self.other_input("starts with another key"));
        }
        _ = self.input.set(input);
        self.last_line.set(last.number);
        self.report(self.run, RunState::Started, self.args.retry()).await.map(drop)
    }

    /// Fails if the input has ended before the lines that the interrupted run has checked.
    pub fn require_all_lines(&self, last_line: u64) -> Result<(), StopReason> {
        match self.interrupted.get() {
            Some(own) if last_line < own.last_line => Err(self.other_input(&format!("ends before line {}", own.last_line))),
            _ => Ok(()),
        }
    }

    fn other_input(&self, difference: &str) -> StopReason {
        let run = self.run.as_str();
        StopReason::Fatal(anyhow!(
            "this is not the input of the interrupted run {run}, because it {difference}. If you changed it on purpose, pass \
             --abandon {run} as well"
        ))
    }

    /// Shows concurrent runs that this one is alive. A failed report is left to the next one.
    pub async fn keep_alive(&self) -> Infallible {
        loop {
            sleep(HEARTBEAT).await;
            self.report_progress().await;
        }
    }

    pub async fn report_progress(&self) {
        if self.input.get().is_some() {
            _ = self.report(self.run, RunState::Running, Duration::ZERO).await;
        }
    }

    pub async fn remove(&self, retry: Duration) -> Result<(), StopReason> {
        self.report(self.run, RunState::Finished, retry).await.map(drop)
    }

    /// Waits until each unfinished run has reported again, has finished, or has been silent for too long.
    async fn require_no_stopped_run(&self, mut silent: Vec<UnfinishedRun>) -> Result<(), StopReason> {
        let began = Instant::now();
        while !silent.is_empty() {
            sleep(WATCH_INTERVAL).await;
            let (watched, names): (_, HashSet<String>) = (began.elapsed(), silent.into_iter().map(|other| other.run).collect());
            silent = self.report(self.run, RunState::Running, self.args.retry()).await?;
            silent.retain(|other| names.contains(&other.run) && Duration::from_millis(other.silent_ms) >= watched / 2);
            let has_stopped = |other: &&UnfinishedRun| watched >= WATCH_MIN && Duration::from_millis(other.silent_ms) >= SILENCE_MAX;
            if let Some(UnfinishedRun { run, .. }) = silent.iter().find(has_stopped) {
                return Err(StopReason::Fatal(anyhow!(
                    "the run {run} stopped after it had recorded lines that it may not have printed, and this run would drop them as \
                     duplicates. Run the same command on that run's input with --resume {run}, or give those lines up with --abandon {run}"
                )));
            }
        }
        Ok(())
    }

    async fn report(&self, run: &RunId, state: RunState, retry: Duration) -> Result<Vec<UnfinishedRun>, StopReason> {
        let (input, last_line) = (self.input.get().cloned().unwrap_or_default(), self.last_line.get());
        let report = RunReport { run: run.as_str().to_owned(), group: self.args.group.clone(), state, input, last_line };
        let mut backoff = Backoff::new(self.reporter, retry);
        loop {
            match self.client.report_run(&self.args.topic, &report).await {
                Ok(runs) => return Ok(runs.unfinished),
                Err(error) => backoff.wait(classify_error(error)?).await?,
            }
        }
    }
}
