//! Connections to the region's Redis: a single server, a Sentinel primary or a cluster.

use std::time::Duration;

use futures_util::future::join_all;
use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use redis::cluster::ClusterClient;
use redis::cluster_async::ClusterConnection;
use redis::sentinel::{Sentinel, SentinelNodeConnectionInfo};
use redis::{Cmd, ConnectionInfo, FromRedisValue, IntoConnectionInfo, Pipeline, RedisResult, TlsMode, Value};
use secrecy::{ExposeSecret, SecretString};

use super::{HotKind, HotSettings};
use crate::tools::timeouts::longer_in_tests;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Response timeout in a cluster, including redirections. Lookups time out much earlier.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens connections to the configured deployment.
pub struct Connector {
    kind: Kind,
    config: ConnectionManagerConfig,
}

enum Kind {
    Server(redis::Client),
    Sentinels { sentinels: Vec<ConnectionInfo>, primary: String, node: SentinelNodeConnectionInfo },
    Cluster(Box<ClusterClient>),
}

/// A multiplexed connection that reconnects automatically. Clones share it.
#[derive(Clone)]
pub enum Connection {
    /// To one server, or to the primary that Sentinel names.
    Server(ConnectionManager),
    /// To a cluster.
    Cluster(ClusterConnection),
}

impl Connector {
    /// `response_timeout` does not apply to a cluster. Fails only if the URL is invalid.
    pub fn new(settings: &HotSettings, response_timeout: Duration) -> RedisResult<Self> {
        let config = ConnectionManagerConfig::new()
            .set_number_of_retries(1)
            .set_min_delay(Duration::from_millis(100))
            .set_connection_timeout(Some(longer_in_tests(CONNECT_TIMEOUT)))
            .set_response_timeout(Some(response_timeout));
        let nodes = nodes(&settings.url)?;
        let with_login = |node: &ConnectionInfo| login(node, settings.user.as_deref(), settings.password.as_ref());
        let kind = match &settings.kind {
            HotKind::Server => Kind::Server(redis::Client::open(with_login(&nodes[0]))?),
            HotKind::Sentinels { primary, password } => {
                let mut node =
                    SentinelNodeConnectionInfo::default().set_redis_connection_info(with_login(&nodes[0]).redis_settings().clone());
                if settings.url.starts_with("rediss:") {
                    node = node.set_tls_mode(TlsMode::Secure);
                }
                // Sentinels have no databases.
                let sentinels = nodes.iter().map(|sentinel| {
                    let info = login(sentinel, None, password.as_ref());
                    let settings = info.redis_settings().clone().set_db(0);
                    info.set_redis_settings(settings)
                });
                Kind::Sentinels { sentinels: sentinels.collect(), primary: primary.clone(), node }
            }
            HotKind::Cluster => {
                let client = ClusterClient::builder(nodes.iter().map(with_login))
                    .connection_timeout(longer_in_tests(CONNECT_TIMEOUT))
                    .response_timeout(longer_in_tests(CLUSTER_TIMEOUT))
                    .retries(3)
                    .min_retry_wait(5)
                    .max_retry_wait(100);
                Kind::Cluster(Box::new(client.build()?))
            }
        };
        Ok(Self { kind, config })
    }

    /// Returns a connection that opens on first use, or `None` if the servers must be discovered first.
    pub fn lazy(&self) -> RedisResult<Option<Connection>> {
        match &self.kind {
            Kind::Server(client) => self.lazy_connection(client.clone()).map(Some),
            Kind::Sentinels { .. } | Kind::Cluster(_) => Ok(None),
        }
    }

    /// Creates a connection to the current primary or cluster.
    pub async fn connect(&self) -> RedisResult<Connection> {
        match &self.kind {
            Kind::Server(client) => self.lazy_connection(client.clone()),
            // The driver also verifies the primary's role.
            Kind::Sentinels { sentinels, primary, node } => {
                self.lazy_connection(Sentinel::build(sentinels.clone())?.async_master_for(primary, Some(node)).await?)
            }
            Kind::Cluster(client) => client.get_async_connection().await.map(Connection::Cluster),
        }
    }

    fn lazy_connection(&self, client: redis::Client) -> RedisResult<Connection> {
        ConnectionManager::new_lazy_with_config(client, self.config.clone()).map(Connection::Server)
    }
}

impl Connection {
    /// Runs one command. In a cluster, the driver splits it by slot and merges the responses.
    pub async fn query<T: FromRedisValue>(&self, command: &Cmd) -> RedisResult<T> {
        match self.clone() {
            Self::Server(mut connection) => command.query_async(&mut connection).await,
            Self::Cluster(mut connection) => command.query_async(&mut connection).await,
        }
    }

    /// Runs all commands and discards their responses. Returns the first error.
    pub async fn execute(&self, commands: &Pipeline) -> RedisResult<()> {
        match self.clone() {
            Self::Server(mut connection) => commands.query_async(&mut connection).await,
            // A cluster pipeline is limited to one slot.
            Self::Cluster(_) => join_all(commands.cmd_iter().map(|command| self.query::<Value>(command)))
                .await
                .into_iter()
                .try_for_each(|result| result.map(drop)),
        }
    }

    /// Returns the `INFO` output of every primary.
    pub async fn info(&self) -> RedisResult<Vec<String>> {
        let command = redis::cmd("INFO");
        match self {
            Self::Server(_) => Ok(vec![self.query(&command).await?]),
            Self::Cluster(_) => Ok(self.query::<std::collections::HashMap<String, String>>(&command).await?.into_values().collect()),
        }
    }
}

/// Whether the server will keep rejecting writes: it is a replica, cannot save or is loading a snapshot, or its ACL changed.
/// Running out of memory does not count, because existing values stay readable.
pub fn rejects_writes(error: &redis::RedisError) -> bool {
    error.code().is_some_and(|code| code != "OOM")
}

/// Returns a field of `INFO` output, or an empty string if it is missing.
pub fn info_field<'a>(info: &'a str, name: &str) -> &'a str {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map_or("", str::trim)
}

/// Splits `redis://a:1,b:2/0` into `redis://a:1/0` and `redis://b:2/0`.
fn nodes(url: &str) -> RedisResult<Vec<ConnectionInfo>> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let (hosts, database) = rest.split_once('/').unwrap_or((rest, ""));
    hosts.split(',').map(|host| format!("{scheme}://{host}/{database}").as_str().into_connection_info()).collect()
}

fn login(node: &ConnectionInfo, user: Option<&str>, password: Option<&SecretString>) -> ConnectionInfo {
    // The driver's CLIENT SETINFO would be logged as denied under a narrow access list.
    let mut settings = node.redis_settings().clone().set_skip_set_lib_name();
    if let Some(user) = user {
        settings = settings.set_username(user);
    }
    if let Some(password) = password {
        settings = settings.set_password(password.expose_secret());
    }
    node.clone().set_redis_settings(settings)
}
