//! Runs one `dedup janitor` process for a test, which can stop it or make it crash at a named step (a failpoint).

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::config::{self, Home, Instance};
use crate::process::CommandSpec;
use crate::slot::{POLL, ProcessSlot};
use crate::watchdog::{ProcessKind, Watchdog};
use crate::{Error, Options, user};

const START_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the pause between two rounds of the janitors in tests.
const QUIET_TIME: Duration = Duration::from_millis(500);
const QUIET_WAIT_MAX: Duration = Duration::from_secs(3);

/// A janitor process. Its configuration and log file persist across restarts.
#[derive(Debug)]
pub struct Janitor {
    slot: ProcessSlot,
    program: PathBuf,
    env: Vec<(String, String)>,
    config: PathBuf,
    failpoint: PathBuf,
    log: PathBuf,
}

impl Janitor {
    /// The failpoints that [`Janitor::fail_at`] accepts.
    pub const POINTS: [&str; 24] = [
        "prepare.done",
        "rotate.begun",
        "settle.done",
        "rotate.done",
        "filter.built",
        "filter.published",
        "carry.batch",
        "freeze.before",
        "freeze.done",
        "archive.blocks",
        "archive.verified",
        "archive.built",
        "publish.done",
        "detach.before",
        "detach.done",
        "texts.swept",
        "results.carried",
        "drop.done",
        "merge.verified",
        "merge.built",
        "sweep.blocks",
        "retire.done",
        "expire.done",
        "small.swept",
    ];

    pub(crate) async fn create(
        region: &str,
        dir: &Path,
        homes: &[Home],
        mut env: Vec<(String, String)>,
        options: &Options,
        watchdog: &Arc<Watchdog>,
    ) -> Result<Self, Error> {
        let name = format!("{region}-janitor");
        let file = |suffix: &str| dir.join(format!("{name}.{suffix}"));
        let failpoint = file("failpoint");
        env.push(("DEDUP_FAILPOINT_FILE".into(), failpoint.display().to_string()));
        let instance = Instance { region: options.region_of(region).into(), name: name.clone(), redis: None };
        let text = config::text(&instance, 0, homes, &options.extra_config, &options.extra_tables);
        let new = Self {
            slot: ProcessSlot::new(&name, watchdog),
            program: options.dedup_bin.clone(),
            env,
            config: file("toml"),
            failpoint,
            log: file("log"),
        };
        user::private_file(&new.config, &text, None)?;
        new.start().await?;
        Ok(new)
    }

    /// Starts the janitor, unless it is already running.
    ///
    /// # Errors
    /// If it fails to start. The error includes the end of its log.
    pub async fn start(&self) -> Result<(), Error> {
        let spec = CommandSpec {
            name: self.slot.name().into(),
            kind: ProcessKind::Service,
            program: self.program.clone(),
            args: vec!["janitor".into(), "--config".into(), self.config.clone().into()],
            env: self.env.clone(),
            user: None,
            log: self.log.clone(),
        };
        let before = self.count_in_log("janitor started");
        if !self.slot.launch(&spec).await? {
            return Ok(());
        }
        let up =
            || async { if self.count_in_log("janitor started") > before { Ok(()) } else { Err("no startup message in its log".into()) } };
        match self.slot.until_ready(&spec, START_TIMEOUT, up).await {
            // The janitor may hit a failpoint immediately after starting.
            Err(_) if self.count_in_log("janitor started") > before => Ok(()),
            other => other,
        }
    }

    /// Counts the occurrences of `text` in the log.
    #[must_use]
    pub fn count_in_log(&self, text: &str) -> usize {
        std::fs::read_to_string(&self.log).map_or(0, |log| log.matches(text).count())
    }

    /// Waits until the janitor has stopped logging its steps, for at most a few seconds. This proves nothing, but is a cheap sign that
    /// `dedup janitor --dry-run` will find no work. Polling with that command costs more CPU time than the work itself.
    pub async fn wait_until_quiet(&self) {
        let log_bytes = || std::fs::metadata(&self.log).map_or(0, |log| log.len());
        let began = Instant::now();
        let (mut bytes, mut changed) = (log_bytes(), began);
        while changed.elapsed() < QUIET_TIME && began.elapsed() < QUIET_WAIT_MAX {
            tokio::time::sleep(POLL).await;
            let latest = log_bytes();
            if latest != bytes {
                (bytes, changed) = (latest, Instant::now());
            }
        }
    }

    /// Sends SIGKILL and waits for the process to exit.
    ///
    /// # Panics
    /// If it was never started.
    pub async fn kill9(&self) {
        self.slot.stop("KILL", STOP_TIMEOUT).await;
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Panics
    /// If it is still running after `timeout`.
    pub async fn sigterm_and_wait(&self, timeout: Duration) -> ExitStatus {
        self.slot.stop("TERM", timeout).await
    }

    /// Makes the janitor crash once, when it reaches the named failpoint.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn fail_at(&self, point: &str) {
        std::fs::write(&self.failpoint, point).expect("the testbed's directory is writable");
    }

    /// Cancels [`Janitor::fail_at`]. Returns true if the failpoint had not been reached.
    #[must_use]
    pub fn clear_failpoint(&self) -> bool {
        std::fs::remove_file(&self.failpoint).is_ok()
    }

    /// Returns the exit status, or `None` while the janitor is running.
    ///
    /// # Panics
    /// If the status cannot be read.
    pub async fn exit_status(&self) -> Option<ExitStatus> {
        self.slot.exit_status().await.expect("the child's status is readable")
    }

    /// Returns the path of the log, which covers all restarts.
    #[must_use]
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Returns the path of the configuration file. Changes apply at the next start.
    #[must_use]
    pub fn config_path(&self) -> &Path {
        &self.config
    }

    /// Returns the id of the current or most recent process.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.slot.pid()
    }

    pub(crate) fn slot(&self) -> &ProcessSlot {
        &self.slot
    }
}
