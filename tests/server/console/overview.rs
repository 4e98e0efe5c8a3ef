//! The overview reflects current traffic, and is cheap to serve.

#![expect(clippy::print_stdout, reason = "prints measurements with --nocapture")]

use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use futures_util::future::join_all;
use serde_json::json;

use crate::console::pages::Visitor;
use crate::support::api::{check, post, topic};
use crate::support::harness::{options, run, shared, timed};

#[test]
fn the_overview_reflects_live_traffic() {
    run(async {
        let testbed = shared().await;
        let visitor = Visitor::new(&testbed.region("us").instances[1].url());
        let t = topic(&visitor.url, "console-rates").await;
        for _ in 0..40 {
            check(&visitor.url, &t, json!({"key": "us:again"})).await;
        }
        wait_until("the overview shows the topic's rate", Duration::from_secs(40), || async {
            let page = visitor.open(&format!("/console?topic={t}")).await;
            if page.has("Home us").html.contains("97.5%") { Ok(()) } else { Err(page.html) }
        })
        .await;
    });
}

#[test]
fn the_link_of_a_topic_leads_to_the_counts_of_all_regions() {
    run(async {
        let testbed = shared().await;
        let visitor = Visitor::new(&testbed.region("eu").instances[0].url());
        let t = topic(&visitor.url, "console-link").await;
        for instance in testbed.regions().iter().flat_map(|region| &region.instances) {
            for _ in 0..10 {
                check(&instance.url(), &t, json!({"key": "eu:again"})).await;
            }
        }
        let link = format!("/console?topic={t}");
        visitor.open(&format!("/console/topics?topic={t}")).await.has(&format!(r#"href="{link}""#));
        // One instance alone has seen 90% or 100% duplicates, and one region 95% or 100%.
        wait_until("the page shows 39 of 40", Duration::from_secs(40), || async {
            let page = visitor.open(&link).await;
            if page.html.contains("<b>97.5%</b> <small>39 of 40") { Ok(()) } else { Err(page.html) }
        })
        .await;
    });
}

/// Returns the CPU time of a process, in hundredths of a second.
fn cpu_ticks(pid: u32) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
    fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()
}

/// With a hundred topics in three homes, the overview stays small, and fifty visitors use little CPU time.
#[test]
fn slow_fifty_visitors_and_a_hundred_topics_are_cheap() {
    timed(async {
        let testbed = Testbed::start(options(&["eu", "us", "ap"], 1)).await.unwrap();
        let instance = &testbed.region("eu").instances[0];
        let visitor = Visitor::new(&instance.url());
        let topics = join_all((0..100).map(|n| topic(&visitor.url, if n % 2 == 0 { "even" } else { "odd" }))).await;
        for topic in &topics {
            let items: Vec<_> =
                ["eu", "us", "ap"].iter().flat_map(|home| (0..4).map(move |n| json!({"key": format!("{home}:{}", n % 2)}))).collect();
            let reply = post(&visitor.url, &format!("/v1/topics/{topic}/checks/batch"), json!({"items": items})).await;
            assert_eq!(reply.body["counts"], json!({"first": 6, "duplicate": 6}), "{reply:?}");
        }
        visitor.wait_for_overview(&["1 to 50 of 100", "600 of 1,200"]).await;
        let page = visitor.open("/console").await;
        let mut bytes = page.html.len();
        for part in page.html.split("\"/console/assets/").skip(1) {
            bytes += visitor.open(&format!("/console/assets/{}", part.split('"').next().unwrap())).await.html.len();
        }
        assert!(bytes < 150_000, "{bytes} bytes");

        const SECONDS: u64 = 5;
        let before = cpu_ticks(instance.pid());
        for _ in 0..SECONDS {
            let second = tokio::time::sleep(Duration::from_secs(1));
            assert!(join_all((0..50).map(|_| visitor.open("/console/live"))).await.iter().all(|page| page.status == 200));
            second.await;
        }
        let share = (cpu_ticks(instance.pid()) - before) as f64 / SECONDS as f64;
        println!("50 visitors of the overview took {share} % of a core");
        // The target is 2% of the throughput. A release build needs a fraction of this limit.
        assert!(share < 20.0, "{share} %");
        testbed.stop().await.unwrap();
    });
}
