//! Holds the current process of a server, which can be stopped, frozen and replaced by a restart.

use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use crate::process::{CommandSpec, Process};
use crate::watchdog::Watchdog;
use crate::{Error, proc};

/// The interval between polls.
pub(crate) const POLL: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct ProcessSlot {
    name: String,
    watchdog: Arc<Watchdog>,
    process: Mutex<Option<Process>>,
    /// The id of the current or most recent process, readable without the lock.
    pid: AtomicU32,
}

impl ProcessSlot {
    pub(crate) fn new(name: &str, watchdog: &Arc<Watchdog>) -> Self {
        Self { name: name.into(), watchdog: Arc::clone(watchdog), process: Mutex::new(None), pid: AtomicU32::new(0) }
    }

    pub(crate) fn watchdog(&self) -> Arc<Watchdog> {
        Arc::clone(&self.watchdog)
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn pid(&self) -> u32 {
        self.pid.load(Ordering::Relaxed)
    }

    /// Starts the process unless one is running. Returns whether it started one.
    pub(crate) async fn launch(&self, spec: &CommandSpec) -> Result<bool, Error> {
        let mut slot = self.process.lock().await;
        if let Some(process) = slot.as_mut()
            && process.exit_status()?.is_none()
        {
            return Ok(false);
        }
        let process = Process::spawn(&self.watchdog, spec).await?;
        self.pid.store(process.pid(), Ordering::Relaxed);
        *slot = Some(process);
        Ok(true)
    }

    /// Returns the exit status, or `None` if the process is running or was never started.
    pub(crate) async fn exit_status(&self) -> Result<Option<ExitStatus>, Error> {
        match self.process.lock().await.as_mut() {
            Some(process) => process.exit_status(),
            None => Ok(None),
        }
    }

    /// Polls `probe` until it succeeds. If the process exits or the timeout passes, the error includes the end of the log.
    pub(crate) async fn until_ready<Fut>(&self, spec: &CommandSpec, timeout: Duration, probe: impl Fn() -> Fut) -> Result<(), Error>
    where
        Fut: Future<Output = Result<(), String>>,
    {
        let deadline = Instant::now() + timeout;
        let mut last = String::from("no response");
        while Instant::now() < deadline {
            if let Some(status) = self.exit_status().await? {
                return Err(Error::start(&self.name, format!("the process exited: {status}"), &spec.log));
            }
            match tokio::time::timeout(Duration::from_secs(5), probe()).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(why)) => last = why,
                Err(_) => last = "no response for 5 s".into(),
            }
            tokio::time::sleep(POLL).await;
        }
        Err(Error::start(&self.name, format!("not ready after {timeout:?}: {last}"), &spec.log))
    }

    /// Signals the process and waits for it to exit. Also resumes a frozen process, so that it can handle the signal.
    ///
    /// # Panics
    /// If no process was started, or it does not exit in time.
    pub(crate) async fn stop(&self, signal: &str, timeout: Duration) -> ExitStatus {
        let mut slot = self.process.lock().await;
        let process = slot.as_mut().unwrap_or_else(|| panic!("{} was never started", self.name));
        let pid = process.pid();
        process.signal(signal).and_then(|()| process.signal("CONT")).unwrap_or_else(|e| panic!("{}: {e}", self.name));
        tokio::time::timeout(timeout, process.wait())
            .await
            .unwrap_or_else(|_| panic!("{} (process {pid}) did not exit within {timeout:?} of SIG{signal}", self.name))
            .unwrap_or_else(|e| panic!("{}: {e}", self.name))
    }

    /// Signals the process.
    ///
    /// # Panics
    /// If it is not running.
    pub(crate) async fn signal(&self, signal: &str) {
        let mut slot = self.process.lock().await;
        let process = slot.as_mut().unwrap_or_else(|| panic!("{} was never started", self.name));
        let exit_status = process.exit_status().unwrap_or_else(|e| panic!("{}: {e}", self.name));
        assert!(exit_status.is_none(), "{} is not running: {exit_status:?}", self.name);
        proc::signal(signal, &[process.pid()]).unwrap_or_else(|e| panic!("{}: {e}", self.name));
    }
}
