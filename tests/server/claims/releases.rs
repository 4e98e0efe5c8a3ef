//! The kinds of release, and the policy `on_failure`.

use std::time::Duration;

use serde_json::{Value, json};

use crate::machines::{entity, event, machine, switch, with};
use crate::support::api::{claim, complete, get, post, put, release, release_as, topic_with};
use crate::support::harness::{clocked, dedup_command, error_of, run, stdout_of, url};

fn policy(fields: Value) -> Value {
    with(json!({"window_ms": 86_400_000, "lease_ms": 600_000}), fields)
}

#[test]
fn a_failure_is_held_unless_it_had_no_effect() {
    run(async {
        let url = url("eu", 0).await;
        let topic = topic_with(&url, "held", policy(json!({"on_failure": "hold"}))).await;
        let request = json!({"key": "eu:k", "request_id": "r"});
        let first = claim(&url, &topic, request.clone()).await.is("first");
        assert_eq!(release_as(&url, &first, "no_effect").await.body["state"], "released");
        let second = claim(&url, &topic, request.clone()).await.is("first");
        let token = second.text("claim_token");
        release_as(&url, &second, "maybe").await.fails(400, "invalid-field");
        assert_eq!(release(&url, &token).await.body["state"], "in_doubt");

        // Neither a late renewal, another release nor the same request id frees the key.
        post(&url, "/v1/claims/extend", json!({"claim_token": token})).await.fails(409, "lease-lost");
        complete(&url, &token).await.fails(409, "lease-lost");
        let repeated = release_as(&url, &second, "not_started").await.body;
        assert_eq!((&repeated["state"], &repeated["replayed"]), (&json!("in_doubt"), &json!(true)));
        assert_eq!(claim(&url, &topic, request.clone()).await.is("in_doubt").body["previous"]["ended"], "released");
        assert_eq!(get(&url, &format!("/v1/claims?topic={topic}&state=in_doubt")).await.body["claims"][0]["attempt"], 2);

        post(&url, &format!("/v1/topics/{topic}/records/resolve"), json!({"key": "eu:k", "as": "succeeded", "reason": "charged"})).await;
        assert_eq!(claim(&url, &topic, request).await.is("duplicate").body["outcome"], "succeeded");
    });
}

#[test]
fn holding_failures_also_holds_expired_leases() {
    run(async {
        let url = url("eu", 0).await;
        let create = |flags: &[&str]| {
            let mut command = dedup_command();
            command.args(["topics", "create", "held-by-flag", "--window", "1d", "--url", &url]).args(flags);
            command
        };
        stdout_of(&mut create(&["--on-failure", "hold"])).await;
        assert!(stdout_of(&mut create(&[])).await.contains("unchanged"));
        error_of(&mut create(&["--on-failure", "retry"]), &["different settings"]).await;
        let path = "/v1/topics/held-by-flag";
        let topic = get(&url, path).await.body;
        assert_eq!(topic["on_failure"], "hold");
        for (fields, pointer) in
            [(json!({"on_failure": "hold", "consistency": "eventual"}), "/on_failure"), (json!({"on_failure": "takeover"}), "/on_failure")]
        {
            assert_eq!(put(&url, path, policy(fields)).await.fails(400, "invalid-field").body["pointer"], pointer);
        }
    });
}

#[test]
fn an_unstarted_claim_uses_no_attempt_and_hides_no_outcome() {
    run(async {
        let mut clocked = clocked().await;
        let url = clocked.url(0);
        let topic = topic_with(&url, "unstarted", policy(json!({"max_attempts": 2, "lease_ms": 60_000}))).await;
        for fingerprint in ["a", "b", "c"] {
            let grant = claim(&url, &topic, json!({"key": "eu:k", "fingerprint": fingerprint})).await.is("first");
            assert_eq!((&grant.body["attempt"], &grant.body["previous"]), (&json!(1), &Value::Null));
            assert_eq!(release_as(&url, &grant, "not_started").await.body["state"], "released");
        }
        claim(&url, &topic, json!({"key": "eu:k", "sent_at": "2020-01-01T00:00:00Z"})).await.is("outside_window");

        let lapsed = claim(&url, &topic, json!({"key": "eu:k", "owner": "w1", "fingerprint": "f"})).await.is("first").text("claim_token");
        let extended = post(&url, "/v1/claims/extend", json!({"claim_token": lapsed, "note": "charge sent"})).await;
        let previous =
            json!({"attempt": 1, "ended": "lapsed", "owner": "w1", "note": "charge sent", "at": extended.body["lease_expires_at"]});
        clocked.forward_and_sync(Duration::from_secs(61), &topic).await;
        for _ in 0..3 {
            let request = json!({"key": "eu:k", "owner": "w2", "request_id": "r"});
            let grant = claim(&url, &topic, request.clone()).await.is("first");
            assert_eq!((&grant.body["attempt"], &grant.body["previous"]), (&json!(2), &previous));
            assert_eq!(claim(&url, &topic, request).await.is("first").body["previous"], previous, "after a lost response");
            assert_eq!(release_as(&url, &grant, "not_started").await.body["state"], "released");
            assert_eq!(release_as(&url, &grant, "not_started").await.body["replayed"], true);
        }
        claim(&url, &topic, json!({"key": "eu:k", "fingerprint": "g"})).await.is("mismatch");
        complete(&url, &lapsed).await.fails(409, "lease-lost");
    });
}

#[test]
fn an_unstarted_event_does_not_change_its_entity_again() {
    run(async {
        let url = url("eu", 0).await;
        let machine = machine(&url, "unstarted", switch()).await;
        for _ in 0..2 {
            let request = json!({"entity": "eu:lamp", "event": "on", "event_id": "e1", "lease_ms": 600_000});
            let grant = event(&url, &machine, request).await.is("applied");
            assert_eq!(grant.body["attempt"], 1);
            assert_eq!(release_as(&url, &grant, "not_started").await.status, 200);
        }
        assert_eq!(entity(&url, &machine, "eu:lamp").await["version"], 1);
    });
}
