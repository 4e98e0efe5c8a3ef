//! Stores each home's position in Redis: how far its database is known to have advanced. A new instance that finds the database behind it
//! knows that an older backup was restored.

use std::time::Duration;

use dedup_core::{DeploymentId, Secret};
use subtle::ConstantTimeEq;
use uuid::Uuid;

use super::connection::Connection;
use super::keys;
use super::tier::Inner;

/// Includes the discovery of a Sentinel primary or a cluster when the process starts.
pub(super) const TIMEOUT: Duration = Duration::from_millis(500);
const TTL_MS: i64 = 30 * 86_400_000;
const MAC_BYTES: usize = 16;

/// Passes the stored value to `update`, and stores what that returns.
pub(super) async fn sync(inner: &Inner, home: Uuid, update: impl FnOnce(&[u8]) -> Option<Vec<u8>>) -> redis::RedisResult<()> {
    let connection = loop {
        match inner.connection.load_full() {
            Some(connection) => break connection,
            None => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    };
    let Some(mut value) = update(&read_position(&connection, &inner.secret, inner.deployment(), home).await?) else { return Ok(()) };
    let key = keys::position_key(&inner.prefix(), home);
    value.extend(inner.secret.cache_mac(&[key.as_bytes(), &value]));
    connection.query(redis::cmd("SET").arg(&key).arg(value).arg("PX").arg(TTL_MS)).await
}

/// Returns the stored value, or an empty one. A forged value would take a home out of service, so values have a MAC.
pub(crate) async fn read_position(
    connection: &Connection,
    secret: &Secret,
    deployment: DeploymentId,
    home: Uuid,
) -> redis::RedisResult<Vec<u8>> {
    let key = keys::position_key(&keys::prefix(deployment), home);
    let stored: Vec<Option<Vec<u8>>> = connection.query(redis::cmd("MGET").arg(&key)).await?;
    let parts = stored.iter().flatten().find_map(|stored| stored.split_last_chunk::<MAC_BYTES>());
    let verified = parts.filter(|(value, mac)| secret.cache_mac(&[key.as_bytes(), value]).ct_eq(*mac).into());
    Ok(verified.map(|(value, _)| value.to_vec()).unwrap_or_default())
}
