//! Has the service remember each run of `dedup filter`, until it has printed every line whose key it has recorded. The marker of an
//! interrupted run blocks new runs, which would drop those lines as duplicates.

use std::collections::HashSet;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::anyhow;
use dedup_client::{Client, RunReport, RunState, UnfinishedRun};
use tokio::time::{Instant, sleep};

use super::args::FilterArgs;
use super::backoff::{Backoff, classify_error};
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
    pub client: &'a Client,
    pub args: &'a FilterArgs,
    pub reporter: &'a Reporter,
    pub run: &'a RunId,
}

impl RunMarker<'_> {
    /// Sets the marker. A run without `--resume` first fails if another run of its topic and group has stopped unfinished.
    pub async fn set(&self) -> Result<(), StopReason> {
        for abandoned in &self.args.abandon {
            self.report(abandoned, RunState::Finished, self.args.retry()).await?;
        }
        if self.args.resume.is_none() {
            self.require_no_stopped_run().await?;
        }
        self.report(self.run, RunState::Started, self.args.retry()).await.map(drop)
    }

    /// Shows concurrent runs that this one is alive. A failed report is left to the next one.
    pub async fn keep_alive(&self) -> Infallible {
        loop {
            sleep(HEARTBEAT).await;
            _ = self.report(self.run, RunState::Running, Duration::ZERO).await;
        }
    }

    pub async fn remove(&self, retry: Duration) -> Result<(), StopReason> {
        self.report(self.run, RunState::Finished, retry).await.map(drop)
    }

    /// Waits until each unfinished run has reported again, has finished, or has been silent for too long.
    async fn require_no_stopped_run(&self) -> Result<(), StopReason> {
        let list = async || self.report(self.run, RunState::Running, self.args.retry()).await;
        let mut silent = list().await?;
        let began = Instant::now();
        while !silent.is_empty() {
            sleep(WATCH_INTERVAL).await;
            let (watched, names): (_, HashSet<String>) = (began.elapsed(), silent.into_iter().map(|other| other.run).collect());
            silent = list().await?;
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
        let report = RunReport { run: run.as_str().to_owned(), group: self.args.group.clone(), state };
        let mut backoff = Backoff::new(self.reporter, retry);
        loop {
            match self.client.report_run(&self.args.topic, &report).await {
                Ok(runs) => return Ok(runs.unfinished),
                Err(error) => backoff.wait(classify_error(error)?).await?,
            }
        }
    }
}
