//! The gauges and console alerts about a home's standbys and WAL archive, and its open claims by topic.

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use serde_json::json;

use crate::console::pages::Visitor;
use crate::support::api::{claim, metrics, series, topic};
use crate::support::harness::{options, run};

async fn wait_for_gauge(url: &str, name: &str, labels: &[&str], expected: f64) {
    wait_until(&format!("{name} is {expected}"), Duration::from_secs(60), || async {
        let text = metrics(url).await;
        if text.contains(&format!("\n{name}{{")) && series(&text, name, labels) == expected { Ok(()) } else { Err(text) }
    })
    .await;
}

#[test]
fn slow_lost_standbys_are_reported_even_while_their_home_is_down() {
    run(async {
        let mut options = options(&["eu"], 1);
        options.standbys = 2;
        options.postgres_settings.push(("synchronous_standby_names".into(), "'ANY 1 (standby_1, standby_2)'".into()));
        let testbed = Testbed::start(options).await.unwrap();
        let (eu, url) = (testbed.region("eu"), testbed.region("eu").instances[0].url());
        let visitor = Visitor::new(&url);
        wait_for_gauge(&url, "dedup_standbys_lost", &[], 0.0).await;
        eu.standbys[1].kill9().await;
        wait_for_gauge(&url, "dedup_standbys_lost", &[], 1.0).await;
        visitor.wait_for_overview(&["Home eu has lost a synchronous standby: standby_2"]).await;

        eu.standbys[0].kill9().await;
        wait_for_gauge(&url, "dedup_tier_up", &["tier=\"warm\""], 0.0).await;
        wait_for_gauge(&url, "dedup_standbys_lost", &[], 1.0).await;
        for standby in &eu.standbys {
            standby.start().await.unwrap();
        }
        wait_for_gauge(&url, "dedup_standbys_lost", &[], 0.0).await;
    });
}

/// A failover manager behind one address empties the setting when the last standby is gone, and the home keeps serving.
#[test]
fn slow_a_home_that_no_longer_requires_standbys_is_reported_but_one_that_never_did_is_not() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let (url, root) = (testbed.region("eu").instances[0].url(), testbed.region("eu").postgres.connect("postgres").await);
        wait_for_gauge(&url, "dedup_standbys_lost", &[], 0.0).await;
        root.batch_execute("UPDATE dedup.heartbeat SET at = now() - interval '3 hours'").await.unwrap();
        wait_for_gauge(&url, "dedup_standbys_lost", &[], 1.0).await;
        Visitor::new(&url).wait_for_overview(&["Home eu has had no synchronous standby for 3 h"]).await;
    });
}

#[test]
fn slow_a_failing_wal_archive_is_reported_until_it_works() {
    run(async {
        let mut options = options(&["eu"], 1);
        options
            .postgres_settings
            .extend([("archive_mode", "on"), ("wal_level", "replica")].map(|(name, value)| (name.into(), value.into())));
        let testbed = Testbed::start(options).await.unwrap();
        let (url, postgres) = (testbed.region("eu").instances[0].url(), &testbed.region("eu").postgres);
        for (command, is_failing, state) in [("'false'", 1.0, "The WAL archive of home eu is failing"), ("'true'", 0.0, ">Working<")] {
            postgres.set("archive_command", command).await.unwrap();
            postgres
                .connect("postgres")
                .await
                .batch_execute("SELECT pg_logical_emit_message(false, 'a', 'a'), pg_switch_wal()")
                .await
                .unwrap();
            wait_for_gauge(&url, "dedup_wal_archive_failing", &[], is_failing).await;
            Visitor::new(&url).wait_for_overview(&[state]).await;
        }
    });
}

#[test]
fn open_claims_are_counted_by_topic_up_to_the_limit_on_labels() {
    run(async {
        let mut options = options(&["eu"], 1);
        options.extra_tables = "[telemetry]\ntopics_max = 1\n".into();
        let testbed = Testbed::start(options).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let topics = [topic(&url, "a").await, topic(&url, "b").await, topic(&url, "c").await];
        for (topic, key) in topics.iter().flat_map(|topic| [(topic, "eu:1"), (topic, "eu:2")]) {
            claim(&url, topic, json!({"key": key})).await.is("first");
        }
        for (topic, count) in [(topics[0].as_str(), 2.0), ("other", 4.0)] {
            wait_for_gauge(&url, "dedup_open_claims", &[&format!("topic=\"{topic}\""), "in_progress"], count).await;
        }
    });
}
