//! Keeps a group of child processes running, and stops them together.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;

use crate::{ChildSpec, Error, POLL};

/// Long enough for the crash recovery of a busy Postgres.
const START_TIMEOUT: Duration = Duration::from_secs(300);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The delay before a restart doubles up to this limit while a child keeps failing.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(10);

/// A group of children. Use it on the main thread only.
#[derive(Default)]
pub struct Supervisor {
    children: Vec<Supervised>,
}

struct Supervised {
    spec: ChildSpec,
    /// `None` while it waits for its restart.
    process: Option<Child>,
    /// When it last started or failed.
    since: Instant,
    restart_delay: Duration,
}

impl Supervisor {
    /// Starts a child and waits until `is_ready`, which receives its process id, returns true.
    ///
    /// # Errors
    /// The child exits or does not become ready. The error includes the end of its log.
    pub async fn start(&mut self, spec: ChildSpec, is_ready: impl AsyncFn(u32) -> bool) -> Result<(), Error> {
        let index = self.children.len();
        self.children.push(Supervised { process: Some(spec.spawn()?), spec, since: Instant::now(), restart_delay: Duration::ZERO });
        let Supervised { spec, process, since, .. } = &mut self.children[index];
        let process = process.as_mut().expect("it was just spawned");
        let pid = process.id().expect("it was not waited for yet");
        while !is_ready(pid).await {
            if let Ok(Some(status)) = process.try_wait() {
                return Err(spec.failure(format!("failed to start ({status})")));
            }
            if since.elapsed() > START_TIMEOUT {
                return Err(spec.failure(format!("was not ready after {START_TIMEOUT:?}")));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Restarts children that exit and rotates their logs until the future is dropped.
    pub async fn supervise(&mut self, report: fn(&str)) -> Infallible {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            for child in &mut self.children {
                // A log that cannot be rotated is no reason to stop serving.
                child.spec.log.rotate().ok();
                child.check(report);
            }
        }
    }

    /// Sends SIGINT to every child and waits for them. A child that does not exit in time is killed.
    pub async fn stop(&mut self) {
        let running: Vec<Child> = self.children.drain(..).filter_map(|child| child.process).collect();
        for pid in running.iter().filter_map(|process| Pid::from_raw(process.id()?.try_into().ok()?)) {
            kill_process(pid, Signal::INT).ok();
        }
        let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
        for mut process in running {
            if tokio::time::timeout_at(deadline, process.wait()).await.is_err() {
                process.kill().await.ok();
            }
        }
    }
}

impl Supervised {
    fn check(&mut self, report: fn(&str)) {
        let problem = match &mut self.process {
            Some(process) => {
                let Ok(Some(status)) = process.try_wait() else { return };
                if self.since.elapsed() > RESTART_DELAY_MAX {
                    self.restart_delay = Duration::ZERO;
                }
                format!("exited ({status})")
            }
            None if self.since.elapsed() < self.restart_delay => return,
            None => match self.spec.spawn() {
                Ok(process) => {
                    (self.process, self.since) = (Some(process), Instant::now());
                    return;
                }
                Err(error) => format!("did not start ({error})"),
            },
        };
        (self.process, self.since) = (None, Instant::now());
        self.restart_delay = (self.restart_delay * 2).clamp(CHECK_INTERVAL, RESTART_DELAY_MAX);
        report(&format!("{} {problem}; restarting it. Log: {}", self.spec.name, self.spec.log.0.display()));
    }
}
