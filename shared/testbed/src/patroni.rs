//! A home that Patroni manages: three Postgres nodes, etcd, and an HAProxy in front.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;

use crate::process::{CommandSpec, run_tool};
use crate::slot::ProcessSlot;
use crate::template::Template;
use crate::user::{self, User};
use crate::watchdog::{ProcessKind, Watchdog};
use crate::{Error, Postgres, ports, proc, programs, wait_until};

/// The tests run the sample configuration that operators copy.
const NODE: &str = include_str!("../../../infra/patroni/patroni.yml");
const HAPROXY: &str = include_str!("../../../infra/patroni/haproxy.cfg");
const NODES: usize = 3;
const START_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const TOOL_TIMEOUT: Duration = Duration::from_secs(60);

/// The Patroni agents, etcd and HAProxy of a home. The nodes are [`Region::postgres`](crate::Region) and its standbys, and any
/// of them can be the primary.
#[derive(Debug)]
pub struct Patroni {
    agents: Vec<Agent>,
    etcd: ProcessSlot,
    haproxy: ProcessSlot,
    haproxy_port: u16,
}

/// Patroni on one node.
#[derive(Debug)]
struct Agent {
    slot: ProcessSlot,
    spec: CommandSpec,
    data: PathBuf,
    config: PathBuf,
}

/// Returns the reason why Patroni cannot run on this machine, or `None` if it can.
#[must_use]
pub fn patroni_unavailable_reason() -> Option<String> {
    let missing = ["patroni", "etcd", "haproxy"].into_iter().find(|program| programs::installed(program).is_err())?;
    Some(format!("{missing} is not installed (`sh infra/setup.sh ha` installs it)"))
}

impl Patroni {
    /// Starts the cluster. On return, the first node is the primary and the others are its synchronous standbys.
    pub(crate) async fn start(region: &str, dir: &Path, watchdog: &Arc<Watchdog>) -> Result<(Self, Vec<Postgres>), Error> {
        let user = user::for_stores()?;
        let free = || ports::free().map_err(Error::io("find a free port"));
        // The shards of a region need the same passwords.
        let password = Template::get().await?.password.clone();
        let [etcd_port, peer_port, haproxy_port] = [free()?, free()?, free()?];
        let (etcd, etcd_spec) = etcd(region, dir, [etcd_port, peer_port], user, watchdog)?;
        etcd.launch(&etcd_spec).await?;
        etcd.until_ready(&etcd_spec, START_TIMEOUT, || listens(etcd_port)).await?;

        let (mut agents, mut nodes, mut haproxy_config) =
            (Vec::new(), Vec::new(), HAPROXY.replace("0.0.0.0:5000", &format!("127.0.0.1:{haproxy_port}")));
        for n in 1..=NODES {
            let (port, rest) = (free()?, free()?);
            let node_dir = dir.join(format!("pg{n}"));
            user::private_dir(&node_dir, user)?;
            let with_local_address = |text: &str| text.replace(&format!("pg{n}.eu.example.net:5432"), &format!("127.0.0.1:{port}"));
            haproxy_config = with_local_address(&haproxy_config).replacen("check port 8008", &format!("check port {rest}"), 1);
            let bin = programs::postgres("postgres")?;
            let text = with_local_address(&NODE.replace("pg1", &format!("pg{n}")))
                .replace("scope: eu", &format!("scope: {region}"))
                .replace("0.0.0.0:8008", &format!("127.0.0.1:{rest}"))
                .replace(&format!("pg{n}.eu.example.net:8008"), &format!("127.0.0.1:{rest}"))
                .replace("etcd1.eu.example.net:2379,etcd2.eu.example.net:2379,etcd3.eu.example.net:2379", &format!("127.0.0.1:{etcd_port}"))
                .replace("0.0.0.0:5432", &format!("127.0.0.1:{port}"))
                .replace("/var/lib/postgresql/15/eu", &node_dir.join("postgres").display().to_string())
                .replace("/var/lib/postgresql/eu.pgpass", &node_dir.join("pgpass").display().to_string())
                .replace("/usr/lib/postgresql/15/bin", &bin.parent().unwrap_or(Path::new("/")).display().to_string())
                .replace("@SUPERUSER_PASSWORD@", &format!("'{password}'"))
                .replace("@REPLICATOR_PASSWORD@", &format!("'{password}'"))
                .replace("@REWINDER_PASSWORD@", &format!("'{password}'"))
                .replace("hostssl", "host")
                .replace("10.0.0.0/8", "127.0.0.1/32")
                // Keep all files inside the testbed's directory.
                .replace(
                    "        max_connections: 200\n",
                    "        max_connections: 200\n        unix_socket_directories: ''\n        dynamic_shared_memory_type: mmap\n",
                );
            let config = node_dir.join("patroni.yml");
            user::private_file(&config, &text, user)?;
            let spec = CommandSpec {
                name: format!("Patroni of {region}, node {n}"),
                kind: ProcessKind::Service,
                program: programs::installed("patroni")?,
                args: vec![config.clone().into()],
                env: Vec::new(),
                user,
                log: dir.join(format!("patroni-{n}.log")),
            };
            let agent = Agent { slot: ProcessSlot::new(&spec.name, watchdog), spec, data: node_dir.join("postgres"), config };
            let node = Postgres::managed(&format!("{region}, node {n}"), &node_dir, port, &password, watchdog)?;
            agent.slot.launch(&agent.spec).await?;
            agents.push(agent);
            if n == 1 {
                wait_until("the first node is the primary", START_TIMEOUT, || async { node.synchronous_standbys().await.map(drop) }).await;
            }
            nodes.push(node);
        }
        let config = dir.join("haproxy.cfg");
        user::private_file(&config, &haproxy_config, user)?;
        let spec = CommandSpec {
            name: format!("HAProxy of {region}"),
            kind: ProcessKind::Service,
            program: programs::installed("haproxy")?,
            args: vec!["-db".into(), "-f".into(), config.into()],
            env: Vec::new(),
            user,
            log: dir.join("haproxy.log"),
        };
        let haproxy = ProcessSlot::new(&spec.name, watchdog);
        haproxy.launch(&spec).await?;
        haproxy.until_ready(&spec, START_TIMEOUT, || listens(haproxy_port)).await?;
        let new = Self { agents, etcd, haproxy, haproxy_port };
        new.wait_until_in_sync(&nodes.iter().collect::<Vec<_>>()).await;
        Ok((new, nodes))
    }

    /// Returns the port on 127.0.0.1 that HAProxy forwards to the primary.
    #[must_use]
    pub fn haproxy_port(&self) -> u16 {
        self.haproxy_port
    }

    /// Waits until one node is the primary and the other two confirm its commits. Returns the primary's index.
    ///
    /// # Panics
    /// On timeout.
    pub async fn wait_until_in_sync(&self, nodes: &[&Postgres]) -> usize {
        wait_until("two standbys confirm the primary's commits", START_TIMEOUT * 2, || async {
            let mut reasons = Vec::new();
            for (n, node) in nodes.iter().enumerate() {
                match node.synchronous_standbys().await {
                    Ok(2) => return Ok(n),
                    other => reasons.push(format!("{other:?}")),
                }
            }
            Err(reasons.join("; "))
        })
        .await
    }

    /// Performs a planned switchover with `patronictl`, as an operator would.
    ///
    /// # Errors
    /// If Patroni rejects the switchover.
    pub async fn switch_over(&self, from: usize, to: usize) -> Result<(), Error> {
        let agent = &self.agents[from];
        let name = |n: usize| format!("pg{}", n + 1);
        let options = ["switchover", "--master", &name(from), "--candidate", &name(to), "--force"].map(Into::into);
        let spec = CommandSpec {
            name: "patronictl switchover".into(),
            kind: ProcessKind::Tool,
            program: programs::installed("patronictl")?,
            args: ["-c".into(), agent.config.clone().into()].into_iter().chain(options).collect(),
            env: vec![("LC_ALL".into(), "C.UTF-8".into())],
            ..agent.spec.clone()
        };
        run_tool(&agent.slot.watchdog(), &spec, TOOL_TIMEOUT).await
    }

    /// Simulates a crash of a node's machine, by killing Patroni and Postgres together.
    ///
    /// # Panics
    /// If it is not running.
    pub async fn kill9(&self, n: usize) {
        let agent = &self.agents[n];
        let text = std::fs::read_to_string(agent.data.join("postmaster.pid")).expect("a running Postgres has this file");
        let postmaster: u32 = text.lines().next().and_then(|pid| pid.parse().ok()).expect("it begins with the process id");
        let backends = proc::children(postmaster).into_iter().map(|(pid, _)| pid);
        let all: Vec<u32> = std::iter::once(postmaster).chain(backends).collect();
        agent.slot.signal("STOP").await;
        proc::signal("KILL", &all).expect("the shell can send a signal");
        agent.slot.stop("KILL", STOP_TIMEOUT).await;
    }

    /// Restarts Patroni on a killed node.
    ///
    /// # Errors
    /// If Patroni cannot be started.
    pub async fn restart(&self, n: usize) -> Result<(), Error> {
        let agent = &self.agents[n];
        agent.slot.launch(&agent.spec).await.map(drop)
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = &ProcessSlot> {
        self.agents.iter().map(|agent| &agent.slot).chain([&self.etcd, &self.haproxy])
    }
}

fn etcd(
    region: &str,
    dir: &Path,
    [port, peer_port]: [u16; 2],
    user: Option<User>,
    watchdog: &Arc<Watchdog>,
) -> Result<(ProcessSlot, CommandSpec), Error> {
    let data = dir.join("etcd");
    user::private_dir(&data, user)?;
    let (client, peer) = (format!("http://127.0.0.1:{port}"), format!("http://127.0.0.1:{peer_port}"));
    let options = [
        ("--name", "etcd1"),
        ("--listen-client-urls", &client),
        ("--advertise-client-urls", &client),
        ("--listen-peer-urls", &peer),
        ("--initial-advertise-peer-urls", &peer),
        ("--initial-cluster", &format!("etcd1={peer}")),
    ];
    let mut args: Vec<std::ffi::OsString> = options.iter().flat_map(|(name, value)| [name.into(), value.into()]).collect();
    args.extend(["--data-dir".into(), data.into()]);
    let spec = CommandSpec {
        name: format!("etcd of {region}"),
        // The watchdog stops this kind after the services, so Patroni can still reach etcd while it shuts down.
        kind: ProcessKind::Redis,
        program: programs::installed("etcd")?,
        args,
        env: Vec::new(),
        user,
        log: dir.join("etcd.log"),
    };
    Ok((ProcessSlot::new(&spec.name, watchdog), spec))
}

async fn listens(port: u16) -> Result<(), String> {
    TcpStream::connect(("127.0.0.1", port)).await.map(drop).map_err(|e| e.to_string())
}
