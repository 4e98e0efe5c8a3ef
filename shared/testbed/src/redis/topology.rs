//! Redis topologies: a single server, a primary with replicas and sentinels, or a cluster.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{try_join_all, try_join3};

use super::Redis;
use crate::process::{CommandSpec, run_tool};
use crate::template::hex;
use crate::watchdog::{ProcessKind, Watchdog};
use crate::{Error, ports, programs, wait_until};

/// The topology of a region's Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RedisKind {
    /// One server, accessed as the default user.
    #[default]
    Server,
    /// A primary with two replicas, which three sentinels watch.
    Sentinels,
    /// Three primaries with a replica each.
    Cluster,
}

/// The instances' permissions, from the sample ACL that operators copy.
const ACL: &str = include_str!("../../../../infra/redis-acl.conf");
/// A sentinel can take a second to connect to a new primary, and keeps its peers' reports about the old one for five.
/// With a shorter limit, it sometimes declares the new primary down and starts a second failover.
const DOWN_AFTER_MS: u32 = 5000;
const CLUSTER_NODE_TIMEOUT_MS: u32 = 1000;
const TOOL_TIMEOUT: Duration = Duration::from_secs(60);
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// All servers of one region.
#[derive(Debug, Default)]
pub(crate) struct RedisServers {
    pub(crate) first: Option<Redis>,
    pub(crate) others: Vec<Redis>,
    pub(crate) sentinels: Vec<Redis>,
}

impl RedisServers {
    pub(crate) async fn create(
        kind: RedisKind,
        region: &str,
        dir: &Path,
        args: &[String],
        watchdog: &Arc<Watchdog>,
    ) -> Result<Self, Error> {
        let password = hex(&rand::random::<[u8; 16]>());
        let acl = ACL.replace("#PASSWORD_SHA256", &format!(">{password}"));
        let server = async |name: String, lines: String| {
            let lines = format!("masterauth {password}\n{acl}{lines}");
            Redis::create_named(&name, region, dir, password.clone(), lines, args, watchdog).await
        };
        match kind {
            RedisKind::Server => Ok(Self { first: Some(Redis::create(region, dir, args, watchdog).await?), ..Self::default() }),
            RedisKind::Sentinels => {
                let first = server("redis".into(), String::new()).await?;
                let replica_config = format!("replicaof 127.0.0.1 {}\n", first.port());
                let others = try_join_all((1..=2).map(|n| server(format!("redis-{n}"), replica_config.clone()))).await?;
                let sentinel_config = format!(
                    "sentinel monitor mymaster 127.0.0.1 {} 2\nsentinel auth-pass mymaster {password}\nsentinel sentinel-pass {password}\n\
                     sentinel down-after-milliseconds mymaster {DOWN_AFTER_MS}\nsentinel failover-timeout mymaster 4000\n",
                    first.port()
                );
                let sentinel = async |n: usize| {
                    let (name, args) = (format!("sentinel-{n}"), ["--sentinel".to_owned()]);
                    Redis::create_named(&name, region, dir, password.clone(), sentinel_config.clone(), &args, watchdog).await
                };
                let (a, b, c) = try_join3(sentinel(1), sentinel(2), sentinel(3)).await?;
                wait_until_in_sync(&[&first, &others[0], &others[1]]).await;
                Ok(Self { first: Some(first), others, sentinels: vec![a, b, c] })
            }
            RedisKind::Cluster => {
                let node = async |n: usize| {
                    let bus = ports::free().map_err(Error::io("find a free port"))?;
                    let lines = format!("cluster-enabled yes\ncluster-port {bus}\ncluster-node-timeout {CLUSTER_NODE_TIMEOUT_MS}\n");
                    server(if n == 0 { "redis".into() } else { format!("redis-{n}") }, lines).await
                };
                let mut nodes = try_join_all((0..6).map(node)).await?;
                let addresses = nodes.iter().map(|node| format!("127.0.0.1:{}", node.port()));
                let cluster_args = ["create".to_owned()].into_iter().chain(addresses).chain(["--cluster-replicas".into(), "1".into()]);
                nodes[0].manage_cluster(cluster_args.collect()).await?;
                wait_until_in_sync(&nodes.iter().collect::<Vec<_>>()).await;
                Ok(Self { first: Some(nodes.remove(0)), others: nodes, sentinels: Vec::new() })
            }
        }
    }
}

/// Waits until all replicas are in sync with their primaries, which a failover requires.
pub(crate) async fn wait_until_in_sync(servers: &[&Redis]) {
    // There is one server, one primary with two replicas, or three primaries with one replica each.
    let primaries = (servers.len() / 2).max(1);
    wait_until("replicas follow their primaries", SYNC_TIMEOUT, || async {
        let (mut primaries_found, mut linked) = (0, 0);
        for server in servers {
            let info = server.send_command("INFO replication").await?;
            primaries_found += usize::from(info.contains("role:master"));
            linked += usize::from(info.contains("master_link_status:up"));
        }
        if (primaries_found, linked) == (primaries, servers.len() - primaries) {
            Ok(())
        } else {
            Err(format!("{primaries_found} primaries, {linked} replicas"))
        }
    })
    .await;
}

impl Redis {
    /// Rebalances the cluster's slots evenly or, with `uneven`, moves about a seventh of this server's slots to the others.
    ///
    /// # Errors
    /// If `redis-cli` fails.
    pub async fn move_slots(&self, uneven: bool) -> Result<(), Error> {
        let address = format!("127.0.0.1:{}", self.port());
        let mut cluster_args = vec!["rebalance".into(), address];
        if uneven {
            let response = self.send_command("CLUSTER MYID").await.map_err(|why| Error::start(self.slot.name(), why, &self.log))?;
            let id = response.lines().nth(1).unwrap_or_default().to_owned();
            cluster_args.extend(["--cluster-weight".into(), format!("{id}=0.8")]);
        }
        self.manage_cluster(cluster_args).await
    }

    async fn manage_cluster(&self, cluster_args: Vec<String>) -> Result<(), Error> {
        let spec = CommandSpec {
            name: "redis-cli --cluster".into(),
            kind: ProcessKind::Tool,
            program: programs::redis("redis-cli")?,
            args: ["--cluster".to_owned()].into_iter().chain(cluster_args).chain(["--cluster-yes".into()]).map(Into::into).collect(),
            env: vec![("REDISCLI_AUTH".into(), self.password.clone())],
            user: None,
            log: self.log.with_extension("cli.log"),
        };
        run_tool(&self.slot.watchdog(), &spec, TOOL_TIMEOUT).await
    }

    /// Whether the server currently reports itself as a primary.
    pub async fn is_primary(&self) -> bool {
        self.send_command("INFO replication").await.is_ok_and(|info| info.contains("role:master"))
    }
}
