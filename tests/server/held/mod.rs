//! Held work stays held until it is verified or a person decides, and operators can find and resolve it.

mod attempts;
mod counts;
mod fences;
mod find;
mod forgets;
mod moves;
mod new_region;
mod resolve;
mod time;
mod updates;
mod verify;

use std::collections::BTreeSet;

use dedup_testbed::Region;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::support::api::{Reply, act_on_current, claim, get, post, release_as, topic_with};
use crate::support::harness::dedup_command;

pub const HOUR_MS: i64 = 3_600_000;

fn holding(window_ms: i64) -> Value {
    json!({"window_ms": window_ms, "on_failure": "hold", "lease_ms": 600_000})
}

/// Creates a topic with `on_failure: hold` and a window of one hour.
async fn holding_topic(url: &str, name: &str) -> String {
    topic_with(url, name, holding(HOUR_MS)).await
}

/// Claims a key, and reports that its work failed.
pub async fn hold(url: &str, topic: &str, key: &str) {
    let released = release_as(url, &claim(url, topic, json!({"key": key})).await.is("first"), "failed").await;
    assert_eq!((&released.body["state"], &released.body["expires_at"]), (&json!("in_doubt"), &Value::Null), "{released:?}");
}

/// Claims the items in batches, and releases each with the fields of `release`.
async fn claim_and_release(url: &str, topic: &str, items: Vec<Value>, release: Value) {
    for items in items.chunks(1000) {
        let granted = post(url, &format!("/v1/topics/{topic}/claims/batch"), json!({"items": items})).await;
        assert_eq!(granted.body["counts"], json!({"first": items.len()}), "{:?}", granted.body["counts"]);
        let token = |result: &Value| crate::machines::with(release.clone(), json!({"claim_token": result["claim_token"]}));
        let tokens: Vec<Value> = granted.body["results"].as_array().unwrap().iter().map(token).collect();
        let released = post(url, "/v1/claims/release/batch", json!({"items": tokens})).await;
        assert!(released.body["results"].as_array().unwrap().iter().all(|result| result["state"].is_string()), "{released:?}");
    }
}

async fn resolve(url: &str, topic: &str, key: &str, outcome: &str) -> Reply {
    act_on_current(url, topic, "resolve", json!({"key": key, "as": outcome, "reason": "checked"})).await
}

/// Returns the command `dedup keys ACTION` for a topic.
fn keys(url: &str, action: &str, topic: &str, args: &[&str]) -> Command {
    let mut command = dedup_command();
    command.args(["keys", action, "--url", url, "--topic", topic, "--reason", "checked"]).args(args);
    command
}

/// Returns the claims on all pages of a list.
async fn listed(url: &str, query: &str) -> Vec<Value> {
    let (mut claims, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = get(url, &format!("/v1/claims?limit=1000&{query}{cursor}")).await;
        assert_eq!((page.status, &page.body["incomplete"]), (200, &json!([])), "{page:?}");
        claims.extend(page.body["claims"].as_array().unwrap().iter().cloned());
        let Some(next) = page.body["next_cursor"].as_str() else { return claims };
        cursor = format!("&cursor={next}");
    }
}

/// Returns the sorted keys that are listed as in doubt.
pub async fn held_keys(url: &str, topic: &str) -> Vec<String> {
    let claims = listed(url, &format!("state=in_doubt&topic={topic}")).await;
    let mut keys: Vec<String> = claims.iter().map(|claim| claim["key"].as_str().unwrap().to_owned()).collect();
    keys.sort();
    keys
}

/// Compares the index of unfinished claims with the records and texts from which it derives.
pub async fn assert_index_matches_records(region: &Region) {
    let sql = "
        WITH expected AS (
          SELECT r.digest, r.fence, r.meta, r.expires, r.ends, x.topic_id, x.grp
            FROM dedup.claims c JOIN dedup.claim_texts x USING (digest, fence), dedup.decode_row(c) r
           WHERE NOT dedup.is_done(c.meta)),
        indexed AS (SELECT digest, fence, meta, expires, ends, topic_id, grp FROM dedup.unfinished_claims)
        SELECT 'missing ' || m FROM (TABLE expected EXCEPT TABLE indexed) m
        UNION ALL
        SELECT 'stale ' || s FROM (TABLE indexed EXCEPT TABLE expected) s";
    let rows = region.postgres.connect("dedup_owner").await.query(sql, &[]).await.unwrap();
    assert_eq!(rows.iter().map(|row| row.get(0)).collect::<BTreeSet<String>>(), BTreeSet::new());
}
