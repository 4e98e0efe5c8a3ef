//! What the service provides for a consumer's inbox table: `key_id` and the times of forgets.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::api::{claim, post, release, topic, topic_with};
use crate::harness::{run, url};

pub async fn forget(url: &str, topic: &str, key: &str) {
    let reply = post(url, &format!("/v1/topics/{topic}/records/forget"), json!({"key": key, "reason": "test"})).await;
    assert_eq!(reply.status, 200, "{reply:?}");
}

pub async fn last_forgotten(url: &str, topic: &str, body: Value) -> Vec<Option<String>> {
    let reply = post(url, &format!("/v1/topics/{topic}/records/last-forgotten"), body).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    reply.body["results"].as_array().unwrap().iter().map(|result| result["forgotten_at"].as_str().map(str::to_owned)).collect()
}

async fn key_id(url: &str, topic: &str, body: Value) -> String {
    let granted = claim(url, topic, body).await.is("first");
    release(url, &granted.text("claim_token")).await;
    granted.text("key_id")
}

#[test]
fn key_id_identifies_the_topic_group_and_exact_key_until_a_forget_all() {
    run(async {
        let (eu, us) = (url("eu", 0).await, url("us", 0).await);
        let t = topic_with(&eu, "key-id", json!({"window_ms": 3_600_000, "default_region": "eu"})).await;
        let id = key_id(&eu, &t, json!({"key": "a"})).await;
        assert!(id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()), "{id}");
        assert_eq!(key_id(&us, &t, json!({"key": "eu:a"})).await, id);
        forget(&eu, &t, "a").await;
        assert_eq!(key_id(&eu, &t, json!({"key": "a"})).await, id);

        let mut seen = BTreeSet::from([id]);
        for other in [json!({"key": "A"}), json!({"key": "á"}), json!({"key": "a "}), json!({"key": "a", "group": "g"})] {
            assert!(seen.insert(key_id(&eu, &t, other).await));
        }
        assert!(seen.insert(key_id(&eu, &topic(&eu, "key-id-other").await, json!({"key": "eu:a"})).await));
        assert_eq!(post(&eu, &format!("/v1/topics/{t}/records/forget-all"), json!({"reason": "test"})).await.status, 200);
        assert!(seen.insert(key_id(&us, &t, json!({"key": "a"})).await));
    });
}

#[test]
fn only_a_forget_has_a_time_and_it_lies_between_the_grants() {
    run(async {
        let eu = url("eu", 0).await;
        let t = topic(&eu, "last-forgotten").await;
        let before = claim(&eu, &t, json!({"key": "us:forgotten"})).await.is("first").text("first_seen_at");
        claim(&eu, &t, json!({"key": "eu:resolved"})).await.is("first");
        let retry = json!({"key": "eu:resolved", "as": "retry", "reason": "test"});
        assert_eq!(post(&eu, &format!("/v1/topics/{t}/records/resolve"), retry).await.status, 200);
        forget(&eu, &t, "us:forgotten").await;
        let after = claim(&eu, &t, json!({"key": "us:forgotten"})).await.is("first").text("first_seen_at");

        let times = last_forgotten(&eu, &t, json!({"keys": ["us:unknown", "eu:resolved", "us:forgotten"]})).await;
        assert!(matches!(&times[..], [None, None, Some(at)] if before < *at && *at <= after), "{before} {times:?} {after}");
        assert_eq!(last_forgotten(&eu, &t, json!({"keys": ["us:forgotten"], "group": "g"})).await, [None]);
        assert!(last_forgotten(&eu, &t, json!({"keys": []})).await.is_empty());

        let path = format!("/v1/topics/{t}/records/last-forgotten");
        assert_eq!(post(&eu, &path, json!({"keys": ["eu:a", ""]})).await.fails(400, "invalid-field").text("pointer"), "/keys/1");
        post(&eu, &path, json!({"keys": vec!["eu:a"; 1_001]})).await.fails(413, "batch-too-large");
    });
}
