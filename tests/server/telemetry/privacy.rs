//! Callers' keys and identifiers never appear in logs or metrics.

use dedup_testbed::{Mode, Testbed};
use reqwest::Method;
use serde_json::json;

use crate::support::api::{call, check, claim, complete, metrics, topic};
use crate::support::harness::{options, run};

/// No raw key appears in a log line or metric, even if the call is rejected, fails or has an unknown outcome. Groups are metric labels, but
/// are not logged either.
#[test]
fn keys_stay_out_of_logs_and_metrics() {
    run(async {
        let mut options = options(&["eu"], 1);
        options.proxies = true;
        let testbed = Testbed::start(options).await.unwrap();
        let instance = &testbed.region("eu").instances[0];
        let url = instance.url();
        let t = topic(&url, "private").await;
        let (secret, group) = ("patient-4711", "ward-12");
        for _ in 0..2 {
            check(&url, &t, json!({"key": format!("eu:{secret}"), "group": group})).await;
        }
        let first =
            claim(&url, &t, json!({"key": format!("eu:c-{secret}"), "owner": secret, "request_id": secret, "fingerprint": secret})).await;
        complete(&url, &first.text("claim_token")).await;
        check(&url, &t, json!({"key": format!("xx:{secret}")})).await.fails(422, "unknown-region");
        check(&url, &t, json!({"key": format!("eu:{secret}\n")})).await.fails(400, "invalid-field");
        let proxy = testbed.region("eu").proxy.as_ref().unwrap();
        proxy.set_mode(Mode::LoseReplies);
        let body = json!({"key": format!("eu:u-{secret}")}).to_string().into_bytes();
        call(Method::POST, &url, &format!("/v1/topics/{t}/claims"), Some(body), &[("dedup-deadline-ms", "300")]).await.unwrap();
        proxy.set_mode(Mode::Pass);
        proxy.cut();
        assert!(!metrics(&url).await.contains(secret));
        let log = std::fs::read_to_string(instance.log_path()).unwrap();
        let leaks: Vec<&str> = log.lines().filter(|l| l.contains(secret) || l.contains(group)).collect();
        assert!(log.lines().count() > 3 && leaks.is_empty(), "{} lines; {leaks:?}", log.lines().count());
        testbed.stop().await.unwrap();
    });
}
