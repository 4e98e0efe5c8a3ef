//! The SQL calls that read entities and find the claims of events.

use deadpool_postgres::Client;
use dedup_core::Digest;
use tokio_postgres::Row;

use crate::machines::types::{Effect, Entity, PastEvent};
use crate::postgres::CallError;
use crate::postgres::calls::array;
use crate::postgres::calls::{CallResult, Identity, confirmed, one, unreadable};

/// Reads one entity; `None`: there is none.
pub async fn call_entity(client: &Client, who: &Identity, entity: Digest) -> Result<CallResult<Option<Entity>>, CallError> {
    let sql = "SELECT *, dedup.confirmed_v1() AS confirmed FROM dedup.entity_v1($1, $2, $3) /* dedup: entity */";
    let row = confirmed(one(client, sql, &[&who.home_id, &who.secret_id, &entity.0]).await?)?;
    read_entity(&row).map_err(unreadable)
}

fn read_entity(row: &Row) -> Result<CallResult<Option<Entity>>, tokio_postgres::Error> {
    let status: String = row.try_get("status")?;
    let mut answers = (status == "ok").then_some(None);
    if let Some(entity_version) = row.try_get::<_, Option<i64>>("entity_version")? {
        let (version, event): (Vec<Option<i64>>, Vec<Option<String>>) = (array(row, "version")?, array(row, "event")?);
        let event_id: Vec<Option<String>> = array(row, "event_id")?;
        let (from, to): (Vec<Option<String>>, Vec<Option<String>>) = (array(row, "from_state")?, array(row, "to_state")?);
        let (at, occurred): (Vec<Option<i64>>, Vec<Option<i64>>) = (array(row, "applied_ms")?, array(row, "occurred_ms")?);
        let past = (0..version.len()).filter_map(|i| {
            let effect = Effect { from: from[i].clone()?, to: to[i].clone(), version: version[i]?, at_ms: at[i]? };
            Some(PastEvent { event: event[i].clone()?, event_id: event_id[i].clone(), occurred_ms: occurred[i], effect })
        });
        answers = Some(Some(Entity {
            version: entity_version,
            state: row.try_get("state")?,
            changed_ms: row.try_get("changed_ms")?,
            settled_state: row.try_get("settled_state")?,
            events: past.collect(),
        }));
    }
    Ok(CallResult { value: answers, status, incarnation: row.try_get("incarnation")?, home_ms: row.try_get("home_ms")? })
}

/// Returns the digest of the event claim that claim lists show with `key`.
pub async fn call_event_claim(client: &Client, machine: &str, key: &str) -> Result<Option<Digest>, CallError> {
    let row = one(client, "SELECT dedup.event_claim_v1($1, $2) /* dedup: event claim */", &[&machine, &key]).await?;
    Ok(row.try_get::<_, Option<_>>(0).map_err(unreadable)?.map(Digest))
}
