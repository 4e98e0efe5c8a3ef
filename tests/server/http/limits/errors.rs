//! Errors and the pages that need no token cost little, whatever the request and however often it comes.

use dedup_testbed::{Options, Testbed, wait_until};
use reqwest::Method;
use serde_json::json;

use super::cost::cpu_ms;
use crate::maintenance::shards::operator::TIMEOUT;
use crate::support::api::{call, check, http, post, topic};
use crate::support::harness::{options, run, url};

#[test]
fn an_error_quotes_only_an_excerpt_of_the_request() {
    run(async {
        let url = url("eu", 0).await;
        let (topic, long) = (topic(&url, "excerpt").await, "é".repeat(400_000));
        let path = format!("/v1/topics/{topic}");
        for reply in [
            post(&url, &format!("{path}/checks"), json!({"key": "eu:k", &long: 1})).await,
            post(&url, &format!("{path}/checks/batch"), json!({"items": [{"key": "eu:k", &long: 1}]})).await,
            post(&url, &format!("{path}/claims"), json!({"key": "eu:k", "lease_ms": long})).await,
            post(&url, &format!("{path}/records/resolve"), json!({"key": "eu:k", "as": long, "reason": "r"})).await,
            post(&url, "/v1/claims/complete", json!({"claim_token": "t", "outcome": "failed", "result": {"headers": {&long: 1}}})).await,
            call(Method::PUT, &url, &path, Some(json!({"window_ms": 1000, "pinned_region": long}).to_string().into()), &[]).await.unwrap(),
        ] {
            let body = reply.body.to_string();
            assert!(body.contains('…') && body.len() < 4000, "{}", body.chars().take(500).collect::<String>());
        }
    });
}

#[test]
fn the_api_document_is_built_once() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let instance = &testbed.region("eu").instances[0];
        let url = instance.url();
        let cpu_ms_of = async |path: &str| {
            let before = cpu_ms(instance.pid());
            for _ in 0..200 {
                http().get(format!("{url}{path}")).send().await.unwrap().bytes().await.unwrap();
            }
            cpu_ms(instance.pid()) - before
        };
        let (health_ms, document_ms) = (cpu_ms_of("/healthz").await, cpu_ms_of("/openapi.json").await);
        assert!(document_ms < 5 * health_ms + 500, "{document_ms} ms of CPU time, against {health_ms}");
        testbed.stop().await.unwrap();
    });
}

#[test]
fn calls_that_keep_failing_are_logged_as_a_summary() {
    run(async {
        let testbed = Testbed::start(Options { borrows_homes: false, ..options(&["eu"], 1) }).await.unwrap();
        let instance = &testbed.region("eu").instances[0];
        let (url, topic) = (instance.url(), topic(&instance.url(), "full").await);
        let fill = "CREATE FUNCTION public.full() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
                    CREATE TRIGGER full_disk BEFORE INSERT ON dedup.claims FOR EACH ROW EXECUTE FUNCTION public.full()";
        testbed.region("eu").postgres.connect("postgres").await.batch_execute(fill).await.unwrap();
        let began = std::time::Instant::now();
        let fail = async |n: u64| assert_eq!(check(&url, &topic, json!({"key": format!("eu:{n}")})).await.status, 503);
        let lines = || {
            let log = std::fs::read_to_string(instance.log_path()).unwrap();
            log.lines().filter(|line| line.contains("call to home database failed")).map(str::to_owned).collect::<Vec<_>>()
        };
        for n in 0..200 {
            fail(n).await;
        }
        assert!(lines().len() as u64 <= 6 + began.elapsed().as_secs() / 5, "{} lines", lines().len());
        wait_until("a line counts the suppressed ones", TIMEOUT, || async {
            fail(0).await;
            let last = lines().pop().unwrap();
            if serde_json::from_str::<serde_json::Value>(&last).unwrap()["suppressed"].as_u64() > Some(0) { Ok(()) } else { Err(last) }
        })
        .await;
        testbed.stop().await.unwrap();
    });
}
