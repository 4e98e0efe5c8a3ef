//! An operator's action applies only to the attempt that they saw.

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{held_keys, hold, holding_topic, keys, listed, resolve};
use crate::machines::with;
use crate::support::api::{Reply, check, claim, complete, get, post};
use crate::support::harness::{dedup_command, error_of, run, stdout_of, url};

pub async fn act(url: &str, topic: &str, action: &str, fields: Value) -> Reply {
    post(url, &format!("/v1/topics/{topic}/records/{action}"), with(json!({"key": "eu:k", "reason": "checked"}), fields)).await
}

#[test]
fn an_action_that_is_sent_twice_leaves_the_next_attempt_alone() {
    run(async {
        let url = url("eu", 0).await;
        for (action, fields) in
            [("resolve", json!({"as": "retry", "force": true})), ("force-release", json!({})), ("forget", json!({"force": true}))]
        {
            let topic = crate::support::api::topic(&url, "twice").await;
            let request = with(fields, json!({"fence": claim(&url, &topic, json!({"key": "eu:k"})).await.is("first").body["fence"]}));
            let replies = join_all((0..4).map(|_| act(&url, &topic, action, request.clone()))).await;
            assert!(replies.iter().all(|reply| reply.status == 200), "{replies:?}");
            assert_eq!(replies.iter().filter(|reply| reply.body["replayed"] != true).count(), 1, "{replies:?}");

            let next = claim(&url, &topic, json!({"key": "eu:k"})).await.is("first");
            assert_eq!(act(&url, &topic, action, request).await.body["replayed"], true, "{action}");
            assert_eq!(complete(&url, &next.text("claim_token")).await.body["state"], "done", "{action}");
            let audit = get(&url, &format!("/v1/audit?topic={topic}")).await.body;
            assert_eq!(audit["entries"].as_array().unwrap().iter().filter(|entry| entry["group"] == "default").count(), 1, "{audit}");
        }
    });
}

#[test]
fn a_late_action_changes_nothing() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "late").await;
        hold(&url, &topic, "eu:k").await;
        let seen = listed(&url, &format!("topic={topic}")).await[0]["fence"].clone();
        assert_eq!(resolve(&url, &topic, "eu:k", "retry").await.status, 200);
        hold(&url, &topic, "eu:k").await;
        for (action, fields) in [("resolve", json!({"as": "succeeded"})), ("force-release", json!({})), ("forget", json!({"force": true}))]
        {
            act(&url, &topic, action, with(fields, json!({"fence": seen}))).await.fails(409, "fence-differs");
        }
        assert_eq!(held_keys(&url, &topic).await, ["eu:k"]);
    });
}

#[test]
fn only_a_resolve_frees_a_held_key_and_only_force_ends_a_lease() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "guarded").await;
        hold(&url, &topic, "eu:k").await;
        for action in ["force-release", "forget"] {
            assert_eq!(act(&url, &topic, action, json!({})).await.fails(409, "unfinished-claims").body["state"], "in_doubt");
        }
        claim(&url, &topic, json!({"key": "eu:k"})).await.is("in_doubt");

        claim(&url, &topic, json!({"key": "eu:running"})).await.is("first");
        error_of(&mut keys(&url, "forget", &topic, &["eu:running"]), &["in_progress", "--force"]).await;
        error_of(&mut keys(&url, "resolve", &topic, &["--as", "succeeded", "eu:running"]), &["lease is active", "--force"]).await;
        stdout_of(&mut keys(&url, "resolve", &topic, &["--as", "succeeded", "--force", "eu:running"])).await;
        check(&url, &topic, json!({"key": "eu:running"})).await.is("duplicate");
    });
}

#[test]
fn a_list_of_claims_resolves_only_the_attempts_that_it_shows() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "listed").await;
        for key in ["eu:with a space", "us:other"] {
            hold(&url, &topic, key).await;
        }
        let list = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&list, stdout_of(dedup_command().args(["claims", "list", "--url", &url, "--topic", &topic])).await).unwrap();
        let resolve_as = |outcome| keys(&url, "resolve", &topic, &["--as", outcome, "--file", list.path().to_str().unwrap()]);
        assert!(stdout_of(&mut resolve_as("retry")).await.contains("eu:with a space: resolved"));

        hold(&url, &topic, "us:other").await;
        assert!(stdout_of(&mut resolve_as("retry")).await.contains("us:other: already resolved, but a later attempt is in_doubt"));
        let late = resolve_as("succeeded").output().await.unwrap();
        assert!(!late.status.success() && String::from_utf8_lossy(&late.stdout).contains("us:other: failed: a later attempt"), "{late:?}");
        std::fs::write(&list, format!("us:other\n{}", std::fs::read_to_string(&list).unwrap())).unwrap();
        error_of(&mut resolve_as("retry"), &["line 1", "not a whole line of `dedup claims list`"]).await;
        assert_eq!(held_keys(&url, &topic).await, ["us:other"]);
    });
}

#[test]
fn the_reason_of_a_resolve_stays_in_the_audit_log() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "reason").await;
        super::claim_and_release(&url, &topic, vec![json!({"key": "eu:k"})], json!({"note": "gateway timeout"})).await;
        assert_eq!(resolve(&url, &topic, "eu:k", "retry").await.status, 200);
        let found = post(&url, &format!("/v1/topics/{topic}/records/lookup"), json!({"key": "eu:k"})).await;
        assert_eq!(found.body["home"]["record"]["note"], "gateway timeout");
    });
}
