//! The SQL calls that change topics.

use deadpool_postgres::Client;
use dedup_core::{Topic, TopicPolicy};
use tokio_postgres::types::Type;
use uuid::Uuid;

use crate::home::TopicRow;
use crate::postgres::calls::Params;
use crate::postgres::{CallError, Identity, classify};

/// Offers a copy; answers what the home has afterwards. `next`: only if its version is higher; `of`: and only in place of that stamp. One that the topic
/// was closed for says so (`closing`), and is taken first only while it is.
pub async fn call_put_topic(client: &Client, row: &TopicRow, next: bool, of: Option<Uuid>) -> Result<(i64, Uuid), CallError> {
    let p = &row.policy;
    let sql = "SELECT version, stamp FROM dedup.put_topic_v2($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16) /* dedup: put topic */";
    let TopicPolicy { version, generation, lease_ms, lease_max_ms, default_region, .. } = p;
    let policies = serde_json::to_string(&p.policies).expect("words and numbers are JSON");
    let identity: Params<'_> = &[&p.topic.as_str(), version, &row.stamp, generation, &groups_text(p), &row.deleted];
    let settings: Params<'_> =
        &[&p.window.to_stored(), lease_ms, lease_max_ms, &p.keep_key.as_str(), default_region, &p.keep_results_ms.unwrap_or(-1), &policies];
    let conditions: Params<'_> = &[&next, &row.closing.is_some(), &of];
    let statement = client.prepare_cached(sql).await.map_err(classify)?;
    let kept = client.query_one(&statement, &[identity, settings, conditions].concat()).await.map_err(classify)?;
    Ok((kept.get(0), kept.get(1)))
}

fn groups_text(policy: &TopicPolicy) -> String {
    serde_json::to_string(&policy.groups).expect("names and numbers are JSON")
}

/// Closes a topic for `ms` and returns its version, or `None` if it does not exist or another change has closed it.
pub async fn call_close_topic(client: &Client, topic: &Topic, closing: Uuid, deletes: bool, ms: i32) -> Result<Option<i64>, CallError> {
    let sql = "SELECT status, version FROM dedup.close_topic_v1($1, $2, $3, $4) /* dedup: close topic */";
    let row = client
        .query_typed_one(sql, &[(&topic.as_str(), Type::TEXT), (&closing, Type::UUID), (&deletes, Type::BOOL), (&ms, Type::INT4)])
        .await
        .map_err(classify)?;
    Ok(row.get(1))
}

/// How many entities of a machine are in which of some states.
pub async fn call_entities_in(client: &Client, machine: &Topic, states: &[String]) -> Result<Vec<(String, i64)>, CallError> {
    let sql = "SELECT state, entities FROM dedup.entities_in_v1($1, $2) /* dedup: entities in */";
    let rows = client.query_typed(sql, &[(&machine.as_str(), Type::TEXT), (&states, Type::TEXT_ARRAY)]).await.map_err(classify)?;
    Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
}

/// Opens a topic that was closed for that; `over`: only if its time is over.
pub async fn call_open_topic(client: &Client, topic: &Topic, closing: Uuid, over: bool) -> Result<bool, CallError> {
    let sql = "SELECT dedup.open_topic_v1($1, $2, $3) /* dedup: open topic */";
    let row = client.query_typed_one(sql, &[(&topic.as_str(), Type::TEXT), (&closing, Type::UUID), (&over, Type::BOOL)]).await;
    Ok(row.map_err(classify)?.get(0))
}

/// Waits for those who may have read a topic before it was closed, at most so long. `None`: they have not ended, or it is not closed any more. Else
/// whether records of it may still live.
pub async fn call_await_closed(client: &Client, topic: &Topic, closing: Uuid, ms: i32) -> Result<Option<bool>, CallError> {
    let sql = "SELECT status, used FROM dedup.await_closed_v1($1, $2, $3) /* dedup: await closed topic */";
    let row =
        client.query_typed_one(sql, &[(&topic.as_str(), Type::TEXT), (&closing, Type::UUID), (&ms, Type::INT4)]).await.map_err(classify)?;
    Ok((row.get::<_, &str>(0) == "ok").then(|| row.get(1)))
}

/// Raises the generations of a topic and its groups to those of `policy` at least, and opens it. Everything of a lower one is forgotten. The
/// forget log's position for it; `None`: it is not closed for that any more, so nothing was changed.
pub async fn call_raise_generation(
    client: &Client,
    who: &Identity,
    policy: &TopicPolicy,
    closing: Uuid,
    actor: &str,
    group: &str,
    reason: &str,
) -> Result<Option<i64>, CallError> {
    let sql = "SELECT status, pos FROM dedup.raise_generation_v1($1, $2, $3, $4, $5, $6, $7, $8, $9) /* dedup: raise generation */";
    let params: Params<'_> = &[&policy.topic.as_str(), &closing, &policy.generation, &groups_text(policy), &actor, &group, &reason];
    let row = client.query_one(sql, &who.with(params)).await.map_err(classify)?;
    Ok(if row.get::<_, &str>(0) == "ok" { row.get(1) } else { None })
}
