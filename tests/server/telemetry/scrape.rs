//! The Prometheus scrape matches the metrics reference, and callers cannot increase its cardinality.

#![expect(clippy::print_stdout, reason = "prints measurements with --nocapture")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use futures_util::future::join_all;
use serde_json::json;

use crate::cold::env_number;
use crate::support::api::{check, claim, complete, metrics, post, series, topic};
use crate::support::harness::{options, run};

const PAGE: &str = include_str!("../../../docs/reference/metrics.md");

/// The type and labels of each metric, by name.
pub type MetricTypes = BTreeMap<String, (String, BTreeSet<String>)>;

/// Parses the table in the metrics reference.
fn documented() -> MetricTypes {
    let (_, table) = PAGE.split_once("| Metric | Type | Labels | Meaning |").unwrap();
    let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
    rows.map(|row| {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let labels = cells[3].split(", ").filter(|l| !l.is_empty()).chain(["`region`"]);
        let bare = |text: &str| text.trim_matches('`').to_owned();
        (bare(cells[1]), (cells[2].to_owned(), labels.map(bare).collect()))
    })
    .collect()
}

/// Parses the metrics in a scrape.
pub fn parse_scrape(text: &str) -> MetricTypes {
    let mut kinds = MetricTypes::new();
    for line in text.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|l| l.split_once(' ')) {
            kinds.insert(name.to_owned(), (kind.to_owned(), BTreeSet::new()));
        } else if let Some((series, _)) = line.split_once(' ').filter(|_| !line.starts_with('#')) {
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            let base = ["_bucket", "_sum", "_count"].iter().find_map(|s| name.strip_suffix(s).filter(|n| kinds.contains_key(*n)));
            let (_, known) = kinds.get_mut(base.unwrap_or(name)).unwrap_or_else(|| panic!("{name} has no type"));
            known
                .extend(labels.split("\",").filter_map(|l| l.split_once('=')).map(|(name, _)| name.to_owned()).filter(|name| name != "le"));
        }
    }
    kinds
}

pub async fn send_sample_requests(url: &str, t: &str) {
    let token = claim(url, t, json!({"key": "eu:1"})).await.is("first").text("claim_token");
    complete(url, &token).await;
    claim(url, t, json!({"key": "eu:1"})).await.is("duplicate");
    check(url, t, json!({"key": "eu:2"})).await.is("first");
}

/// A real scrape has exactly the names, types and labels in the metrics reference, and every metric has a help text.
/// Label values are limited to the API's terms, configured homes and existing topics.
#[test]
fn the_scrape_matches_the_metrics_reference() {
    run(async {
        let testbed = Testbed::start(options(&["eu", "us"], 1)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let t = topic(&url, "page").await;
        let observed = crate::support::api::topic_with(&url, "observed", json!({"window_ms": 600_000, "mode": "observe"})).await;
        send_sample_requests(&url, &t).await;
        check(&url, &t, json!({"key": "us:1"})).await.is("first");
        crate::support::api::put(&url, "/v1/machines/order", crate::machines::order()).await;
        for verdict in ["applied", "duplicate"] {
            post(&url, "/v1/machines/order/events", json!({"entity": "us:1", "event": "pay", "event_id": "p"})).await.is(verdict);
        }
        let caller = testbed.region("eu").postgres.connect("dedup_caller").await;
        caller.execute("SELECT dedup.check($1, 'eu:sql')", &[&t]).await.unwrap();
        let text = wait_until("the background metrics", Duration::from_secs(20), || async {
            let text = metrics(&url).await;
            let has_sizes =
                series(&text, "dedup_tier_size_bytes", &["tier=\"warm\""]) > 0.0 && series(&text, "dedup_tier_size_bytes", &["hot"]) > 0.0;
            let has_all =
                ["dedup_sql_decisions_total{", "dedup_open_claims{", "dedup_standbys_lost{"].iter().all(|name| text.contains(name));
            if has_sizes && has_all { Ok(text) } else { Err("not yet".to_owned()) }
        })
        .await;
        let mut kinds = parse_scrape(&text);
        let (kind, labels) = kinds.remove("target_info").unwrap();
        assert_eq!(kind, "gauge");
        let expected = ["cloud_region", "service_instance_id", "service_name", "service_version"];
        assert_eq!(labels, expected.map(str::to_owned).into());
        let documented = documented();
        for (name, what) in &kinds {
            assert_eq!(documented.get(name), Some(what), "{name} differs between the reference and the scrape");
            assert!(text.contains(&format!("# HELP {name} ")), "{name} has no help text");
        }
        // These exist only during a move, after a loss or with TLS; `repository::references::metrics` covers them.
        let conditional = ["dedup_unfinished_moves", "dedup_possible_loss", "dedup_certificate_not_after_seconds"];
        for name in documented.keys().filter(|name| !conditional.contains(&name.as_str())) {
            assert!(kinds.contains_key(name), "{name} is in the reference but not in the scrape");
        }
        let values = |label: &str| -> BTreeSet<&str> {
            text.lines().filter_map(|l| l.split_once(&format!("{label}=\""))?.1.split('"').next()).collect()
        };
        assert_eq!(values("topic"), [t.as_str(), observed.as_str(), "other"].into());
        let serving: BTreeSet<&str> = values("{region").union(&values(",region")).copied().collect();
        assert_eq!(serving, ["eu"].into());
        assert_eq!(values("home_region"), ["", "eu", "us"].into());
        let events = |verdict: &str| series(&text, "dedup_machine_events_total", &["machine=\"order\"", &format!("verdict=\"{verdict}\"")]);
        assert_eq!(["applied", "duplicate", "rejected"].map(events), [1.0, 1.0, 0.0]);
        assert_eq!(values("op"), ["check", "claim", "complete", "release", "extend"].into());
        assert_eq!(
            values("tier"),
            ["local", "hot", "warm", "cold"].into_iter().filter(|t| text.contains(&format!("tier=\"{t}\""))).collect()
        );
        // Every possible series starts at 0, so that `rate()` does not miss the first increment.
        let pairs = |op: &str, verdict: &str| {
            let labels = [format!("topic=\"{t}\""), "home_region=\"us\"".into(), format!("op=\"{op}\""), format!("verdict=\"{verdict}\"")];
            text.lines().filter(|l| l.starts_with("dedup_decisions_total{") && labels.iter().all(|label| l.contains(label))).count()
        };
        for op in ["check", "claim"] {
            assert_eq!(["first", "duplicate", "in_progress", "mismatch"].map(|v| pairs(op, v)), [1, 4, 1, 3], "{op}");
        }
        let of_topic =
            text.lines().filter(|l| l.starts_with("dedup_decisions_total{") && l.contains(&t) && l.contains("home_region=\"us\""));
        let of_topic: BTreeSet<(&str, &str)> = of_topic
            .map(|l| {
                let of = |label: &str| l.split_once(&format!("{label}=\"")).unwrap().1.split('"').next().unwrap();
                (of("verdict"), of("tier"))
            })
            .collect();
        assert!(of_topic.len() <= 22, "{} pairs of verdict and tier", of_topic.len());
        testbed.stop().await.unwrap();
    });
}

/// Distinct keys, unknown topics and arbitrary groups add no series and no memory. The suite `soak` uses a million keys.
#[test]
fn slow_callers_cannot_create_series() {
    run(async {
        let mut few = options(&["eu"], 1);
        // A small local cache fills up early, and then stops growing.
        few.extra_tables.push_str("[local]\nbytes = 1048576\n");
        let testbed = Testbed::start(few).await.unwrap();
        let instance = &testbed.region("eu").instances[0];
        let url = instance.url();
        let t = topic(&url, "flat").await;
        send_sample_requests(&url, &t).await;
        let lines = |text: &str| text.lines().filter(|l| !l.starts_with('#')).map(|l| l.rsplit_once(' ').unwrap().0.to_owned()).collect();
        let before: BTreeSet<String> = wait_until("the background metrics", Duration::from_secs(20), || async {
            let text = metrics(&url).await;
            let has_topic = text.lines().any(|line| line.starts_with("dedup_sql_decisions_total") && line.contains(&t));
            if has_topic && text.contains("dedup_open_claims{") && text.contains("dedup_standbys_lost{") {
                Ok(lines(&text))
            } else {
                Err("not yet".to_owned())
            }
        })
        .await;
        let rounds = env_number("DEDUP_SERIES_KEYS", 100_000) / 4_000;
        // 10,000 topics in all.
        let made_up = 1_250 / rounds;
        let caller = |c: usize, rounds: std::ops::Range<usize>| {
            let (url, t) = (url.clone(), t.clone());
            async move {
                for n in rounds {
                    let items: Vec<_> =
                        (0..500).map(|k| json!({"key": format!("eu:{c}-{n}-{k}"), "group": format!("g{c}-{n}-{k}")})).collect();
                    post(&url, &format!("/v1/topics/{t}/checks/batch"), json!({"detail": "verdict", "items": items})).await;
                    for k in 0..made_up {
                        check(&url, &format!("made-up-{c}-{n}-{k}"), json!({"key": "eu:k"})).await.fails(404, "topic-not-found");
                    }
                }
            }
        };
        let all = async |rounds: std::ops::Range<usize>| {
            join_all((0..8).map(|c| tokio::spawn(caller(c, rounds.clone())))).await.into_iter().for_each(|r| r.unwrap());
            metrics(&url).await
        };
        all(0..rounds / 5).await;
        let rss_before = rss_kb(instance.pid());
        let after: BTreeSet<String> = lines(&all(rounds / 5..rounds).await);
        let rss_after = rss_kb(instance.pid());
        let new = after.difference(&before).filter(|l| !l.contains("status=\"404\""));
        let (of_groups, new): (Vec<&String>, Vec<&String>) = new.partition(|l| l.starts_with("dedup_group_decisions_total"));
        // The default group has one of the 100 labels, and `(other)` is an extra one. Each has two verdicts.
        assert_eq!(of_groups.len(), 200);
        let workload = format!("{} keys and {} made-up topics", rounds * 4_000, made_up * rounds * 8);
        println!("{workload}: {} series, {rss_before} KiB after the first fifth, {rss_after} KiB after all", after.len());
        assert!(new.is_empty(), "{workload} made {new:?}");
        assert!(rss_after < rss_before + 16 * 1024, "{workload}: {rss_before} KiB grew to {rss_after} KiB");
        testbed.stop().await.unwrap();
    });
}

pub fn rss_kb(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|l| l.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

/// Each decision is counted only by the instance that served it, and the counters restart at 0.
#[test]
fn each_decision_is_counted_by_one_instance() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 2)).await.unwrap();
        let urls: Vec<String> = testbed.region("eu").instances.iter().map(|i| i.url()).collect();
        let t = topic(&urls[0], "sum").await;
        for k in 0..30 {
            check(&urls[k % 2], &t, json!({"key": format!("eu:{k}")})).await.is("first");
            check(&urls[(k + 1) % 2], &t, json!({"key": format!("eu:{k}")})).await.is("duplicate");
        }
        let label = format!("topic=\"{t}\"");
        let mut sums = [0.0, 0.0];
        for url in &urls {
            let text = metrics(url).await;
            sums[0] += series(&text, "dedup_decisions_total", &[&label, "verdict=\"first\""]);
            sums[1] += series(&text, "dedup_decisions_total", &[&label, "verdict=\"duplicate\""]);
        }
        assert_eq!(sums, [30.0, 30.0]);
        let again = &testbed.region("eu").instances[0];
        again.kill9().await;
        again.start().await.unwrap();
        check(&again.url(), &t, json!({"key": "eu:0"})).await.is("duplicate");
        let text = metrics(&again.url()).await;
        let counted = ["first", "duplicate"].map(|v| series(&text, "dedup_decisions_total", &[&label, &format!("verdict=\"{v}\"")]));
        assert_eq!(counted, [0.0, 1.0]);
        testbed.stop().await.unwrap();
    });
}
