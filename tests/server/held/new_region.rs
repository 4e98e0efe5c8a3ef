//! An instance that was started before a region was added cannot see that region's held work.

use dedup_testbed::{Testbed, wait_until};
use reqwest::Method;
use serde_json::json;

use super::{HOUR_MS, hold, holding_topic};
use crate::console::pages::Visitor;
use crate::maintenance::shards::operator::TIMEOUT;
use crate::support::api::{call, claim, get, post, put};
use crate::support::harness::{options, run};

#[test]
fn an_instance_that_lacks_a_home_changes_nothing_everywhere_and_says_what_it_misses() {
    run(async {
        let testbed = Testbed::start(options(&["eu", "us"], 1)).await.unwrap();
        let (outdated, us) = (&testbed.region("eu").instances[0], testbed.region("us").instances[0].url());
        let topic = holding_topic(&us, "added").await;
        hold(&us, &topic, "us:held").await;
        outdated.sigterm_and_wait(TIMEOUT).await;
        let text = std::fs::read_to_string(outdated.config_path()).unwrap();
        let is_us = |table: &&str| table.starts_with("[homes]]") && table.contains("name = \"us\"");
        std::fs::write(outdated.config_path(), text.split("\n[").filter(|table| !is_us(table)).collect::<Vec<_>>().join("\n[")).unwrap();
        outdated.start().await.unwrap();

        let (url, path) = (outdated.url(), format!("/v1/topics/{topic}"));
        for list in ["/v1/claims", "/v1/audit", "/v1/conflicts", "/v1/segments"] {
            wait_until("the list is incomplete", TIMEOUT, || async {
                let page = get(&url, list).await.body;
                if page["incomplete"] == json!(["us"]) { Ok(()) } else { Err(format!("{list}: {page}")) }
            })
            .await;
        }
        assert_eq!(post(&url, "/v1/records/find", json!({"key": "eu:k"})).await.body["incomplete"], json!(["us"]));
        assert_eq!(get(&url, "/v1/stats?period=1h").await.body["regions"][1]["status"], "unknown");
        Visitor::new(&url).open("/console").await.has("lacks the home us");
        for refused in [
            call(Method::DELETE, &url, &path, None, &[]).await.unwrap(),
            put(&url, &path, json!({"window_ms": HOUR_MS, "on_failure": "retry"})).await,
            post(&url, &format!("{path}/records/forget-all"), json!({"reason": "replay"})).await,
            post(&url, &format!("{path}/forget-jobs"), json!({"reason": "replay", "from": "2026-01-01T00:00:00Z"})).await,
        ] {
            assert!(refused.fails(503, "home-unavailable").text("detail").contains("configuration lacks"));
        }
        claim(&us, &topic, json!({"key": "us:held"})).await.is("in_doubt");
        testbed.stop().await.unwrap();
    });
}
