//! Configuration changes that take a prefix from its region, including docs/operate/sharding.md.

use dedup_testbed::Testbed;
use serde_json::json;

use super::operator::{
    DAY_MS, TIMEOUT, assert_doctor_fails, forget_all, migrate, restart, uncached, update_topic, verdicts, wait_for_empty_journal,
};
use super::{configure, dedup};
use crate::cold::all_are;
use crate::support::api::{call, check, claim, complete, post, topic, topic_with};
use crate::support::harness::{run, stdout_of};

/// Matches whole words, because names such as `us` also occur inside other words.
async fn assert_migrate_fails(testbed: &Testbed, words: &[&str]) {
    let output = migrate(testbed, "eu").output().await.unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    let found: Vec<&str> = error.split(|c: char| !c.is_alphanumeric()).collect();
    assert!(!output.status.success() && words.iter().all(|word| found.contains(word)), "expected {words:?} in: {output:?}");
}

#[test]
fn editing_the_file_does_not_move_a_prefix() {
    run(async {
        let testbed = Testbed::start(uncached(&["eu", "us"])).await.unwrap();
        let instance = &testbed.region("eu").instances[0];
        let url = instance.url();
        testbed.region("us").instances[0].sigterm_and_wait(TIMEOUT).await;
        configure(&testbed, r#"["us"]"#, r#"["us", "pay"]"#);
        stdout_of(&mut migrate(&testbed, "us")).await;
        restart(instance).await;
        let t = topic(&url, "edited").await;
        check(&url, &t, json!({"key": "pay:1"})).await.is("first");
        instance.sigterm_and_wait(TIMEOUT).await;

        let correct = std::fs::read_to_string(instance.config_path()).unwrap();
        configure(&testbed, r#"["us", "pay"]"#, r#"["us"]"#);
        configure(&testbed, r#"["eu"]"#, r#"["eu", "pay"]"#);
        assert_migrate_fails(&testbed, &["pay", "us", "reshard"]).await;
        assert_doctor_fails(&testbed, "correct the configuration").await;
        // The map in `eu` is enough.
        testbed.region("us").postgres.stop_fast().await;
        assert_migrate_fails(&testbed, &["pay", "us", "reshard"]).await;
        testbed.region("us").postgres.start().await.unwrap();
        if instance.start().await.is_ok() {
            check(&url, &t, json!({"key": "pay:1"})).await.fails(503, "home-unavailable");
            instance.sigterm_and_wait(TIMEOUT).await;
        }

        std::fs::write(instance.config_path(), correct).unwrap();
        instance.start().await.unwrap();
        all_are(&verdicts(&url, &t, ["pay:1".to_owned()]).await, "duplicate");
        stdout_of(&mut dedup(&testbed, &["doctor"])).await;
        testbed.stop().await.unwrap();
    });
}

/// The prefix `us` moves to the home `us2` in the region `eu`. The prefix `ap` is dropped.
#[test]
fn slow_regions_are_removed_with_or_without_their_keys() {
    run(async {
        let mut options = uncached(&["eu", "us", "ap"]);
        options.prepare_reshard("us", &["us2"]);
        options.extra_homes = vec![("us2".into(), "eu".into())];
        let testbed = Testbed::start(options).await.unwrap();
        let [eu, us, ap] = ["eu", "us", "ap"].map(|region| &testbed.region(region).instances[0]);
        let url = eu.url();
        let t = topic_with(&url, "journaled", json!({"window_ms": DAY_MS, "consistency": "eventual"})).await;
        let moved = topic_with(&url, "moved", json!({"window_ms": DAY_MS, "pinned_region": "us"})).await;
        let dropped = topic_with(&url, "dropped", json!({"window_ms": DAY_MS, "pinned_region": "ap"})).await;
        let defaulted = topic_with(&url, "defaulted", json!({"window_ms": DAY_MS, "default_region": "eu"})).await;
        let grants = [(eu, &t, "us:1"), (us, &t, "eu:1"), (ap, &t, "eu:2"), (eu, &moved, "order-1"), (eu, &defaulted, "order-1")];
        for (instance, name, key) in grants {
            check(&instance.url(), name, json!({"key": key})).await.is("first");
        }
        check(&url, &defaulted, json!({"key": "ap:1"})).await.is("first");
        let token = claim(&url, &moved, json!({"key": "open", "lease_ms": 600_000})).await.is("first").text("claim_token");

        update_topic(&url, &t, json!({"window_ms": DAY_MS, "consistency": "strong"})).await;
        for home in ["eu", "us", "ap"] {
            wait_for_empty_journal(&testbed, home).await;
        }
        stdout_of(&mut dedup(&testbed, &["reshard", "--prefix", "us", "--owner", "dedup_owner", "--max-pause-ms", "20000"])).await;
        us.sigterm_and_wait(TIMEOUT).await;
        ap.kill9().await;
        for home in ["us", "ap"] {
            remove_home(&testbed, home).await;
        }
        configure(&testbed, "prefixes = []", r#"prefixes = ["us"]"#);
        configure(&testbed, "[shards]\nus = [\"us2\"]", "");
        restart(eu).await;

        for (_, name, key) in grants {
            check(&url, name, json!({"key": key})).await.is("duplicate");
        }
        complete(&url, &token).await.fails(400, "invalid-field");
        claim(&url, &moved, json!({"key": "open"})).await.is("in_progress");
        for (name, key) in [(&t, "ap:1"), (&defaulted, "ap:1"), (&dropped, "order-1")] {
            check(&url, name, json!({"key": key})).await.fails(422, "unknown-region");
        }
        assert_doctor_fails(&testbed, &dropped).await;
        let delete = async || call(reqwest::Method::DELETE, &url, &format!("/v1/topics/{dropped}"), None, &[]).await.unwrap();
        assert!(delete().await.fails(503, "home-unavailable").text("detail").contains("removed_homes"));
        let config = std::fs::read_to_string(eu.config_path()).unwrap();
        std::fs::write(eu.config_path(), format!("removed_homes = [\"ap\"]\n{config}")).unwrap();
        restart(eu).await;
        let deleted = delete().await;
        assert!(deleted.status < 300, "{deleted:?}");
        stdout_of(&mut dedup(&testbed, &["doctor"])).await;
        assert_forgets_ignore_removed_regions(&testbed, &url, &t).await;

        configure(&testbed, r#"prefixes = ["eu"]"#, r#"prefixes = ["eu", "ap"]"#);
        assert_migrate_fails(&testbed, &["ap"]).await;
        testbed.stop().await.unwrap();
    });
}

/// Deletes the home's `[[homes]]` entry, and stops its database.
async fn remove_home(testbed: &Testbed, home: &str) {
    let text = std::fs::read_to_string(testbed.region("eu").instances[0].config_path()).unwrap();
    let entry = text.split("\n\n").find(|table| table.contains(&format!("name = \"{home}\"\n"))).unwrap();
    configure(testbed, entry, "");
    testbed.region(home).postgres.stop_fast().await;
}

async fn assert_forgets_ignore_removed_regions(testbed: &Testbed, url: &str, topic: &str) {
    // Skips the 10 seconds for which the killed instance counts as running.
    let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
    owner.batch_execute("UPDATE dedup.feeds SET heard_ms = heard_ms - 10000 WHERE region = 'ap'").await.unwrap();
    let reply = post(url, &format!("/v1/topics/{topic}/records/forget"), json!({"key": "eu:1", "reason": "test"})).await;
    assert_eq!(reply.body["regions"].as_object().unwrap().keys().collect::<Vec<_>>(), ["eu"], "{reply:?}");
    forget_all(url, topic).await;
}
