//! Reads what a home records about key prefixes that are sharded (spread over several homes) or that `dedup reshard` has moved.

use dedup_core::Ownership;
use tokio_postgres::GenericClient;
use uuid::Uuid;

use super::JsonText;

/// The first schema version with shards.
pub(super) const SHARDS_SINCE: i32 = 46;

/// A home's prefixes and their history.
#[derive(Debug, Clone)]
pub struct ShardState {
    /// Its prefixes and shard map.
    pub ownership: Ownership,
    pub(crate) handovers: Vec<Handover>,
    /// The id that the home was created with. A recovery or reshard changes only the current id.
    pub first_home_id: Uuid,
}

/// One move of a prefix from this home to others by `dedup reshard`.
#[derive(Debug, Clone, serde::Deserialize)]
pub(crate) struct Handover {
    /// The home's epoch before the move. The epoch is a counter that each move raises, and a claim's fencing token contains the epoch in
    /// which it was issued. Claims of this or an earlier epoch may have moved.
    pub epoch: i32,
    /// The homes that have the prefix afterwards.
    pub homes: Vec<String>,
}

impl ShardState {
    /// Returns the state of a home whose schema predates shards.
    pub(super) fn unsharded(prefixes: Vec<String>, home_id: Uuid) -> Self {
        Self { ownership: Ownership { prefixes, ..Ownership::default() }, handovers: Vec::new(), first_home_id: home_id }
    }
}

pub(crate) async fn call_shards(client: &impl GenericClient) -> Result<ShardState, tokio_postgres::Error> {
    let row = client.query_typed_one("SELECT * FROM dedup.shards_v1() /* dedup: hello */", &[]).await?;
    let (JsonText(shards), JsonText(handovers)) = (row.try_get("shards")?, row.try_get("handovers")?);
    Ok(ShardState {
        ownership: Ownership { prefixes: row.try_get("prefixes")?, shards },
        handovers,
        first_home_id: row.try_get("first_home_id")?,
    })
}
