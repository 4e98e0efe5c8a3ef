//! A helper process that cleans up after this one exits.
//!
//! `Drop` is not enough, because Ctrl-C, `abort` and `kill -9` run no destructors. The kernel always closes this process's
//! pipes, so a shell script that reads from one detects every kind of exit. A normal stop also closes the pipe, which leaves
//! only one path to test.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use crate::{Error, proc};

const SCRIPT: &str = include_str!("watchdog.sh");

/// Decides when and with which signal `watchdog.sh` stops a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessKind {
    Service,
    Tool,
    Redis,
    Postgres,
}

impl ProcessKind {
    fn as_str(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Tool => "tool",
            Self::Redis => "redis",
            Self::Postgres => "postgres",
        }
    }
}

/// A running watchdog and the directory that it will remove.
#[derive(Debug)]
pub(crate) struct Watchdog {
    dir: PathBuf,
    script: Mutex<Option<(Child, ChildStdin)>>,
    processes_started: AtomicUsize,
}

impl Watchdog {
    /// Starts the script. The script creates the directory itself, so that a crash at any moment cannot leak it.
    pub(crate) fn start() -> Result<Self, Error> {
        let mut child = Command::new("/bin/sh")
            .args(["-c", SCRIPT, "dedup-testbed-watchdog"])
            .arg(std::env::temp_dir())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // A separate process group protects it from Ctrl-C and from signals to this process's group.
            .process_group(0)
            .spawn()
            .map_err(Error::io("run /bin/sh as a watchdog"))?;
        let stdin = child.stdin.take().ok_or(Error::Watchdog("has no stdin"))?;
        let stdout = child.stdout.take().ok_or(Error::Watchdog("has no stdout"))?;
        let mut dir = String::new();
        BufReader::new(stdout).read_line(&mut dir).map_err(Error::io("read from the watchdog"))?;
        let dir = PathBuf::from(dir.trim_end_matches('\n'));
        if dir.as_os_str().is_empty() {
            return Err(Error::Watchdog("could not create a temporary directory"));
        }
        Ok(Self { dir, script: Mutex::new(Some((child, stdin))), processes_started: AtomicUsize::new(0) })
    }

    /// Returns the directory that the watchdog removes.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Registers a process to be stopped at cleanup.
    pub(crate) fn add(&self, pid: u32, kind: ProcessKind) -> Result<(), Error> {
        let start = proc::start_ticks(pid).ok_or(Error::Watchdog("was given a process that has already exited"))?;
        self.processes_started.fetch_add(1, Ordering::Relaxed);
        self.send(&format!("add {pid} {start} {}\n", kind.as_str()))
    }

    /// Returns how many processes were ever added.
    pub(crate) fn processes_started(&self) -> usize {
        self.processes_started.load(Ordering::Relaxed)
    }

    /// Unregisters a process that has been reaped. Does nothing after `close`.
    pub(crate) fn remove(&self, pid: u32) {
        self.send(&format!("del {pid}\n")).ok();
    }

    /// Registers a network link for deletion at cleanup. Call it before creating the link.
    pub(crate) fn add_link(&self, name: &str) -> Result<(), Error> {
        self.send(&format!("link {name}\n"))
    }

    /// Registers a file for removal at cleanup, unless it has been replaced by then. Supports only one file.
    pub(crate) fn add_file(&self, path: &Path) -> Result<(), Error> {
        let inode = path.metadata().map_err(Error::io("inspect a file registered for cleanup"))?.ino();
        self.send(&format!("file {inode} {}\n", path.display()))
    }

    /// Runs the cleanup and waits for it to finish. Further calls do nothing.
    pub(crate) fn close(&self) -> Result<(), Error> {
        let taken = self.script.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some((mut child, stdin)) = taken else {
            return Ok(());
        };
        drop(stdin);
        let status = child.wait().map_err(Error::io("wait for the watchdog"))?;
        if status.success() { Ok(()) } else { Err(Error::Watchdog("could not remove its temporary directory")) }
    }

    fn send(&self, line: &str) -> Result<(), Error> {
        let mut script = self.script.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, stdin) = script.as_mut().ok_or(Error::Watchdog("was already closed"))?;
        stdin.write_all(line.as_bytes()).map_err(Error::io("write to the watchdog"))
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.close().ok();
    }
}
