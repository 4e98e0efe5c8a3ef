//! Statistics of the whole deployment, over REST, on the command line and in the console.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::cold::check_all;
use crate::console::pages::Visitor;
use crate::support::api::{claim, get, topic, topic_with};
use crate::support::harness::{Clocked, dedup_command, options, run, stdout_of, url};

const TIMEOUT: Duration = Duration::from_secs(40);
const MINUTE: Duration = Duration::from_secs(60);

async fn send(url: &str, topic: &str, prefix: &str, first: usize, duplicates: usize) {
    check_all(url, topic, (0..first + duplicates).map(|n| format!("{prefix}-{}", n % first))).await;
}

/// Waits for these rows of `[region, home, first, duplicate]`, and returns the response.
async fn wait_for_counts(url: &str, query: &str, expected: Value) -> Value {
    wait_until(&format!("{query} returns {expected}"), TIMEOUT, || async {
        let body = get(url, &format!("/v1/stats?{query}")).await.body;
        let row = |row: &Value| json!([row["region"], row["home_region"], row["first"], row["duplicate"]]);
        let is_known = body["regions"].as_array().unwrap().iter().all(|region| region["status"] == "ok");
        let rows: Value = body["stats"].as_array().unwrap().iter().map(row).collect();
        if is_known && rows == expected { Ok(body) } else { Err(body.to_string()) }
    })
    .await
}

fn dedup(url: &str, args: &[&str]) -> Command {
    let mut command = dedup_command();
    command.args(args).args(["--url", url]);
    command
}

fn collapse_whitespace(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn any_instance_shows_the_rates_and_alerts_of_all_regions_across_restarts() {
    run(async {
        let mut options = options(&["eu", "us"], 2);
        options.extra_tables = "[telemetry]\ntopics_max = 1\n".into();
        let testbed = Testbed::start(options).await.unwrap();
        let (eu, us) = (testbed.region("eu").instances[0].url(), testbed.region("us"));
        let held = topic_with(&eu, "held", json!({"window_ms": 86_400_000, "on_failure": "hold"})).await;
        claim(&us.instances[0].url(), &held, json!({"key": "us:1", "lease_ms": 1_000})).await.is("first");
        let orders = topic(&eu, "orders").await;
        send(&eu, &orders, "eu:a", 9, 1).await;
        send(&eu, &orders, "us:a", 5, 0).await;
        send(&us.instances[0].url(), &orders, "us:b", 15, 85).await;
        let visitor = Visitor::new(&eu);
        visitor
            .wait_for_overview(&[
                &format!("{orders} in us: 85.0%, against 6.7%"),
                "1 claim in doubt in home us",
                &format!("{held}: 1 claim."),
            ])
            .await;
        visitor.open(&format!("/console?topic={orders}")).await.has("keys of us");

        let sql = "SELECT dedup.is_first($1, 'us:sql-' || n % 3) FROM generate_series(1, 20) n";
        us.postgres.connect("dedup_owner").await.query(sql, &[&orders]).await.unwrap();
        send(&us.instances[1].url(), &orders, "us:c", 3, 17).await;
        for instance in us.instances.iter().chain(&testbed.region("eu").instances[..1]).rev() {
            instance.sigterm_and_wait(TIMEOUT).await;
            instance.start().await.unwrap();
        }
        let expected = json!([["eu", "eu", 9, 1], ["eu", "us", 5, 0], ["us", "us", 21, 119]]);
        let body = wait_for_counts(&eu, &format!("period=24h&topic={orders}"), expected).await;
        assert_eq!((&body["regions"][1]["duplicate_rate"], &body["regions"][1]["silent_instances"]), (&json!(0.85), &json!([])));
        let printed = collapse_whitespace(&stdout_of(&mut dedup(&eu, &["stats", "--topic", &orders])).await);
        assert!(printed.ends_with(&format!("us (all) (all) 21 119 0 85.0% us {orders} us 21 119 0 85.0%")), "{printed}");
        testbed.stop().await.unwrap();
    });
}

#[test]
fn slow_a_region_without_its_home_or_instances_is_unknown() {
    run(async {
        let testbed = Testbed::start(options(&["eu", "us"], 1)).await.unwrap();
        let (eu, us) = (testbed.region("eu").instances[0].url(), testbed.region("us"));
        let (orders, visitor) = (topic(&eu, "orders").await, Visitor::new(&eu));
        let assert_unknown = async |alert: &str, reason: &str| {
            visitor.wait_for_overview(&[alert, &format!("Unknown</span> {reason}"), "leave out us"]).await;
            let region = &get(&eu, "/v1/stats?period=1h").await.body["regions"][1];
            assert_eq!((&region["status"], &region["reason"], &region["first"]), (&json!("unknown"), &json!(reason), &Value::Null));
            let output = dedup(&eu, &["stats"]).output().await.unwrap();
            assert!(collapse_whitespace(&String::from_utf8_lossy(&output.stdout)).contains("us (all) (all) unknown unknown"), "{output:?}");
            assert_eq!(output.status.code(), Some(1));
        };
        us.redis.as_ref().unwrap().kill9().await;
        send(&us.instances[0].url(), &orders, "eu:a", 1, 0).await;
        visitor.wait_for_overview(&["Redis in us is unavailable"]).await;

        us.postgres.kill9().await;
        send(&us.instances[0].url(), &orders, "eu:b", 2, 3).await;
        assert_unknown("Home us has been unreachable", "no response from home us").await;
        us.postgres.start().await.unwrap();
        wait_for_counts(&eu, "period=1h", json!([["us", "eu", 3, 3]])).await;

        us.instances[0].kill9().await;
        assert_unknown("No instance in us is reporting", "no instance is reporting").await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn periods_follow_the_home_clock_and_old_rows_are_pruned() {
    run(async {
        let mut clock = Clocked::start(options(&["eu"], 1)).await;
        let url = clock.url(0);
        let orders = topic(&url, "orders").await;
        let owner = clock.testbed.region("eu").postgres.connect("dedup_owner").await;
        let rows = "SELECT (SELECT count(*) FROM dedup.stats_minutes) + (SELECT count(*) FROM dedup.stats_totals)";
        let rows = async || owner.query_one(rows, &[]).await.unwrap().get::<_, i64>(0);
        let counts = |first: u64| json!([["eu", "eu", first, 0]]);
        let history =
            |body: Value| body["regions"][0]["history"].as_array().unwrap().iter().map(|at| at["first"].clone()).collect::<Value>();
        clock.forward(Duration::from_millis(900_000 - clock.now_ms().unsigned_abs() % 900_000)).await;
        for (keys, total) in [(1, 1), (2, 3), (4, 7)] {
            clock.forward(MINUTE).await;
            let sql = "SELECT dedup.is_first($1, 'eu:' || gen_random_uuid()) FROM generate_series(1, $2::int)";
            owner.query(sql, &[&orders, &keys]).await.unwrap();
            wait_for_counts(&url, "period=1h", counts(total)).await;
        }
        assert_eq!(history(wait_for_counts(&url, "period=1m", counts(6)).await), json!([2, 4]));
        assert_eq!(rows().await, 2 * 4, "three minutes and a total, for the topic and for the sum");

        clock.forward(MINUTE * 24 * 60).await;
        wait_for_counts(&url, "period=1h", json!([])).await;
        assert_eq!(history(wait_for_counts(&url, &format!("period=24h&topic={orders}"), counts(7)).await), json!([7]));
        assert_eq!(rows().await, 2 * 2, "one row per quarter hour");

        clock.forward(MINUTE * 20).await;
        wait_for_counts(&url, "period=24h", json!([])).await;
        assert_eq!(rows().await, 0);
        clock.testbed.stop().await.unwrap();
    });
}

#[test]
fn a_retried_report_counts_once_and_series_are_limited() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let (url, owner) = (testbed.region("eu").instances[0].url(), testbed.region("eu").postgres.connect("dedup_owner").await);
        let report = async |number: i64, topics: std::ops::Range<u32>| {
            let series: Value = topics.map(|n| json!({"topic": format!("t{n}"), "home": "eu", "counts": vec![1; 13]})).collect();
            let sql = "SELECT dedup.record_stats_v1(home_id, secret_id, home_id, $1, 0, '{}', $2) FROM dedup.home";
            assert!(owner.query_one(sql, &[&number, &series.to_string()]).await.unwrap().get::<_, bool>(0));
        };
        for number in [1, 1, 2, 1] {
            report(number, 0..1).await;
        }
        wait_for_counts(&url, "period=1h", json!([["eu", "eu", 2, 2]])).await;

        // Rows from the future, as after the clock was set back, must not absorb new counts.
        let shift = "BEGIN; LOCK dedup.stats_minutes; UPDATE dedup.stats_minutes SET minute = minute + 900;
                     UPDATE dedup.stats_totals SET minute = minute + 900; COMMIT";
        owner.batch_execute(shift).await.unwrap();
        report(3, 0..10_000).await;
        wait_for_counts(&url, "period=1h&topic=t0", json!([["eu", "eu", 1, 1]])).await;

        report(4, 9_999..10_005).await;
        wait_for_counts(&url, "period=1h&topic=t9999", json!([["eu", "eu", 2, 2]])).await;
        wait_for_counts(&url, "period=1h&topic=other", json!([["eu", "eu", 5, 5]])).await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn an_invalid_period_is_rejected() {
    run(async {
        for period in ["0m", "25h", "2d", "60", "1.5h", "-1m", "99999999999h", "é"] {
            get(&url("eu", 0).await, &format!("/v1/stats?period={period}")).await.fails(400, "invalid-field");
        }
    });
}
