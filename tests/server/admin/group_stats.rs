//! Verdict counts by consumer group, over REST, on the command line and in the metrics.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use serde_json::{Value, json};

use crate::support::api::{check, get, metrics, post, series, topic};
use crate::support::harness::{dedup_command, options, run, stdout_of};

/// Waits until the topic has this many verdicts, and returns its `groups`.
async fn groups(url: &str, topic: &str, verdicts: u64) -> Vec<Value> {
    wait_until("every instance has reported", Duration::from_secs(60), || async {
        let body = get(url, &format!("/v1/stats?period=1h&topic={topic}")).await.body;
        let rows = |list: &str| body[list].as_array().unwrap().clone();
        let total = |list| rows(list).iter().map(|row| row["first"].as_u64().unwrap() + row["duplicate"].as_u64().unwrap()).sum::<u64>();
        assert_eq!(total("groups"), total("stats"));
        if total("groups") == verdicts { Ok(rows("groups")) } else { Err(body.to_string()) }
    })
    .await
}

#[test]
fn each_group_has_its_counts_from_all_instances() {
    run(async {
        let testbed = Testbed::start(options(&["eu", "us"], 2)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let orders = topic(&url, "orders").await;
        let billing = "bill ing,topic=\"x\"";
        for instance in &testbed.region("us").instances {
            let items = [("eu:a", billing), ("us:a", billing), ("eu:a", "mail"), ("eu:a", billing)]
                .map(|(key, group)| json!({"key": key, "group": group}));
            post(&instance.url(), &format!("/v1/topics/{orders}/checks/batch"), json!({"items": items})).await;
        }
        check(&url, &orders, json!({"key": "eu:a"})).await.is("first");
        let sql = "SELECT dedup.is_first($1, 'eu:a') FROM generate_series(1, 3)";
        testbed.region("eu").postgres.connect("dedup_owner").await.query(sql, &[&orders]).await.unwrap();

        let row = |row: &Value| json!([row["region"], row["group"], row["sql_callers"], row["first"], row["duplicate"]]);
        let expected =
            json!([["us", billing, false, 2, 4], ["eu", null, true, 0, 3], ["us", "mail", false, 1, 1], ["eu", "default", false, 1, 0]]);
        assert_eq!(groups(&url, &orders, 12).await.iter().map(row).collect::<Value>(), expected);
        let printed = stdout_of(dedup_command().args(["stats", "--by-group", "--url", &url])).await;
        let printed = printed.split_whitespace().collect::<Vec<_>>().join(" ");
        for line in [format!("eu {orders} (sql) 0 3 0 100.0%"), format!("us {orders} {billing} 2 4 0 66.7% us {orders} mail 1 1 0 50.0%")] {
            assert!(printed.contains(&line), "{printed}");
        }
        let scrape = metrics(&testbed.region("us").instances[1].url()).await;
        let count = |group, verdict| series(&scrape, "dedup_group_decisions_total", &[group, verdict]);
        assert_eq!(
            [count("group=\"bill", "\"duplicate\""), count("group=\"mail\"", "\"duplicate\""), count("group=", "\"first\"")],
            [3.0, 1.0, 0.0]
        );
    });
}

#[test]
fn groups_beyond_the_limit_are_summed() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 2)).await.unwrap();
        let instances = &testbed.region("eu").instances;
        let orders = topic(&instances[0].url(), "orders").await;
        for (number, instance) in instances.iter().enumerate() {
            let items: Vec<_> = (0..150).map(|n| json!({"key": "eu:k", "group": format!("g{number}-{n}")})).collect();
            post(&instance.url(), &format!("/v1/topics/{orders}/checks/batch"), json!({"items": items})).await;
        }
        let (others, named): (Vec<_>, Vec<_>) =
            groups(&instances[0].url(), &orders, 300).await.into_iter().partition(|row| row["group"].is_null());
        assert_eq!((named.len(), &others[0]["first"], &others[0]["sql_callers"]), (100, &json!(200), &json!(false)));
        let scrape = metrics(&instances[0].url()).await;
        let first = |group| series(&scrape, "dedup_group_decisions_total", &[group, "\"first\""]);
        assert_eq!([first("group=\"g0-"), first("group=\"(other)\"")], [100.0, 50.0]);
    });
}

#[test]
fn a_busy_group_is_named_after_many_quiet_ones() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let (later, at_once) = (topic(&url, "later").await, topic(&url, "at-once").await);
        let quiet: Vec<_> = (0..130).map(|n| json!({"key": "eu:k", "group": format!("g{n}")})).collect();
        let busy = vec![json!({"key": "eu:k", "group": "storm"}); 50];
        post(&url, &format!("/v1/topics/{later}/checks/batch"), json!({"items": quiet})).await;
        groups(&url, &later, 130).await;
        post(&url, &format!("/v1/topics/{later}/checks/batch"), json!({"items": busy})).await;
        post(&url, &format!("/v1/topics/{at_once}/checks/batch"), json!({"items": ([quiet, busy].concat())})).await;
        for topic in [later, at_once] {
            let rows = groups(&url, &topic, 180).await;
            assert_eq!((rows.len(), &rows[0]["group"], &rows[0]["duplicate"]), (101, &json!("storm"), &json!(49)), "{topic}");
            let scrape = metrics(&url).await;
            assert_eq!(series(&scrape, "dedup_group_decisions_total", &[&topic, "group=\"storm\"", "\"duplicate\""]), 49.0);
        }
    });
}

#[test]
fn groups_never_crowd_out_a_new_topic() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let series = |n: u32| json!({"topic": format!("t{}", n / 50), "home": "eu", "group": format!("g{n}"), "counts": vec![1; 13]});
        let sql = "SELECT dedup.record_stats_v1(home_id, secret_id, home_id, 1, 0, '{}', $1) FROM dedup.home";
        let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        owner.query(sql, &[&(0..10_000).map(series).collect::<Value>().to_string()]).await.unwrap();
        let orders = topic(&url, "orders").await;
        check(&url, &orders, json!({"key": "eu:k", "group": "billing"})).await.is("first");
        assert_eq!(groups(&url, &orders, 1).await[0]["group"], Value::Null);
    });
}
