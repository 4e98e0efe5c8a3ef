//! Runs one Redis server of a testbed, without persistence. A test can kill, freeze and restart it.

mod topology;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::process::CommandSpec;
use crate::slot::ProcessSlot;
use crate::template::hex;
use crate::user::{self, User};
use crate::watchdog::{ProcessKind, Watchdog};
use crate::{Error, ports, programs};

pub use topology::RedisKind;
pub(crate) use topology::{RedisServers, wait_until_in_sync};

const START_TIMEOUT: Duration = Duration::from_secs(20);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A private Redis server. A restart keeps its port and password, but loses its contents.
#[derive(Debug)]
pub struct Redis {
    slot: ProcessSlot,
    program: PathBuf,
    port: AtomicU16,
    config: PathBuf,
    log: PathBuf,
    user: Option<User>,
    password: String,
    args: Vec<String>,
    /// Additional lines for `redis.conf`.
    lines: String,
}

impl Redis {
    pub(crate) async fn create(region: &str, dir: &Path, args: &[String], watchdog: &Arc<Watchdog>) -> Result<Self, Error> {
        let password = hex(&rand::random::<[u8; 16]>());
        Self::create_named("redis", region, dir, password, String::new(), args, watchdog).await
    }

    /// Creates and starts a server with its files in `dir/name`.
    async fn create_named(
        name: &str,
        region: &str,
        dir: &Path,
        password: String,
        lines: String,
        args: &[String],
        watchdog: &Arc<Watchdog>,
    ) -> Result<Self, Error> {
        let user = user::for_stores()?;
        let data = dir.join(name);
        user::private_dir(&data, user)?;
        let new = Self {
            slot: ProcessSlot::new(&format!("Redis of {region} ({name})"), watchdog),
            program: programs::redis("redis-server")?,
            port: AtomicU16::new(0),
            config: data.join("redis.conf"),
            log: dir.join(format!("{name}.log")),
            user,
            password,
            args: args.to_vec(),
            lines,
        };
        let start = async |port| {
            new.port.store(port, Ordering::Relaxed);
            // The password goes in a file, because other users of the machine can read command lines.
            user::private_file(&new.config, &new.config_text(&data), user)?;
            new.start().await
        };
        ports::start_on_free(start).await?;
        Ok(new)
    }

    /// TCP port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.load(Ordering::Relaxed)
    }

    /// Returns a `redis://` URL with the password. It names the user, because `redis-cli` treats a missing one as an empty name.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis://default:{}@127.0.0.1:{}", self.password, self.port())
    }

    /// The password of the default user.
    #[must_use]
    pub fn password(&self) -> &str {
        &self.password
    }

    /// Returns the id of the current or most recent process.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.slot.pid()
    }

    /// Returns the path of the log, which covers all restarts.
    #[must_use]
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Sends SIGKILL and waits for the process to exit. All keys are lost.
    ///
    /// # Panics
    /// If it was never started.
    pub async fn kill9(&self) {
        self.slot.stop("KILL", STOP_TIMEOUT).await;
    }

    /// Starts an empty server on the same port unless it is running, and waits until it responds.
    ///
    /// # Errors
    /// If it fails to start. The error includes the end of its log.
    pub async fn start(&self) -> Result<(), Error> {
        let mut args = vec![self.config.clone().into()];
        args.extend(self.args.iter().map(Into::into));
        let spec = CommandSpec {
            name: self.slot.name().into(),
            kind: ProcessKind::Redis,
            program: self.program.clone(),
            args,
            env: Vec::new(),
            user: self.user,
            log: self.log.clone(),
        };
        self.slot.launch(&spec).await?;
        self.slot.until_ready(&spec, START_TIMEOUT, || self.ping()).await
    }

    /// Freezes the server. Connections stay open but get no responses.
    ///
    /// # Panics
    /// If it is not running.
    pub async fn sigstop(&self) {
        self.slot.signal("STOP").await;
    }

    /// Resumes a frozen server.
    ///
    /// # Panics
    /// If it is not running.
    pub async fn sigcont(&self) {
        self.slot.signal("CONT").await;
    }

    pub(crate) fn slot(&self) -> &ProcessSlot {
        &self.slot
    }

    fn config_text(&self, data: &Path) -> String {
        format!(
            "bind 127.0.0.1\nport {}\nrequirepass {}\nsave \"\"\nappendonly no\ndaemonize no\ndir {}\n{}",
            self.port(),
            self.password,
            data.display(),
            self.lines
        )
    }

    async fn ping(&self) -> Result<(), String> {
        let response = self.send_command("PING").await?;
        if response.starts_with("+PONG") { Ok(()) } else { Err(response) }
    }

    /// Sends a command and returns the raw response.
    async fn send_command(&self, command: &str) -> Result<String, String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port())).await.map_err(|e| e.to_string())?;
        let hello = format!("AUTH {}\r\n{command}\r\n", self.password);
        stream.write_all(hello.as_bytes()).await.map_err(|e| e.to_string())?;
        // Half-close the connection, because sentinels do not support QUIT.
        stream.shutdown().await.map_err(|e| e.to_string())?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.map_err(|e| e.to_string())?;
        response.strip_prefix("+OK\r\n").map(str::to_owned).ok_or(response)
    }
}
