//! Runs one `dedup serve` process (an instance) for a test, which can kill, freeze and restart it.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::config::{self, Home, Instance};
use crate::process::CommandSpec;
use crate::slot::ProcessSlot;
use crate::watchdog::{ProcessKind, Watchdog};
use crate::{Error, Options, ports, user};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A service instance. Its port, configuration and log file persist across restarts.
#[derive(Debug)]
pub struct Service {
    slot: ProcessSlot,
    port: AtomicU16,
    program: PathBuf,
    env: Vec<(String, String)>,
    config: PathBuf,
    ready_file: PathBuf,
    log: PathBuf,
}

impl Service {
    pub(crate) async fn create(
        instance: &Instance,
        dir: &Path,
        homes: &[Home],
        env: Vec<(String, String)>,
        options: &Options,
        watchdog: &Arc<Watchdog>,
    ) -> Result<Self, Error> {
        let file = |suffix: &str| dir.join(format!("{}.{suffix}", instance.name));
        let new = Self {
            slot: ProcessSlot::new(&instance.name, watchdog),
            port: AtomicU16::new(0),
            program: options.dedup_bin.clone(),
            env,
            config: file("toml"),
            ready_file: file("ready.json"),
            log: file("log"),
        };
        let start = async |port| {
            new.port.store(port, Ordering::Relaxed);
            let text = config::text(instance, port, homes, &options.extra_config, &options.extra_tables);
            user::private_file(&new.config, &text, None)?;
            new.start().await
        };
        ports::start_on_free(start).await?;
        Ok(new)
    }

    /// Returns `http://127.0.0.1:PORT`, without a trailing slash.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port())
    }

    /// TCP port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.load(Ordering::Relaxed)
    }

    /// Returns the instance's name, such as `eu-1`.
    #[must_use]
    pub fn name(&self) -> &str {
        self.slot.name()
    }

    /// Returns the id of the current or most recent process.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.slot.pid()
    }

    /// Returns the path of the log, which has the stdout and stderr of all restarts.
    #[must_use]
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Returns the path of the configuration file. Changes apply at the next start.
    #[must_use]
    pub fn config_path(&self) -> &Path {
        &self.config
    }

    /// Returns the exit status, or `None` while the instance is running.
    ///
    /// # Panics
    /// If the status cannot be read.
    pub async fn exit_status(&self) -> Option<ExitStatus> {
        self.slot.exit_status().await.expect("the child's status is readable")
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

    /// Starts the instance unless it is running, and waits until `/readyz` returns 200.
    ///
    /// # Errors
    /// If it fails to start. The error includes the end of its log.
    pub async fn start(&self) -> Result<(), Error> {
        let spec = CommandSpec {
            name: self.name().into(),
            kind: ProcessKind::Service,
            program: self.program.clone(),
            args: vec![
                "serve".into(),
                "--config".into(),
                self.config.clone().into(),
                "--ready-file".into(),
                self.ready_file.clone().into(),
            ],
            env: self.env.clone(),
            user: None,
            log: self.log.clone(),
        };
        // A ready file from an earlier start would signal readiness too soon.
        std::fs::remove_file(&self.ready_file).ok();
        self.slot.launch(&spec).await?;
        self.slot.until_ready(&spec, START_TIMEOUT, || self.ready()).await
    }

    /// Freezes the instance. Connections stay open but get no responses.
    ///
    /// # Panics
    /// If it is not running.
    pub async fn sigstop(&self) {
        self.slot.signal("STOP").await;
    }

    /// Resumes a frozen instance.
    ///
    /// # Panics
    /// If it is not running.
    pub async fn sigcont(&self) {
        self.slot.signal("CONT").await;
    }

    pub(crate) fn slot(&self) -> &ProcessSlot {
        &self.slot
    }

    async fn ready(&self) -> Result<(), String> {
        let listen = self.listening()?;
        let mut stream = TcpStream::connect(&listen).await.map_err(|e| e.to_string())?;
        let request = format!("GET /readyz HTTP/1.1\r\nHost: {listen}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.map_err(|e| e.to_string())?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.map_err(|e| e.to_string())?;
        match response.split(' ').nth(1) {
            Some("200") => Ok(()),
            _ => Err(format!("/readyz returned {response}")),
        }
    }

    /// Reads the address that serves `/readyz` from the ready file: the admin listener, if there is one.
    fn listening(&self) -> Result<String, String> {
        let text = std::fs::read_to_string(&self.ready_file).map_err(|e| format!("no ready file yet: {e}"))?;
        let json: serde_json::Value = serde_json::from_str(&text).map_err(|e| format!("ready file: {e}"))?;
        let address = ["admin_listen", "listen"].iter().find_map(|name| json[name].as_str());
        address.map(String::from).ok_or_else(|| format!("ready file without an address: {text}"))
    }
}
