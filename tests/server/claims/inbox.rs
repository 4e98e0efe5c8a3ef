//! What the service provides for a consumer's inbox table: `key_id`, `generation`, receipts and the times of forgets.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::support::api::{Reply, act_on_current, claim, complete, post, release, topic, topic_with};
use crate::support::harness::{run, url};

pub async fn forget(url: &str, topic: &str, key: &str) {
    let reply = act_on_current(url, topic, "forget", json!({"key": key, "group": "default", "reason": "test", "force": true})).await;
    assert_eq!(reply.status, 200, "{reply:?}");
}

pub async fn last_forgotten(url: &str, topic: &str, body: Value) -> Vec<Option<String>> {
    let reply = post(url, &format!("/v1/topics/{topic}/records/last-forgotten"), body).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    reply.body["results"].as_array().unwrap().iter().map(|result| result["forgotten_at"].as_str().map(str::to_owned)).collect()
}

pub const RECEIPT: &str = "f00dfeed00000001";

pub async fn complete_with_receipt(url: &str, grant: &Reply, result: Value) {
    let body = json!({"claim_token": grant.text("claim_token"), "outcome": "succeeded", "result": result, "inbox_receipt": RECEIPT});
    let reply = post(url, "/v1/claims/complete", body).await;
    assert_eq!(reply.status, 200, "{reply:?}");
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
        let retry = json!({"key": "eu:resolved", "as": "retry", "reason": "test", "force": true});
        assert_eq!(act_on_current(&eu, &t, "resolve", retry).await.status, 200);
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

#[test]
fn the_generation_changes_only_with_a_forget_all_of_the_topic_or_group() {
    run(async {
        let eu = url("eu", 0).await;
        let t = topic(&eu, "generation").await;
        let generation = async |key: &str, group: &str| {
            claim(&eu, &t, json!({"key": key, "group": group})).await.is("first").body["generation"].as_i64().unwrap()
        };
        let forget_all = async |body| {
            let body = crate::machines::with(body, json!({"free_unfinished": 10}));
            assert_eq!(post(&eu, &format!("/v1/topics/{t}/records/forget-all"), body).await.status, 200);
        };
        assert_eq!(generation("us:a", "g").await, 0);
        forget(&eu, &t, "us:a").await;
        forget_all(json!({"reason": "test", "group": "g"})).await;
        let second = generation("us:a", "g").await;
        assert!(second > 0 && generation("us:a", "other").await == 0);
        forget_all(json!({"reason": "test"})).await;
        let third = generation("us:a", "g").await;
        assert!(third > 0 && third != second && generation("us:a", "other").await > 0);
        assert_eq!(generation("eu:b", "g").await, third);
    });
}

#[test]
fn a_duplicate_has_the_receipt_of_its_own_completion_in_every_region() {
    run(async {
        let (eu, us) = (url("eu", 0).await, url("us", 0).await);
        let t = topic(&eu, "receipt").await;
        let grant = async |key: &str| claim(&eu, &t, json!({"key": key})).await.is("first");
        let receipt = async |url: &str, key: &str| claim(url, &t, json!({"key": key})).await.is("duplicate").body["inbox_receipt"].clone();
        for (key, result) in [("eu:plain", Value::Null), ("eu:result", json!({"body": "x"})), ("us:remote", Value::Null)] {
            complete_with_receipt(&eu, &grant(key).await, result).await;
            for url in [&eu, &url("eu", 1).await, &us, &us] {
                assert_eq!(receipt(url, key).await, RECEIPT, "{key} at {url}");
            }
        }

        forget(&eu, &t, "eu:plain").await;
        assert_eq!(complete(&eu, &grant("eu:plain").await.text("claim_token")).await.status, 200);
        assert_eq!(receipt(&eu, "eu:plain").await, Value::Null);

        let late = grant("eu:resolved").await.text("claim_token");
        let resolution = json!({"key": "eu:resolved", "as": "succeeded", "reason": "test", "force": true});
        assert_eq!(post(&eu, &format!("/v1/topics/{t}/records/resolve"), resolution).await.status, 200);
        let completion = json!({"claim_token": late, "outcome": "succeeded", "inbox_receipt": RECEIPT});
        post(&eu, "/v1/claims/complete", completion).await.fails(409, "lease-lost");
        assert_eq!(receipt(&eu, "eu:resolved").await, Value::Null);
    });
}

#[test]
fn each_completion_of_a_batch_has_its_own_receipt_or_problem() {
    run(async {
        let eu = url("eu", 0).await;
        let t = topic(&eu, "receipts").await;
        let valid = [json!("0000000000000000"), Value::Null, json!("ffffffffffffffff")].map(|receipt| (receipt, "succeeded"));
        let invalid = [("+fffffffffffffff", "succeeded"), ("f", "succeeded"), (RECEIPT, "failed")].map(|(text, word)| (json!(text), word));
        let mut items = Vec::new();
        for (n, (receipt, outcome)) in valid.iter().chain(&invalid).enumerate() {
            let token = claim(&eu, &t, json!({"key": format!("eu:{n}")})).await.text("claim_token");
            items.push(json!({"claim_token": token, "outcome": outcome, "inbox_receipt": receipt}));
        }
        let results = post(&eu, "/v1/claims/complete/batch", json!({"items": items})).await.body["results"].clone();

        for (n, (receipt, _)) in valid.iter().enumerate() {
            assert_eq!(&claim(&eu, &t, json!({"key": format!("eu:{n}")})).await.is("duplicate").body["inbox_receipt"], receipt);
        }
        for n in valid.len()..items.len() {
            assert_eq!(results[n]["problem"]["pointer"], "/inbox_receipt", "{results}");
            claim(&eu, &t, json!({"key": format!("eu:{n}")})).await.is("in_progress");
        }
    });
}
