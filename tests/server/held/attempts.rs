//! An operator frees only work that they have seen, and never overrules a verifier unawares.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;

use super::fences::act;
use super::verify::{audited, extend, verifying};
use super::{HOUR_MS, held_keys, hold, holding, holding_topic, keys, listed};
use crate::console::pages::Visitor;
use crate::machines::with;
use crate::support::api::{claim, complete, post, release_as, topic_with};
use crate::support::harness::{dedup_bin, dedup_command, error_of, run, stdout_of, url};

const KEY: &str = "eu:k";

async fn the_claim(url: &str, topic: &str) -> Value {
    listed(url, &format!("topic={topic}")).await.remove(0)
}

async fn resolve_in_batch(url: &str, topic: &str, outcome: &str, fence: &Value) -> Value {
    let request = json!({"as": outcome, "reason": "checked", "items": [{"key": KEY, "fence": fence}]});
    post(url, &format!("/v1/topics/{topic}/records/resolve/batch"), request).await.body["results"][0].clone()
}

#[test]
fn a_fence_seen_during_a_verification_does_not_reach_the_next_attempt() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "next").await;
        hold(&url, &topic, KEY).await;
        let grant = verifying(&url, &topic).await;
        let seen = the_claim(&url, &topic).await;
        assert_eq!(extend(&url, &grant, true).await.body["state"], "in_progress");
        for has_failed in [false, true] {
            if has_failed {
                release_as(&url, &grant, "failed").await;
                assert_eq!(resolve_in_batch(&url, &topic, "retry", &seen["fence"]).await["status"], "changed");
            }
            for (action, fields) in
                [("resolve", json!({"as": "retry", "force": true})), ("force-release", json!({})), ("forget", json!({"force": true}))]
            {
                act(&url, &topic, action, with(fields, json!({"fence": seen["fence"]}))).await.fails(409, "fence-differs");
            }
        }
        let next = the_claim(&url, &topic).await;
        assert_eq!((&next["state"], &next["attempt"], &next["fence"]), (&json!("in_doubt"), &json!(2), &grant.body["fence"]));
        assert!(next["first_seen_at"].as_str() > seen["first_seen_at"].as_str(), "{seen} {next}");
    });
}

#[test]
fn freeing_held_or_running_work_needs_its_fence() {
    run(async {
        let url = url("eu", 0).await;
        for (policy, release, state) in [
            (holding(HOUR_MS), true, "in_doubt"),
            (json!({"window_ms": HOUR_MS, "max_attempts": 1}), true, "exhausted"),
            (holding(HOUR_MS), false, "in_progress"),
        ] {
            let topic = topic_with(&url, "unnamed", policy).await;
            let grant = claim(&url, &topic, json!({"key": KEY})).await.is("first");
            if release {
                release_as(&url, &grant, "failed").await;
                assert_eq!(resolve_in_batch(&url, &topic, "retry", &Value::Null).await["problem"]["code"], "fence-required");
            }
            for (action, fields) in [("resolve", json!({"as": "retry"})), ("resolve", json!({"as": "failed"})), ("forget", json!({}))] {
                act(&url, &topic, action, with(fields, json!({"force": true}))).await.fails(409, "fence-required");
            }
            error_of(&mut keys(&url, "resolve", &topic, &["--as", "retry", "--force", KEY]), &["pass --fence"]).await;
            claim(&url, &topic, json!({"key": KEY})).await.is(state);
        }
    });
}

#[test]
fn on_a_terminal_the_command_shows_the_attempt_and_prompts() {
    run(async {
        let url = url("eu", 0).await;
        for action in ["resolve --as retry", "forget --force"] {
            let topic = holding_topic(&url, "asked").await;
            hold(&url, &topic, KEY).await;
            let fence = the_claim(&url, &topic).await["fence"].clone();
            for (entered, verdict) in [("n\n", "in_doubt"), ("y\n", "first")] {
                let command = format!("{} keys {action} --url {url} --topic {topic} --reason checked {KEY}", dedup_bin().display());
                let mut script = tokio::process::Command::new("script");
                let mut child = script.args(["-qec", &command, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
                let mut input = child.stdin.take().unwrap();
                input.write_all(entered.as_bytes()).await.unwrap();
                let printed = String::from_utf8(child.wait_with_output().await.unwrap().stdout).unwrap();
                assert!(printed.contains(fence.as_str().unwrap()) && printed.contains("[y/N]"), "{printed}");
                claim(&url, &topic, json!({"key": KEY})).await.is(verdict);
            }
        }
    });
}

#[test]
fn a_force_release_leaves_held_work_in_doubt() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "released").await;
        let grant = claim(&url, &topic, json!({"key": KEY})).await.is("first");
        assert!(stdout_of(&mut keys(&url, "force-release", &topic, &[KEY])).await.contains("the key is in doubt"));
        claim(&url, &topic, json!({"key": KEY})).await.is("in_doubt");
        complete(&url, &grant.text("claim_token")).await.fails(409, "lease-lost");
        assert_eq!(held_keys(&url, &topic).await, [KEY]);
        assert_eq!(verifying(&url, &topic).await.body["previous"]["attempt"], 1);
    });
}

#[test]
fn a_verification_is_shown_and_only_force_overrules_it() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "shown").await;
        hold(&url, &topic, KEY).await;
        let grant = verifying(&url, &topic).await;
        let shown = listed(&url, &format!("topic={topic}&owner=verifier")).await.remove(0);
        let found = post(&url, &format!("/v1/topics/{topic}/records/lookup"), json!({"key": KEY})).await.body;
        for verification in [&shown["verification"], &found["home"]["record"]["verification"]] {
            assert!(verification["owner"] == "verifier" && verification["lease_ms_left"].as_i64() > Some(0), "{shown} {found}");
        }
        let command = async |args: &[&str]| stdout_of(dedup_command().args(args).args(["--url", &url, "--topic", &topic])).await;
        assert!(command(&["claims", "list"]).await.split_whitespace().collect::<String>().contains("eu:kverifyingverifier"));
        assert!(command(&["keys", "lookup", KEY]).await.contains("by verifier, with a lease until"));
        let visitor = Visitor::new(&url);
        visitor.open(&format!("/console/claims?topic={topic}")).await.has("is verifying it").lacks("name=\"claim\"");
        assert_eq!(visitor.find(&topic, KEY).await.has("is verifying whether").field("running"), "true");

        let retry = json!({"as": "retry", "fence": shown["fence"]});
        assert_eq!(act(&url, &topic, "resolve", retry.clone()).await.fails(409, "unfinished-claims").body["verifying"], true);
        assert_eq!(resolve_in_batch(&url, &topic, "succeeded", &Value::Null).await["status"], "verifying");
        assert_eq!(act(&url, &topic, "resolve", with(retry, json!({"force": true}))).await.status, 200);
        extend(&url, &grant, true).await.fails(409, "lease-lost");
        assert_eq!(audited(&url, &topic).await, [json!(["verify-failed", "verifier", "an operator overruled it"])]);
    });
}

#[test]
fn a_failed_verification_blocks_no_operator() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "unverified").await;
        hold(&url, &topic, KEY).await;
        release_as(&url, &verifying(&url, &topic).await, "failed").await;
        let shown = the_claim(&url, &topic).await;
        assert_eq!(shown["verification"], Value::Null);
        assert_eq!(resolve_in_batch(&url, &topic, "retry", &shown["fence"]).await["status"], "resolved");
    });
}
