//! The SQL calls that change topics.
//!
//! Each home has its own copy of a topic (see `mod.rs`). Some changes first close the topic: new requests wait, and the change waits for
//! the requests in flight. `closing` is the id of such a change.

use deadpool_postgres::Client;
use dedup_core::{Topic, TopicPolicy};
use tokio_postgres::types::Type;
use uuid::Uuid;

use super::changes::TopicAudit;
use crate::home::TopicRow;
use crate::postgres::calls::Params;
use crate::postgres::{CallError, Identity, classify};

/// Marks a copy as a new change, which the home may reject in favor of a concurrent one. Otherwise the copy is already accepted.
#[derive(Clone, Copy)]
pub(super) struct Proposal<'a> {
    /// The copy replaces only the one with this stamp (the random id of an update).
    pub expected_stamp: Option<Uuid>,
    pub audit: &'a TopicAudit<'a>,
}

/// Stores a copy of a topic unless the home has a newer one. Returns the version and stamp that the home has afterwards.
///
/// A proposal loses against a copy of the same version, whatever its stamp. A closed topic accepts only the change that it was
/// closed for.
pub(super) async fn call_put_topic(client: &Client, row: &TopicRow, proposal: Option<Proposal<'_>>) -> Result<(i64, Uuid), CallError> {
    let sql = "SELECT version, stamp FROM dedup.put_topic_v3(
        $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19) /* dedup: put topic */";
    let TopicPolicy { topic, version, generation, window, lease_ms, lease_max_ms, keep_key, default_region, .. } = &row.policy;
    let policies = serde_json::to_string(&row.policy.policies).expect("policies can be written as JSON");
    let keep_results_ms = row.policy.keep_results_ms.unwrap_or(-1);
    let identity: Params<'_> = &[&topic.as_str(), version, &row.stamp, generation, &groups_text(&row.policy), &row.deleted];
    let settings: Params<'_> =
        &[&window.to_stored(), lease_ms, lease_max_ms, &keep_key.as_str(), default_region, &keep_results_ms, &policies];
    let conditions: Params<'_> = &[&proposal.is_some(), &row.closing.is_some(), &proposal.and_then(|proposal| proposal.expected_stamp)];
    let audit = proposal.map(|proposal| proposal.audit);
    let changes = audit.map(|audit| serde_json::to_string(&audit.changes).expect("changes can be written as JSON"));
    let audit: Params<'_> = &[&audit.map(|audit| audit.action), &audit.map(|audit| audit.actor), &changes];
    let statement = client.prepare_cached(sql).await.map_err(classify)?;
    let stored = client.query_one(&statement, &[identity, settings, conditions, audit].concat()).await.map_err(classify)?;
    Ok((stored.get(0), stored.get(1)))
}

fn groups_text(policy: &TopicPolicy) -> String {
    serde_json::to_string(&policy.groups).expect("groups can be written as JSON")
}

/// Closes a topic for `ms` and returns its version, or `None` if it does not exist or another change has closed it.
///
/// `deletes` is set for a deletion or a removal of states (`closed.rs`). Another home may have applied such a change, so the timeout alone
/// does not reopen the topic: `repair.rs` first checks that the change can no longer happen.
pub async fn call_close_topic(client: &Client, topic: &Topic, closing: Uuid, deletes: bool, ms: i32) -> Result<Option<i64>, CallError> {
    let sql = "SELECT status, version FROM dedup.close_topic_v1($1, $2, $3, $4) /* dedup: close topic */";
    let row = client
        .query_typed_one(sql, &[(&topic.as_str(), Type::TEXT), (&closing, Type::UUID), (&deletes, Type::BOOL), (&ms, Type::INT4)])
        .await
        .map_err(classify)?;
    Ok(row.get(1))
}

/// Counts the entities of a machine in each of these states.
pub async fn call_entities_in(client: &Client, machine: &Topic, states: &[String]) -> Result<Vec<(String, i64)>, CallError> {
    let sql = "SELECT state, entities FROM dedup.entities_in_v1($1, $2) /* dedup: entities in */";
    let rows = client.query_typed(sql, &[(&machine.as_str(), Type::TEXT), (&states, Type::TEXT_ARRAY)]).await.map_err(classify)?;
    Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
}

/// Reopens a topic that the change `closing` has closed.
pub async fn call_open_topic(client: &Client, topic: &Topic, closing: Uuid, only_if_expired: bool) -> Result<bool, CallError> {
    let sql = "SELECT dedup.open_topic_v1($1, $2, $3) /* dedup: open topic */";
    let row = client.query_typed_one(sql, &[(&topic.as_str(), Type::TEXT), (&closing, Type::UUID), (&only_if_expired, Type::BOOL)]).await;
    Ok(row.map_err(classify)?.get(0))
}

/// Waits up to `ms` for transactions that began before the topic was closed, and returns whether it may have live records.
/// Returns `None` if a transaction is still open, or the topic has reopened.
pub async fn call_await_closed(client: &Client, topic: &Topic, closing: Uuid, ms: i32) -> Result<Option<bool>, CallError> {
    let sql = "SELECT status, used FROM dedup.await_closed_v1($1, $2, $3) /* dedup: await closed topic */";
    let row =
        client.query_typed_one(sql, &[(&topic.as_str(), Type::TEXT), (&closing, Type::UUID), (&ms, Type::INT4)]).await.map_err(classify)?;
    Ok((row.get::<_, &str>(0) == "ok").then(|| row.get(1)))
}

/// Forgets keys by raising the generations (counters that are hashed into every stored key) to those in `policy`, and reopens the topic.
/// Returns the position in the forget log, or `None` if the topic had already reopened and nothing changed.
pub async fn call_raise_generation(
    client: &Client,
    identity: &Identity,
    policy: &TopicPolicy,
    closing: Uuid,
    actor: &str,
    group: &str,
    reason: &str,
) -> Result<Option<i64>, CallError> {
    let sql = "SELECT status, pos FROM dedup.raise_generation_v1($1, $2, $3, $4, $5, $6, $7, $8, $9) /* dedup: raise generation */";
    let params: Params<'_> = &[&policy.topic.as_str(), &closing, &policy.generation, &groups_text(policy), &actor, &group, &reason];
    let row = client.query_one(sql, &identity.with(params)).await.map_err(classify)?;
    Ok(if row.get::<_, &str>(0) == "ok" { row.get(1) } else { None })
}
