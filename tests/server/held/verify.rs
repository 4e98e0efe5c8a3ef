//! A consumer verifies a key in doubt.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{HOUR_MS, assert_index_matches_records, held_keys, hold, holding, holding_topic, listed};
use crate::machines::with;
use crate::support::api::{Reply, claim, complete, get, metrics, post, release_as, series, topic, topic_with};
use crate::support::harness::{run, shared, url};

const KEY: &str = "eu:k";

/// Claims the key, and offers to verify it at once.
async fn verify(url: &str, topic: &str, fields: Value) -> Reply {
    claim(url, topic, with(json!({"key": KEY, "owner": "verifier", "verify": true, "verify_after_ms": 0}), fields)).await
}

pub async fn verifying(url: &str, topic: &str) -> Reply {
    let reply = verify(url, topic, json!({})).await.is("in_doubt");
    assert!(reply.body["claim_token"].is_string() && reply.body["lease_ms_left"].as_i64() > Some(0), "{reply:?}");
    reply
}

/// Repeats the claim until it may verify the key.
async fn verifying_when_due(url: &str, topic: &str, fields: Value) -> Reply {
    for _ in 0..100 {
        let reply = verify(url, topic, fields.clone()).await;
        let Some(due_in_ms) = reply.body["retry_after_ms"].as_u64() else { return reply.is("in_doubt") };
        tokio::time::sleep(Duration::from_millis(due_in_ms)).await;
    }
    panic!("the key never became due");
}

pub async fn extend(url: &str, grant: &Reply, not_happened: bool) -> Reply {
    post(url, "/v1/claims/extend", json!({"claim_token": grant.text("claim_token"), "not_happened": not_happened})).await
}

/// Returns the action, owner and note of the topic's verifications, oldest first.
pub async fn audited(url: &str, topic: &str) -> Vec<Value> {
    let audit = get(url, &format!("/v1/audit?topic={topic}")).await.body;
    let entries =
        audit["entries"].as_array().unwrap().iter().rev().filter(|entry| entry["action"].as_str().unwrap().starts_with("verify-"));
    entries.map(|entry| json!([entry["action"], entry["owner"], entry["note"]])).collect()
}

#[test]
fn work_that_happened_completes_the_key_with_its_result() {
    run(async {
        let url = url("us", 0).await;
        let topic = topic_with(&url, "happened", with(holding(HOUR_MS), json!({"keep_key": "always"}))).await;
        let counted = async || series(&metrics(&url).await, "dedup_verifications_total", &[r#"result="happened""#]);
        let before = counted().await;
        hold(&url, &topic, KEY).await;
        let token = verifying(&url, &topic).await.text("claim_token");
        let completion = json!({"claim_token": token, "outcome": "succeeded", "result": {"body": "ch_1"}});
        assert_eq!(post(&url, "/v1/claims/complete", completion.clone()).await.body["replayed"], false);
        assert_eq!(post(&url, "/v1/claims/complete", completion).await.body["replayed"], true);

        let duplicate = verify(&url, &topic, json!({})).await.is("duplicate");
        assert_eq!((&duplicate.body["result"]["body"], &duplicate.body["attempt"]), (&json!("ch_1"), &json!(1)));
        assert_eq!(audited(&url, &topic).await, [json!(["verify-happened", "verifier", null])]);
        assert!(counted().await > before);
        let database = shared().await.region("eu").postgres.connect("dedup_owner").await;
        let kept = "SELECT x.key FROM dedup.claim_texts x JOIN dedup.topics t USING (topic_id) JOIN dedup.claims USING (digest, fence) WHERE t.name = $1";
        assert_eq!(database.query_one(kept, &[&topic]).await.unwrap().get::<_, &str>(0), KEY);
        assert_eq!(held_keys(&url, &topic).await, [""; 0]);
    });
}

#[test]
fn work_that_did_not_happen_runs_as_the_next_attempt_under_the_same_token() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "absent").await;
        hold(&url, &topic, KEY).await;
        let grant = verifying(&url, &topic).await;
        assert_eq!(extend(&url, &grant, false).await.body["state"], "in_doubt");
        for _ in 0..2 {
            assert_eq!(extend(&url, &grant, true).await.body["state"], "in_progress");
        }
        let running = verify(&url, &topic, json!({})).await.is("in_progress");
        assert_eq!((&running.body["attempt"], &running.body["owner"]), (&json!(2), &json!("verifier")));
        assert_eq!(running.body["fence"], grant.body["fence"]);

        release_as(&url, &grant, "failed").await;
        complete(&url, &grant.text("claim_token")).await.fails(409, "lease-lost");
        let again = verifying(&url, &topic).await;
        assert_eq!(again.body["previous"]["attempt"], 2);
        extend(&url, &again, true).await;
        release_as(&url, &again, "not_started").await;
        assert_eq!(claim(&url, &topic, json!({"key": KEY})).await.is("in_doubt").body["attempt"], 2);
        assert_eq!(audited(&url, &topic).await, vec![json!(["verify-not-happened", "verifier", null]); 2]);
        assert_index_matches_records(shared().await.region("eu")).await;
    });
}

#[test]
fn failed_verifications_keep_the_time_in_doubt_and_use_no_attempts() {
    run(async {
        let url = url("eu", 0).await;
        let topic = topic_with(&url, "failing", with(holding(HOUR_MS), json!({"max_attempts": 2}))).await;
        let first = claim(&url, &topic, json!({"key": KEY, "owner": "worker"})).await;
        post(&url, "/v1/claims/release", json!({"claim_token": first.text("claim_token"), "note": "timeout"})).await;
        let shown = async || {
            let claims = listed(&url, &format!("state=in_doubt&topic={topic}")).await;
            ["owner", "note", "attempt", "first_seen_at", "lease_expires_at", "released_at"].map(|field| claims[0][field].clone())
        };
        let before = shown().await;
        for kind in ["failed", "no_effect", "not_started"] {
            let grant = verifying(&url, &topic).await;
            assert_eq!(shown().await, before);
            let release = json!({"claim_token": grant.text("claim_token"), "kind": kind, "note": "no provider"});
            for replayed in [false, true] {
                let released = post(&url, "/v1/claims/release", release.clone()).await;
                assert_eq!((&released.body["state"], released.body["replayed"] == true), (&json!("in_doubt"), replayed), "{released:?}");
            }
            extend(&url, &grant, true).await.fails(409, "lease-lost");
            assert_eq!(shown().await, before);
        }
        assert_eq!(audited(&url, &topic).await, vec![json!(["verify-failed", "verifier", "no provider"]); 3]);

        let second = verifying(&url, &topic).await;
        assert_eq!(extend(&url, &second, true).await.body["state"], "in_progress");
        release_as(&url, &second, "failed").await;
        extend(&url, &verifying(&url, &topic).await, true).await.fails(409, "lease-lost");
        verify(&url, &topic, json!({})).await.is("exhausted");
    });
}

#[test]
fn verification_is_due_two_minutes_after_an_attempt_or_an_earlier_verification() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "settling").await;
        hold(&url, &topic, KEY).await;
        let due_in_ms = async || {
            let reply = claim(&url, &topic, json!({"key": KEY, "verify": true})).await.is("in_doubt");
            assert_eq!(reply.body["claim_token"], Value::Null);
            reply.body["retry_after_ms"].as_i64().unwrap()
        };
        assert!((60_000..=120_000).contains(&due_in_ms().await));
        let grant = verifying_when_due(&url, &topic, json!({"verify_after_ms": 1000})).await;
        assert!((660_000..=720_000).contains(&due_in_ms().await), "the verifier's lease lasts ten minutes");
        let releasing = std::time::Instant::now();
        release_as(&url, &grant, "failed").await;
        let left_ms = due_in_ms().await;
        assert!((119_999 - releasing.elapsed().as_millis() as i64..=120_000).contains(&left_ms), "{left_ms}");
    });
}

#[test]
fn a_crashed_worker_and_a_crashed_verifier_lose_their_tokens_even_after_the_window() {
    run(async {
        let url = url("eu", 0).await;
        let topic = topic_with(&url, "crashing", json!({"window_ms": 1000, "lease_ms": 1000, "on_failure": "hold"})).await;
        let worker = claim(&url, &topic, json!({"key": KEY})).await.is("first");
        let crashed = verifying_when_due(&url, &topic, json!({"owner": "crashed"})).await;
        complete(&url, &worker.text("claim_token")).await.fails(409, "lease-lost");
        let next = verifying_when_due(&url, &topic, json!({})).await;
        extend(&url, &crashed, true).await.fails(409, "lease-lost");
        assert!(worker.text("fence") < crashed.text("fence") && crashed.text("fence") < next.text("fence"));

        extend(&url, &next, true).await;
        assert_eq!(complete(&url, &next.text("claim_token")).await.body["remembered"], Value::Null, "the key has a new window");
        let expected = [json!(["verify-failed", "crashed", "its lease expired"]), json!(["verify-not-happened", "verifier", null])];
        assert_eq!(audited(&url, &topic).await, expected);
    });
}

#[test]
fn one_of_many_workers_verifies_and_only_its_retry_gets_the_token_again() {
    run(async {
        let urls = [url("eu", 0).await, url("us", 0).await];
        let topic = holding_topic(&urls[0], "crowd").await;
        hold(&urls[0], &topic, KEY).await;
        let race = || join_all((0..20).map(|n| verify(&urls[n % 2], &topic, json!({"request_id": format!("r{n}")}))));
        let tokens =
            |replies: Vec<Reply>| replies.into_iter().map(|reply| reply.is("in_doubt").body["claim_token"].clone()).collect::<Vec<_>>();
        let granted = tokens(race().await);
        assert_eq!(granted.iter().filter(|token| token.is_string()).count(), 1);
        assert_eq!(tokens(race().await), granted);
    });
}

#[test]
fn an_operator_and_a_verifier_never_both_succeed() {
    run(async {
        let (eu, us) = (url("eu", 0).await, url("us", 0).await);
        for round in 0..20 {
            let topic = holding_topic(&eu, "operator").await;
            hold(&eu, &topic, KEY).await;
            let grant = verifying(&eu, &topic).await;
            let fence = listed(&eu, &format!("topic={topic}")).await[0]["fence"].clone();
            let overrule = json!({"key": KEY, "as": "failed", "reason": "checked", "fence": fence, "force": true});
            let path = format!("/v1/topics/{topic}/records/resolve");
            let verdict =
                async { if round % 2 == 0 { extend(&us, &grant, true).await } else { complete(&us, &grant.text("claim_token")).await } };
            let (verified, resolved) = tokio::join!(verdict, post(&eu, &path, overrule));
            assert!((verified.status == 200) != (resolved.status == 200), "{verified:?} {resolved:?}");
        }
    });
}

#[test]
fn verify_is_rejected_where_it_would_never_be_called() {
    run(async {
        let url = url("eu", 0).await;
        let (retrying, holding) = (topic(&url, "retrying").await, holding_topic(&url, "holding").await);
        let rejected = verify(&url, &retrying, json!({})).await.fails(400, "invalid-field");
        assert!(rejected.text("detail").contains("on_failure: hold"), "{rejected:?}");
        claim(&url, &retrying, json!({"key": KEY})).await.is("first");
        for fields in [json!({"verify": false}), json!({"verify_after_ms": 86_400_001})] {
            assert_eq!(verify(&url, &holding, fields).await.fails(400, "invalid-field").text("pointer"), "/verify_after_ms");
        }
        let batch = post(&url, &format!("/v1/topics/{holding}/claims/batch"), json!({"items": [{"key": KEY, "verify": true}]})).await;
        assert_eq!(batch.body["results"][0]["problem"]["pointer"], "/verify");
        verify(&url, &holding, json!({})).await.is("first");
    });
}

#[test]
fn an_sql_caller_finishes_a_verification() {
    run(async {
        let url = url("eu", 0).await;
        let topic = topic_with(&url, "sql", with(holding(HOUR_MS), json!({"lease_ms": 1000}))).await;
        claim(&url, &topic, json!({"key": KEY})).await.is("first");
        let database = shared().await.region("eu").postgres.connect("dedup_owner").await;
        for (functions, states) in [(["extend", "release"], ["in_doubt", "in_doubt"]), (["complete", "complete"], ["done", "done"])] {
            let token = verifying_when_due(&url, &topic, json!({})).await.text("claim_token");
            for (function, state) in functions.into_iter().zip(states) {
                let finished = database.query_one(&format!("SELECT state FROM dedup.{function}($1)"), &[&token]).await.unwrap();
                assert_eq!(finished.get::<_, &str>(0), state, "{function}");
            }
        }
        assert_eq!(audited(&url, &topic).await, [json!(["verify-failed", "verifier", null]), json!(["verify-happened", "verifier", null])]);
    });
}
