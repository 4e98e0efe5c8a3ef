//! Runs a Postgres cluster in its own network namespace, so that tests can cut its link below TCP: packets are retransmitted, connections
//! stay half open, and neither side gets an error. The namespace is unnamed, so it disappears with its last process. Retransmissions can
//! keep it and its veth pair alive for another minute, so the watchdog (`watchdog.rs`) deletes the pair, however this process exits.
//!
//! The link has two pairs of addresses. Instances use the first, which can be cut. The testbed and the test use the second. All
//! are in 127.0.0.0/8, because instances require TLS for any other Postgres address.
//!
//! To cut one direction, the sender gets a neighbour entry with an unused MAC address. The receiver then drops its frames
//! silently, as if the cable were dead. A blackhole route would not work, because the sender would get an error at once.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::Error;
use crate::process::{CommandSpec, Process, run_tool};
use crate::watchdog::{ProcessKind, Watchdog};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Keeps the namespace alive. Creates a marker file once it is ready.
const HOLDER_SCRIPT: &str = "ip link set lo up && touch \"$1\" && exec sleep 100000";
/// Runs outside the namespace. `$1` is the holder's process id, `$2` the outer interface, and `$3` the addresses' first three octets.
const SETUP: &str = "set -e
ip link add \"$2\" type veth peer name line netns \"$1\"
echo 1 >\"/proc/sys/net/ipv4/conf/$2/route_localnet\"
ip addr add \"$3.1/30\" dev \"$2\"
ip addr add \"$3.5/30\" dev \"$2\"
ip link set \"$2\" up
exec nsenter -t \"$1\" -n sh -ec 'echo 1 >/proc/sys/net/ipv4/conf/line/route_localnet
ip addr add \"$1.2/30\" dev line
ip addr add \"$1.6/30\" dev line
ip link set line up' sh \"$3\"";
/// Tries every required operation in a temporary namespace.
const PROBE: &str = "set -e
ip link add trial type veth peer name other
echo 1 >/proc/sys/net/ipv4/conf/trial/route_localnet
ip addr add 127.64.0.1/30 dev trial
ip link set trial up
ip neigh replace 127.64.0.2 lladdr 02:00:00:00:00:99 dev trial nud permanent";
/// A MAC address that no interface has.
const UNUSED_MAC: &str = "02:00:00:00:00:99";

/// The traffic that a cut link drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    /// Packets from the instances.
    Requests,
    /// Packets from Postgres.
    Replies,
    /// Packets in both directions.
    Both,
}

/// Returns the reason why this machine cannot give a home its own network namespace, or `None` if it can. That needs root, `ip`
/// and veth support.
#[must_use]
pub fn netns_unavailable_reason() -> Option<String> {
    let probe = Command::new("unshare").args(["-n", "sh", "-c", PROBE]).stdin(Stdio::null()).output();
    match probe {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or("a namespace cannot be made").to_owned()),
        Err(e) => Some(format!("unshare: {e}")),
    }
}

#[derive(Debug)]
pub(super) struct Link {
    /// A sleeping process that keeps the namespace alive.
    holder: Process,
    watchdog: Arc<Watchdog>,
    /// The name of the veth interface outside the namespace.
    interface: String,
    /// The first three octets of the addresses.
    net: String,
    log: PathBuf,
}

impl Link {
    /// Creates the namespace and its veth pair.
    pub(super) async fn create(dir: &Path, watchdog: &Arc<Watchdog>) -> Result<Self, Error> {
        let (ready, log) = (dir.join("line.ready"), dir.join("line.log"));
        let spec = CommandSpec {
            name: "a network namespace".into(),
            kind: ProcessKind::Tool,
            program: "/usr/bin/unshare".into(),
            args: ["-n", "sh", "-c", HOLDER_SCRIPT, "hold"].map(Into::into).into_iter().chain([ready.clone().into()]).collect(),
            env: Vec::new(),
            user: None,
            log: log.clone(),
        };
        let mut holder = Process::spawn(watchdog, &spec).await?;
        let began = Instant::now();
        while !ready.exists() {
            if holder.exit_status()?.is_some() || began.elapsed() > TIMEOUT {
                return Err(Error::tool(&spec.name, "it could not be made (this needs root)", &spec.log));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        // Derive the name and addresses from the holder's process id, so that concurrent testbeds do not collide.
        let pid = holder.pid();
        let (interface, net) = (format!("dedup{pid}"), format!("127.{}.{}", 64 + (pid >> 8) % 63, pid & 255));
        let new = Self { holder, watchdog: Arc::clone(watchdog), interface, net, log };
        watchdog.add_link(&new.interface)?;
        new.shell(SETUP, &[&pid.to_string(), &new.interface, &new.net]).await?;
        Ok(new)
    }

    /// Returns the server's address for instances.
    pub(super) fn cuttable_host(&self) -> String {
        format!("{}.2", self.net)
    }

    /// Returns the server's address for tests, which a cut does not affect.
    pub(super) fn direct_host(&self) -> String {
        format!("{}.6", self.net)
    }

    /// Returns the `listen_addresses` setting for both addresses.
    pub(super) fn listen(&self) -> (String, String) {
        ("listen_addresses".into(), format!("'{},{}'", self.cuttable_host(), self.direct_host()))
    }

    /// Allows logins from the link's addresses in `pg_hba.conf`.
    pub(super) fn allow_logins(data: &Path) -> Result<(), Error> {
        let open = std::fs::OpenOptions::new().append(true).open(data.join("pg_hba.conf"));
        open.and_then(|mut file| file.write_all(b"host all all 127.0.0.0/8 scram-sha-256\n")).map_err(Error::io("write pg_hba.conf"))
    }

    /// Wraps a command so that it runs in the network namespace.
    pub(super) fn wrap(&self, spec: CommandSpec) -> CommandSpec {
        spec.inside(self.holder.pid(), "-n")
    }

    async fn shell(&self, script: &str, args: &[&str]) -> Result<(), Error> {
        let shell_args = ["-c", script, "sh"].into_iter().chain(args.iter().copied());
        let spec = CommandSpec {
            name: "a shell that configures the network link".into(),
            kind: ProcessKind::Tool,
            program: "/bin/sh".into(),
            args: shell_args.map(Into::into).collect(),
            env: Vec::new(),
            user: None,
            log: self.log.clone(),
        };
        run_tool(&self.watchdog, &spec, TIMEOUT).await
    }
}

impl super::Postgres {
    /// Cuts the link between the instances and this server, until [`Postgres::restore_link`](super::Postgres::restore_link).
    ///
    /// # Panics
    /// If the testbed was started without `postgres_netns`.
    pub async fn cut_link(&self, lost: Lost) {
        let link = self.link.as_ref().expect("a testbed with postgres_netns");
        let (pid, net) = (link.holder.pid(), &link.net);
        let requests = format!("ip neigh replace {net}.2 lladdr {UNUSED_MAC} dev {} nud permanent", link.interface);
        let replies = format!("nsenter -t {pid} -n ip neigh replace {net}.1 lladdr {UNUSED_MAC} dev line nud permanent");
        let script = match lost {
            Lost::Requests => requests,
            Lost::Replies => replies,
            Lost::Both => format!("{requests} && {replies}"),
        };
        link.shell(&script, &[]).await.expect("the link can be cut");
    }

    /// Restores the link in both directions.
    ///
    /// # Panics
    /// If the testbed was started without `postgres_netns`.
    pub async fn restore_link(&self) {
        let link = self.link.as_ref().expect("a testbed with postgres_netns");
        let (pid, net, interface) = (link.holder.pid(), &link.net, &link.interface);
        // Deleting the entry of a direction that was not cut is harmless, because ARP resolves it again.
        let script = format!("ip neigh del {net}.2 dev {interface}; nsenter -t {pid} -n ip neigh del {net}.1 dev line; true");
        link.shell(&script, &[]).await.expect("the link can be restored");
    }

    /// Returns the number of frames dropped so far, in both directions.
    ///
    /// # Panics
    /// If the testbed was started without `postgres_netns`.
    #[must_use]
    pub fn lost_frames(&self) -> u64 {
        let link = self.link.as_ref().expect("a testbed with postgres_netns");
        let pid = link.holder.pid().to_string();
        let count = |program: &str, args: &[&str]| {
            let output = Command::new(program).args(args).stdin(Stdio::null()).output().ok()?;
            let links: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
            links[0]["stats64"]["rx"]["otherhost"].as_u64()
        };
        let outside = count("ip", &["-j", "-s", "-s", "link", "show", "dev", &link.interface]);
        let inside = count("nsenter", &["-t", &pid, "-n", "ip", "-j", "-s", "-s", "link", "show", "dev", "line"]);
        outside.unwrap_or(0) + inside.unwrap_or(0)
    }
}
