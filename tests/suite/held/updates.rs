//! An omission never frees held work, and every change of a topic is audited.

use dedup_testbed::{Testbed, wait_until};
use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::process::Command;

use super::{HOUR_MS, hold, holding, holding_topic, resolve};
use crate::api::{call, claim, get, put, topic_with};
use crate::harness::{Clocked, dedup_command, error_of, options, run, stdout_of, url};
use crate::shards::operator::{TIMEOUT, uncached};

fn topics(url: &str, args: &[&str]) -> Command {
    let mut command = dedup_command();
    command.arg("topics").args(args).args(["--url", url]);
    command
}

#[test]
fn omitting_a_hold_policy_is_refused_while_keys_are_held() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "omitted").await;
        let path = format!("/v1/topics/{topic}");
        for key in ["eu:k", "us:k"] {
            hold(&url, &topic, key).await;
        }
        let longer = json!({"window_ms": 2 * HOUR_MS});
        let refused = put(&url, &path, longer.clone()).await.fails(409, "hold-omitted");
        assert_eq!((&refused.body["held"], &refused.body["pointer"]), (&json!(2), &json!("/on_failure")));

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("[topics.{topic}]\nwindow_ms = 7200000\n")).unwrap();
        let applied = topics(&url, &["apply", file.path().to_str().unwrap()]).output().await.unwrap();
        let error = String::from_utf8(applied.stderr).unwrap();
        assert!(!applied.status.success() && error.contains("2 held keys") && error.contains("set on_failure"), "{error}");
        assert_eq!(get(&url, &path).await.body["version"], 1);
        claim(&url, &topic, json!({"key": "us:k"})).await.is("in_doubt");

        for key in ["eu:k", "us:k"] {
            resolve(&url, &topic, key, "failed").await;
        }
        let reset = put(&url, &path, longer).await.body;
        assert_eq!(reset["changes"]["on_failure"], json!({"old": "hold", "new": "retry"}), "{reset}");
        assert!(reset["warnings"][0].as_str().unwrap().contains("hold"), "{reset}");
    });
}

#[test]
fn naming_the_policy_frees_the_keys_with_a_warning() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "named").await;
        hold(&url, &topic, "eu:k").await;
        let observing =
            put(&url, &format!("/v1/topics/{topic}"), crate::machines::with(holding(HOUR_MS), json!({"mode": "observe"}))).await;
        assert!(observing.body["warnings"][0].as_str().unwrap().contains("observe"), "{observing:?}");
        assert_eq!(put(&url, &format!("/v1/topics/{topic}"), holding(HOUR_MS)).await.body["changes"]["mode"]["new"], "enforce");
        let output = topics(&url, &["update", &topic, "--on-failure", "retry", "--on-lapse", "takeover"]).output().await.unwrap();
        let notes = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() && notes.contains("on_lapse: hold -> takeover") && notes.contains("warning"), "{notes}");
        assert_eq!(claim(&url, &topic, json!({"key": "eu:k"})).await.is("first").body["attempt"], 2);
    });
}

#[test]
fn omitting_a_hold_policy_is_refused_while_a_home_cannot_count() {
    run(async {
        let testbed = Testbed::start(uncached(&["eu", "us"])).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let path = format!("/v1/topics/{}", holding_topic(&url, "unknown").await);
        testbed.region("us").postgres.stop_fast().await;
        let refused = put(&url, &path, json!({"window_ms": HOUR_MS})).await.fails(409, "hold-omitted");
        assert_eq!((&refused.body["held"], &refused.body["incomplete"]), (&json!(0), &json!(["us"])));
        assert_eq!(put(&url, &path, holding(2 * HOUR_MS)).await.body["changes"]["window_ms"]["new"], 2 * HOUR_MS);
    });
}

#[test]
fn a_topic_with_held_keys_is_in_use_after_its_window() {
    run(async {
        let mut clocked = Clocked::start(options(&["eu"], 2)).await;
        let url = clocked.url(0);
        let (topic, other) = (holding_topic(&url, "in-use").await, holding_topic(&url, "clock").await);
        hold(&url, &topic, "eu:k").await;
        clocked.forward_and_tell(std::time::Duration::from_secs(30 * 86_400), &other).await;
        call(Method::DELETE, &url, &format!("/v1/topics/{topic}"), None, &[]).await.unwrap().fails(409, "topic-in-use");
    });
}

#[test]
fn each_change_of_a_topic_is_audited_once() {
    run(async {
        let (eu, us) = (url("eu", 0).await, url("us", 0).await);
        let topic = holding_topic(&eu, "audited").await;
        let path = format!("/v1/topics/{topic}");
        let changes = json!({"window_ms": {"old": HOUR_MS, "new": 2 * HOUR_MS}});
        assert_eq!(put(&us, &path, holding(2 * HOUR_MS)).await.body["changes"], changes);
        assert_eq!(call(Method::DELETE, &eu, &path, None, &[]).await.unwrap().status, 200);

        let audit = get(&eu, &format!("/v1/audit?topic={topic}")).await.body;
        let entries = audit["entries"].as_array().unwrap();
        assert_eq!(entries.iter().map(|entry| &entry["action"]).collect::<Vec<_>>(), ["delete-topic", "update-topic", "create-topic"]);
        assert_eq!(entries[1]["changes"], changes);
        assert_eq!(entries[2]["changes"]["on_failure"], json!({"old": null, "new": "hold"}));
    });
}

#[test]
fn concurrent_updates_each_change_only_their_own_setting() {
    run(async {
        let urls = [url("eu", 0).await, url("us", 0).await];
        let topic = topic_with(&urls[0], "updated", holding(HOUR_MS)).await;
        let flags = [["--window", "2h"], ["--max-attempts", "3"], ["--keep-key", "always"], ["--lease", "45s"]];
        let update = async |(n, flag): (usize, &[&str; 2])| stdout_of(topics(&urls[n % 2], &["update", &topic]).args(flag)).await;
        join_all(flags.iter().enumerate().map(update)).await;
        let policy = wait_until("the instance has read every update", TIMEOUT, || async {
            let policy = get(&urls[0], &format!("/v1/topics/{topic}")).await.body;
            if policy["version"] == 1 + flags.len() { Ok(policy) } else { Err(policy.to_string()) }
        })
        .await;
        let settings: Value = ["window_ms", "max_attempts", "keep_key", "lease_ms", "on_failure"].map(|name| policy[name].clone()).into();
        assert_eq!(settings, json!([2 * HOUR_MS, 3, "always", 45_000, "hold"]));

        assert!(stdout_of(&mut topics(&urls[0], &["update", &topic, "--window", "2h"])).await.contains("unchanged"));
        error_of(&mut topics(&urls[0], &["update", &topic]), &["at least one setting"]).await;
        error_of(&mut topics(&urls[0], &["update", "no-such-topic", "--window", "2h"]), &["no-such-topic"]).await;
    });
}

#[test]
fn create_has_a_flag_for_every_policy() {
    run(async {
        let url = url("eu", 0).await;
        let flags = "--window 1d --on-failure hold --on-lapse hold --max-attempts 4 --lease 10s --lease-max 1h --keep-results 2h \
                     --keep-key never --keys issued --token-lifetime 5m --mode enforce --consistency strong --default-region us";
        stdout_of(topics(&url, &["create", "every-flag"]).args(flags.split_whitespace())).await;
        let policy = get(&url, "/v1/topics/every-flag").await.body;
        let expected = json!({
            "window_ms": 86_400_000, "on_failure": "hold", "on_lapse": "hold", "max_attempts": 4, "lease_ms": 10_000,
            "lease_max_ms": HOUR_MS, "keep_results_ms": 2 * HOUR_MS, "keep_key": "never", "keys": "issued",
            "token_lifetime_ms": 300_000, "default_region": "us"
        });
        assert_eq!(crate::machines::with(policy.clone(), expected), policy);
    });
}
