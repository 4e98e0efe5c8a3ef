//! An omission never frees held work, and every change of a topic is audited.

use dedup_testbed::{Testbed, wait_until};
use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::process::Command;

use super::{HOUR_MS, hold, holding, holding_topic};
use crate::machines::with;
use crate::maintenance::shards::operator::{TIMEOUT, uncached};
use crate::support::api::{call, check, claim, get, post, put, release_as, topic_with};
use crate::support::harness::{Clocked, dedup_command, error_of, options, run, stdout_of, url};

fn topics(url: &str, args: &[&str]) -> Command {
    let mut command = dedup_command();
    command.arg("topics").args(args).args(["--url", url]);
    command
}

#[test]
fn omitting_a_hold_policy_is_rejected_even_if_no_key_is_held() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "omitted").await;
        let path = format!("/v1/topics/{topic}");
        assert_eq!(put(&url, &path, json!({"window_ms": 2 * HOUR_MS})).await.fails(409, "hold-omitted").body["pointer"], "/on_failure");
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("[topics.{topic}]\nwindow_ms = 7200000\n")).unwrap();
        error_of(&mut topics(&url, &["apply", file.path().to_str().unwrap()]), &["hold-omitted", "on_failure"]).await;
        assert_eq!(get(&url, &path).await.body["version"], 1);
    });
}

#[test]
fn a_change_frees_held_keys_only_if_the_operator_confirms_their_number() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "named").await;
        let path = format!("/v1/topics/{topic}");
        for key in ["eu:k", "us:k"] {
            hold(&url, &topic, key).await;
        }
        let observing = put(&url, &format!("{path}?stop_enforcing=true"), with(holding(HOUR_MS), json!({"mode": "observe"})))
            .await
            .fails(409, "unfinished-claims");
        assert_eq!(observing.body["unfinished"], json!({"in_progress": 0, "in_doubt": 2, "exhausted": 0}));
        let retry = |allowed| topics(&url, &["update", &topic, "--on-failure", "retry", "--free-unfinished", allowed]);
        error_of(&mut retry("1"), &["2 in doubt", "--free-unfinished 2"]).await;
        claim(&url, &topic, json!({"key": "eu:k"})).await.is("in_doubt");
        stdout_of(&mut retry("2")).await;
        assert_eq!(claim(&url, &topic, json!({"key": "eu:k"})).await.is("first").body["attempt"], 2);
    });
}

#[test]
fn observe_mode_frees_completed_work_only_if_the_operator_confirms_it() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "observing").await;
        check(&url, &topic, json!({"key": "eu:paid"})).await.is("first");
        for args in [&["--mode", "observe"][..], &["--mode", "observe", "--on-failure", "retry", "--free-unfinished", "9"]] {
            error_of(topics(&url, &["update", &topic]).args(args), &["hold-enforced", "pass --stop-enforcing"]).await;
        }
        claim(&url, &topic, json!({"key": "eu:paid"})).await.is("duplicate");
        stdout_of(&mut topics(&url, &["update", &topic, "--mode", "observe", "--stop-enforcing"])).await;
        claim(&url, &topic, json!({"key": "eu:paid"})).await.is("first");
    });
}

#[test]
fn a_topic_whose_keys_were_all_forgotten_can_be_deleted() {
    run(async {
        let url = url("eu", 0).await;
        let topic = topic_with(&url, "mistake", json!({"window_ms": 365 * 24 * HOUR_MS})).await;
        for _ in 0..2 {
            let expires_at = check(&url, &topic, json!({"key": "us:k"})).await.is("first").text("expires_at");
            error_of(&mut topics(&url, &["delete", &topic]), &[&format!("until {}", &expires_at[..2]), "`dedup keys forget-all`"]).await;
            let refused = call(Method::DELETE, &url, &format!("/v1/topics/{topic}"), None, &[]).await.unwrap();
            assert!(refused.text("used_until") >= expires_at, "{refused:?}");
            stdout_of(&mut super::keys(&url, "forget-all", &topic, &[])).await;
        }
        stdout_of(&mut topics(&url, &["delete", &topic])).await;
    });
}

#[test]
fn omitting_the_attempt_limit_does_not_free_exhausted_keys() {
    run(async {
        let url = url("eu", 0).await;
        let topic = topic_with(&url, "limited", json!({"window_ms": HOUR_MS, "max_attempts": 1})).await;
        release_as(&url, &claim(&url, &topic, json!({"key": "eu:k"})).await.is("first"), "failed").await;
        put(&url, &format!("/v1/topics/{topic}"), json!({"window_ms": HOUR_MS})).await.fails(409, "unfinished-claims");
        claim(&url, &topic, json!({"key": "eu:k"})).await.is("exhausted");
    });
}

#[test]
fn definitions_that_cannot_hold_are_rejected_with_the_fix() {
    run(async {
        let url = url("eu", 0).await;
        for consistency in ["available", "eventual"] {
            let settings = json!({"window_ms": HOUR_MS, "on_failure": "hold", "consistency": consistency});
            let rejected = put(&url, "/v1/topics/cannot-hold", settings).await.fails(400, "invalid-field");
            assert!(rejected.body["pointer"] == "/on_failure" && rejected.text("detail").contains("on_failure"), "{rejected:?}");
        }
    });
}

#[test]
fn a_dry_run_shows_the_changes_and_makes_none() {
    run(async {
        let url = url("eu", 0).await;
        let topic = holding_topic(&url, "previewed").await;
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("[topics.{topic}]\nwindow_ms = 7200000\non_failure = 'hold'\n[topics.{topic}-new]\nwindow_ms = 60000\n");
        std::fs::write(&file, text).unwrap();
        let shown = stdout_of(&mut topics(&url, &["apply", "--dry-run", file.path().to_str().unwrap()])).await;
        assert!(shown.contains("window_ms: 3600000 -> 7200000") && shown.contains("-new: would be created"), "{shown}");
        assert_eq!(get(&url, &format!("/v1/topics/{topic}")).await.body["version"], 1);
        get(&url, &format!("/v1/topics/{topic}-new")).await.fails(404, "topic-not-found");
    });
}

#[test]
fn while_a_home_is_down_only_changes_that_free_no_key_are_made() {
    run(async {
        let testbed = Testbed::start(uncached(&["eu", "us"])).await.unwrap();
        let url = testbed.region("us").instances[0].url();
        let (held, plain) = (holding_topic(&url, "unknown").await, topic_with(&url, "plain", json!({"window_ms": HOUR_MS})).await);
        testbed.region("eu").postgres.stop_fast().await;
        error_of(&mut topics(&url, &["update", &held, "--on-failure", "retry"]), &["the home eu", "nothing was changed"]).await;
        let rejected = post(&url, &format!("/v1/topics/{plain}/records/forget-all"), json!({"reason": "replay"})).await;
        assert_eq!(rejected.fails(503, "home-unavailable").body["homes"], json!(["eu"]));

        let output = topics(&url, &["update", &plain, "--consistency", "available"]).output().await.unwrap();
        assert_eq!(output.status.code(), Some(5), "{output:?}");
        assert_eq!(get(&url, &format!("/v1/topics/{plain}")).await.body["consistency"], "available");
    });
}

#[test]
fn an_applied_update_takes_effect_on_every_instance() {
    run(async {
        let (here, there) = (url("eu", 0).await, url("eu", 1).await);
        let topic = topic_with(&here, "enforced", json!({"window_ms": HOUR_MS})).await;
        check(&there, &topic, json!({"key": "eu:cached"})).await.is("first");
        for (mode, verdict) in [("observe", "first"), ("enforce", "duplicate")].repeat(5) {
            let applied = put(&here, &format!("/v1/topics/{topic}"), json!({"window_ms": HOUR_MS, "mode": mode})).await;
            assert_eq!(applied.status, 200, "{applied:?}");
            check(&there, &topic, json!({"key": "eu:cached"})).await.is(verdict);
        }
    });
}

#[test]
fn a_topic_with_held_keys_is_in_use_after_its_window() {
    run(async {
        let mut clocked = Clocked::start(options(&["eu"], 2)).await;
        let url = clocked.url(0);
        let (topic, other) = (holding_topic(&url, "in-use").await, holding_topic(&url, "clock").await);
        hold(&url, &topic, "eu:k").await;
        clocked.forward_and_sync(std::time::Duration::from_secs(30 * 86_400), &other).await;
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
        let flags = "--window 1d --on-failure hold --max-attempts 4 --lease 10s --lease-max 1h --keep-results 2h \
                     --keep-key never --keys issued --token-lifetime 5m --mode enforce --consistency strong --default-region us";
        stdout_of(topics(&url, &["create", "every-flag"]).args(flags.split_whitespace())).await;
        let policy = get(&url, "/v1/topics/every-flag").await.body;
        let expected = json!({
            "window_ms": 86_400_000, "on_failure": "hold", "max_attempts": 4, "lease_ms": 10_000,
            "lease_max_ms": HOUR_MS, "keep_results_ms": 2 * HOUR_MS, "keep_key": "never", "keys": "issued",
            "token_lifetime_ms": 300_000, "default_region": "us"
        });
        assert_eq!(with(policy.clone(), expected), policy);
    });
}
