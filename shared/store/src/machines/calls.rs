//! The SQL calls that read the entities (such as orders) that state machines track, and find the claim on an event's follow-up work.

use deadpool_postgres::Client;
use dedup_core::Digest;
use tokio_postgres::Row;

use crate::machines::types::{Effect, Entity, PastEvent};
use crate::postgres::CallError;
use crate::postgres::calls::{Decoded, array, from_row, scalar};

pub const ENTITY: &str = "SELECT *, 0::bigint AS as_of, dedup.confirmed_v1() AS confirmed
                            FROM dedup.entity_v1($1, $2, $3) /* dedup: entity */";

/// Returns `None` if the entity does not exist. `settled_state` is its state before the oldest event that is still stored.
pub fn read_entity(row: &Row) -> Decoded<Option<Entity>> {
    let Some(entity_version) = row.try_get("entity_version")? else { return Ok(None) };
    let (version, event): (Vec<Option<i64>>, Vec<Option<String>>) = (array(row, "version")?, array(row, "event")?);
    let event_id: Vec<Option<String>> = array(row, "event_id")?;
    let (from, to): (Vec<Option<String>>, Vec<Option<String>>) = (array(row, "from_state")?, array(row, "to_state")?);
    let (at, occurred): (Vec<Option<i64>>, Vec<Option<i64>>) = (array(row, "applied_ms")?, array(row, "occurred_ms")?);
    let past = (0..version.len()).filter_map(|i| {
        let effect = Effect { from: from[i].clone()?, to: to[i].clone(), version: version[i]?, at_ms: at[i]? };
        Some(PastEvent { event: event[i].clone()?, event_id: event_id[i].clone(), occurred_ms: occurred[i], effect })
    });
    Ok(Some(from_row!(row, Entity { state, changed_ms, settled_state; version: entity_version, events: past.collect() })))
}

/// Returns the digest (hash) of the event's claim that `GET /v1/claims` lists under `key`.
pub async fn call_event_claim(client: &Client, machine: &str, key: &str) -> Result<Option<Digest>, CallError> {
    let sql = "SELECT dedup.event_claim_v1($1, $2) /* dedup: event claim */";
    Ok(scalar::<Option<_>>(client, sql, &[&machine, &key]).await?.map(Digest))
}
