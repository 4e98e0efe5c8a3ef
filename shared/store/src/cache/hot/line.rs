//! The way to the region's Redis: one server, the primary that sentinels name, or a cluster.

use std::time::Duration;

use futures_util::future::join_all;
use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use redis::cluster::ClusterClient;
use redis::cluster_async::ClusterConnection;
use redis::sentinel::{Sentinel, SentinelNodeConnectionInfo};
use redis::{Cmd, ConnectionInfo, FromRedisValue, IntoConnectionInfo, Pipeline, RedisResult, TlsMode, Value};
use secrecy::{ExposeSecret, SecretString};

use super::{HotKind, HotSettings};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Of a cluster's server, redirections included: whoever looks something up has given up long before.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(1);

/// Where lines lead to.
pub struct Place {
    kind: Kind,
    config: ConnectionManagerConfig,
}

enum Kind {
    Server(redis::Client),
    Sentinels { sentinels: Vec<ConnectionInfo>, primary: String, node: SentinelNodeConnectionInfo },
    Cluster(Box<ClusterClient>),
}

/// A connection that is shared by cloning it, and renews itself.
#[derive(Clone)]
pub enum Line {
    Server(ConnectionManager),
    Cluster(ClusterConnection),
}

impl Place {
    /// `answer_within` bounds an answer of a single server. `Err` only for an address that cannot be understood.
    pub fn new(settings: &HotSettings, answer_within: Duration) -> RedisResult<Self> {
        let config = ConnectionManagerConfig::new()
            .set_number_of_retries(1)
            .set_min_delay(Duration::from_millis(100))
            .set_connection_timeout(Some(CONNECT_TIMEOUT))
            .set_response_timeout(Some(answer_within));
        let nodes = nodes(&settings.url)?;
        let own = |node: &ConnectionInfo| login(node, settings.user.as_deref(), settings.password.as_ref());
        let kind = match &settings.kind {
            HotKind::Server => Kind::Server(redis::Client::open(own(&nodes[0]))?),
            HotKind::Sentinels { primary, password } => {
                let mut node = SentinelNodeConnectionInfo::default().set_redis_connection_info(own(&nodes[0]).redis_settings().clone());
                if settings.url.starts_with("rediss:") {
                    node = node.set_tls_mode(TlsMode::Secure);
                }
                // (Sentinels have no databases.)
                let sentinels = nodes.iter().map(|sentinel| {
                    let info = login(sentinel, None, password.as_ref());
                    let settings = info.redis_settings().clone().set_db(0);
                    info.set_redis_settings(settings)
                });
                Kind::Sentinels { sentinels: sentinels.collect(), primary: primary.clone(), node }
            }
            HotKind::Cluster => {
                let client = ClusterClient::builder(nodes.iter().map(own))
                    .connection_timeout(CONNECT_TIMEOUT)
                    .response_timeout(CLUSTER_TIMEOUT)
                    .retries(3)
                    .min_retry_wait(5)
                    .max_retry_wait(100);
                Kind::Cluster(Box::new(client.build()?))
            }
        };
        Ok(Self { kind, config })
    }

    /// A line that connects when it is used; `None` where somebody has to be asked first where it leads.
    pub fn lazy(&self) -> RedisResult<Option<Line>> {
        match &self.kind {
            Kind::Server(client) => self.to(client.clone()).map(Some),
            Kind::Sentinels { .. } | Kind::Cluster(_) => Ok(None),
        }
    }

    /// Whether another server may have taken the place of one that does not answer.
    pub fn moves(&self) -> bool {
        !matches!(self.kind, Kind::Server(_))
    }

    /// A new line, wherever the address leads by now.
    pub async fn connect(&self) -> RedisResult<Line> {
        match &self.kind {
            Kind::Server(client) => self.to(client.clone()),
            // It also asks the primary whether it is one.
            Kind::Sentinels { sentinels, primary, node } => {
                self.to(Sentinel::build(sentinels.clone())?.async_master_for(primary, Some(node)).await?)
            }
            Kind::Cluster(client) => client.get_async_connection().await.map(Line::Cluster),
        }
    }

    fn to(&self, client: redis::Client) -> RedisResult<Line> {
        ConnectionManager::new_lazy_with_config(client, self.config.clone()).map(Line::Server)
    }
}

impl Line {
    /// The answer to one command. In a cluster the driver asks for each slot by itself and puts the answers together.
    pub async fn ask<T: FromRedisValue>(&self, command: &Cmd) -> RedisResult<T> {
        match self.clone() {
            Self::Server(mut line) => command.query_async(&mut line).await,
            Self::Cluster(mut line) => command.query_async(&mut line).await,
        }
    }

    /// Carries out all commands, whose answers do not matter; the first error.
    pub async fn tell(&self, commands: &Pipeline) -> RedisResult<()> {
        match self.clone() {
            Self::Server(mut line) => commands.query_async(&mut line).await,
            // (A pipeline is for one slot there.)
            Self::Cluster(_) => join_all(commands.cmd_iter().map(|command| self.ask::<Value>(command)))
                .await
                .into_iter()
                .try_for_each(|told| told.map(drop)),
        }
    }

    /// `INFO` of every server that takes writes.
    pub async fn info(&self) -> RedisResult<Vec<String>> {
        let command = redis::cmd("INFO");
        match self {
            Self::Server(_) => Ok(vec![self.ask(&command).await?]),
            Self::Cluster(_) => Ok(self.ask::<std::collections::HashMap<String, String>>(&command).await?.into_values().collect()),
        }
    }
}

/// A field of an `INFO`.
pub fn fact<'a>(info: &'a str, name: &str) -> &'a str {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map_or("", str::trim)
}

/// `redis://a:1,b:2/0` is `redis://a:1/0` and `redis://b:2/0`.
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
