//! A local Redis that keeps nothing on disk, since it is only a cache.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use tokio::net::TcpStream;

use crate::{ChildSpec, Error, Log, Supervisor, User, programs, write_private_file};

const SETTINGS: &str = "\
bind 127.0.0.1
save ''
dbfilename dedup-never-saved.rdb
maxmemory 256mb
maxmemory-policy allkeys-lru
";

/// The installed Redis or Valkey server program.
#[derive(Debug)]
pub struct Redis {
    program: PathBuf,
}

impl Redis {
    /// Returns `None` if neither is installed.
    pub fn find() -> Option<Self> {
        ["redis-server", "valkey-server"].into_iter().find_map(programs::in_path).map(|program| Self { program })
    }

    /// Starts a server with its configuration and log in `dir`, and waits until it accepts connections.
    pub async fn start(&self, supervisor: &mut Supervisor, dir: &Path, port: u16, password: &str) -> Result<(), Error> {
        let config = dir.join("redis.conf");
        write_private_file(&config, &format!("{SETTINGS}port {port}\nrequirepass {password}\n"), None)?;
        let spec = ChildSpec {
            // Reading the configuration from stdin keeps the password out of the process list.
            args: vec!["-".into()],
            input: config,
            user: User::for_server("redis")?,
            // Redis exits if the inherited locale is not installed.
            env: vec![("LC_ALL".into(), "C".into())],
            ..ChildSpec::new("Redis".into(), self.program.clone(), Log(dir.join("redis.log")))
        };
        supervisor.start(spec, async |_| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.is_ok()).await
    }
}
