//! Spawns processes and registers them with the watchdog, the helper that stops them when this process exits, so that none can be leaked.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

use crate::user::User;
use crate::watchdog::{ProcessKind, Watchdog};
use crate::{Error, proc};

/// Waits for a line on stdin before it executes the program. If this process dies before registering the child with the
/// watchdog, the line never arrives and the child exits. `env` resets the signal dispositions inherited from background jobs
/// and `nohup`.
const GATE: &str = "read -r go && exec env --default-signal \"$@\" </dev/null";

/// A command to run.
#[derive(Debug, Clone)]
pub(crate) struct CommandSpec {
    pub(crate) name: String,
    /// Tells the watchdog how to stop it.
    pub(crate) kind: ProcessKind,
    pub(crate) program: PathBuf,
    pub(crate) args: Vec<OsString>,
    pub(crate) env: Vec<(String, String)>,
    pub(crate) user: Option<User>,
    /// Both output streams are appended here.
    pub(crate) log: PathBuf,
}

impl CommandSpec {
    /// Wraps the command so that it runs in a namespace (`-m` or `-n`) of the process `holder`.
    pub(crate) fn inside(self, holder: u32, which: &str) -> Self {
        let mut args = vec!["-t".into(), holder.to_string().into(), which.into()];
        if let Some(user) = self.user {
            args.extend(["-S".into(), user.uid.to_string().into(), "-G".into(), user.gid.to_string().into()]);
        }
        args.push(self.program.into());
        args.extend(self.args);
        Self { program: "/usr/bin/nsenter".into(), args, user: None, ..self }
    }
}

/// A child process that is registered with the watchdog.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    pid: u32,
    watchdog: Arc<Watchdog>,
}

impl Process {
    pub(crate) async fn spawn(watchdog: &Arc<Watchdog>, spec: &CommandSpec) -> Result<Self, Error> {
        let failed = || format!("start {}", spec.name);
        let log = open_log(&spec.log)?;
        let mut command = Command::new("/bin/sh");
        // The developer's own DEDUP_* variables must not configure the testbed's servers.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("DEDUP_")) {
            command.env_remove(name);
        }
        command
            .args(["-c", GATE, &spec.name])
            .arg(&spec.program)
            .args(&spec.args)
            .envs(spec.env.iter().map(|(k, v)| (k, v)))
            .current_dir(watchdog.dir())
            .stdin(Stdio::piped())
            .stdout(log.try_clone().map_err(Error::io(failed()))?)
            .stderr(log)
            .process_group(0);
        if let Some(user) = spec.user {
            command.uid(user.uid).gid(user.gid);
        }
        let mut child = command.spawn().map_err(Error::io(failed()))?;
        let mut gate = child.stdin.take().ok_or(Error::Watchdog("has no gate"))?;
        let pid = child.id().ok_or(Error::Watchdog("was given a process that has already exited"))?;
        watchdog.add(pid, spec.kind)?;
        gate.write_all(b"go\n").await.map_err(Error::io(failed()))?;
        Ok(Self { child, pid, watchdog: Arc::clone(watchdog) })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.pid
    }

    /// Waits for the process to exit.
    pub(crate) async fn wait(&mut self) -> Result<ExitStatus, Error> {
        let status = self.child.wait().await.map_err(Error::io("wait for a process"))?;
        self.watchdog.remove(self.pid);
        Ok(status)
    }

    /// Returns the exit status, or `None` while the process is running.
    pub(crate) fn exit_status(&mut self) -> Result<Option<ExitStatus>, Error> {
        let status = self.child.try_wait().map_err(Error::io("check the status of a process"))?;
        if status.is_some() {
            self.watchdog.remove(self.pid);
        }
        Ok(status)
    }

    /// Sends a signal, unless the process has exited.
    pub(crate) fn signal(&mut self, name: &str) -> Result<(), Error> {
        match self.exit_status()? {
            Some(_) => Ok(()),
            None => proc::signal(name, &[self.pid]),
        }
    }
}

/// Runs a helper program to completion, or kills it after `timeout`.
pub(crate) async fn run_tool(watchdog: &Arc<Watchdog>, spec: &CommandSpec, timeout: Duration) -> Result<(), Error> {
    let mut process = Process::spawn(watchdog, spec).await?;
    let why = match tokio::time::timeout(timeout, process.wait()).await {
        Ok(status) => match status? {
            status if status.success() => return Ok(()),
            status => status.to_string(),
        },
        Err(_) => {
            process.signal("KILL")?;
            format!("still running after {timeout:?}")
        }
    };
    Err(Error::tool(&spec.name, why, &spec.log))
}

fn open_log(path: &Path) -> Result<std::fs::File, Error> {
    std::fs::OpenOptions::new().create(true).append(true).open(path).map_err(Error::io(format!("open the log {}", path.display())))
}
