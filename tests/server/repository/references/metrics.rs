//! Generates the metrics reference from real scrapes of the service and the proxy.

use std::time::Duration;

use dedup_testbed::{Testbed, assert_reference_is_current, escape_markdown, markdown_table, wait_until};
use serde_json::json;

use crate::http::tls::start_with_tls;
use crate::proxy::Proxy;
use crate::proxy::backend::Backend;
use crate::support::api::{check, metrics, post, put, topic_with};
use crate::support::harness::{options, run};
use crate::telemetry::scrape::{MetricTypes, parse_scrape, send_sample_requests};

/// These appear only after a background refresh.
const LATE_SERIES: [&str; 7] = [
    "dedup_standbys_lost{",
    "dedup_sql_decisions_total{",
    "dedup_open_claims{",
    "dedup_conflicts{",
    "dedup_topic_observed{",
    "dedup_possible_loss{",
    "dedup_unfinished_moves{",
];

/// Uses every feature that has a metric, because a metric without a series is absent from the scrape.
async fn scrape_service(testbed: &Testbed, topic: &str) -> String {
    let url = testbed.region("eu").instances[0].url();
    topic_with(&url, "observed", json!({"window_ms": 600_000, "mode": "observe"})).await;
    send_sample_requests(&url, topic).await;
    check(&url, topic, json!({"key": "us:1"})).await.is("first");
    put(&url, "/v1/machines/order", crate::machines::order()).await;
    post(&url, "/v1/machines/order/events", json!({"entity": "us:1", "event": "pay", "event_id": "p"})).await.is("applied");
    let home = testbed.region("eu").postgres.connect("postgres").await;
    home.execute("SELECT dedup.check($1, 'eu:sql')", &[&topic]).await.unwrap();
    let loss_and_move = "SELECT dedup.record_loss(0, 0);
        INSERT INTO dedup.moves (prefix, source, homes, run, position, state, touched_ms)
        VALUES ('us', 'us', '{eu}', gen_random_uuid(), gen_random_uuid(), 'receiving', dedup.now_ms())";
    home.batch_execute(loss_and_move).await.unwrap();
    wait_until("the background metrics", Duration::from_secs(60), || async {
        let text = metrics(&url).await;
        LATE_SERIES.iter().find(|series| !text.contains(**series)).map_or(Ok(text), |series| Err(format!("no {series}")))
    })
    .await
}

async fn scrape_proxy(url: &str, topic: &str) -> String {
    let backend = Backend::start().await;
    let proxy = Proxy::start(url, &backend.url(), topic, &[]).await;
    proxy.post("key", "{}", &[]).await.is_effect(1);
    metrics(&proxy.admin).await
}

fn table(kinds: MetricTypes, scrapes: &str) -> String {
    let rows = kinds.into_iter().map(|(name, (kind, labels))| {
        let help = scrapes.lines().find_map(|line| line.strip_prefix(&format!("# HELP {name} "))).unwrap();
        let labels: Vec<_> = labels.iter().filter(|label| *label != "region").map(|label| format!("`{label}`")).collect();
        [format!("`{name}`"), kind, labels.join(", "), escape_markdown(help)]
    });
    markdown_table(["Metric", "Type", "Labels", "Meaning"], rows)
}

#[test]
fn the_metrics_reference_is_current() {
    run(async {
        let testbed = Testbed::start(options(&["eu", "us"], 1)).await.unwrap();
        let url = testbed.region("eu").instances[0].url();
        let topic = crate::support::api::topic(&url, "reference").await;
        let proxy = scrape_proxy(&url, &topic).await;
        let service = scrape_service(&testbed, &topic).await;
        let with_tls = metrics(&start_with_tls().await.admin()).await;
        testbed.stop().await.unwrap();

        let mut of_service = parse_scrape(&with_tls);
        of_service.extend(parse_scrape(&service));
        of_service.remove("target_info");
        let mut of_proxy = parse_scrape(&proxy);
        of_proxy.retain(|name, _| name.starts_with("dedup_proxy_"));
        let (service_table, proxy_table) = (table(of_service, &(service + &with_tls)), table(of_proxy, &proxy));
        assert_reference_is_current("metrics.md", &format!("\n## Service metrics\n{service_table}\n## Proxy metrics\n{proxy_table}"));
    });
}
